//! The table of routes: which requests Skep answers, and how. Everything else goes to the host's
//! engine, unread.

use futures_util::future::BoxFuture;
use skep_proto::v1::Kind;

use super::error::ApiError;
use super::response::ApiResult;
use super::router::{ApiCall, RequestPayload};
use super::{attach, containers, events, exec, logs, networks, reads, swarm, system, writes};

/// Way in which a response is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplyMode {
    /// Whole, and cached until the swarm's state changes: it depends on nothing else.
    Cached,
    /// Whole; the connection stays open for the next request.
    Whole,
    /// Streamed, or over the upgraded connection, which ends with the response.
    Streamed,
}

/// Function that answers one request.
pub(super) type Handler = for<'a> fn(&'a ApiCall<'a>, RequestPayload) -> BoxFuture<'a, ApiResult>;

pub(super) struct Route {
    /// HTTP method, such as `GET`; [`ANY`] for all.
    pub method: &'static str,
    /// Segments of the path after the API version. `*` stands for any segment, `x*` for one that
    /// begins with `x`, and `**` at the end for any number of them. The handler gets what they
    /// stand for as arguments.
    pub path: &'static str,
    pub reply: ReplyMode,
    pub handler: Handler,
}

pub(super) const ANY: &str = "*";

const fn route(
    method: &'static str,
    path: &'static str,
    reply: ReplyMode,
    handler: Handler,
) -> Route {
    Route {
        method,
        path,
        reply,
        handler,
    }
}

/// Calls a handler with the request, further arguments and, after a semicolon, parts of the
/// request's payload.
macro_rules! to {
    ($handler:path $(, $argument:expr)*) => {
        |call, _| Box::pin($handler(call $(, $argument)*))
    };
    ($handler:path $(, $argument:expr)*; $($part:ident),+) => {
        |call, sent| Box::pin($handler(call $(, $argument)*, $(sent.$part),+))
    };
}

/// Answers any other request for a resource that is Skep's alone with 404.
const fn not_found_route(method: &'static str, path: &'static str) -> Route {
    route(method, path, ReplyMode::Whole, |_, _| {
        Box::pin(async { Err(ApiError::not_found()) })
    })
}

use ReplyMode::{Cached, Streamed, Whole};

/// All routes; the first one that matches counts. All have the same API versions, see
/// [`super::version`].
#[rustfmt::skip]
pub(super) static ROUTES: &[Route] = &[
    // Requests about this host.
    route("GET",    "_ping",                 Whole,    to!(system::ping)),
    route("HEAD",   "_ping",                 Whole,    to!(system::ping)),
    route("GET",    "version",               Whole,    to!(system::version)),
    not_found_route("HEAD",   "version"),
    route("GET",    "info",                  Whole,    to!(system::info)),
    not_found_route("HEAD",   "info"),
    route("GET",    "events",                Streamed, to!(events::stream_events)),
    not_found_route("HEAD",   "events"),
    // Requests about the swarm, and this host's membership.
    route("GET",    "swarm",                 Whole,    to!(reads::inspect_swarm)),
    route("GET",    "swarm/unlockkey",       Whole,    to!(swarm::get_unlock_key)),
    route("POST",   "swarm/init",            Whole,    to!(swarm::init; body)),
    route("POST",   "swarm/join",            Whole,    to!(swarm::join; body)),
    route("POST",   "swarm/leave",           Whole,    to!(swarm::leave)),
    route("POST",   "swarm/update",          Whole,    to!(swarm::update; body)),
    route("POST",   "swarm/unlock",          Whole,    to!(swarm::unlock; body)),
    not_found_route(ANY,      "swarm/**"),
    // Nodes: their response depends on more than the replicated state.
    route("GET",    "nodes",                 Whole,    to!(reads::list_nodes)),
    route("GET",    "nodes/*",               Whole,    to!(reads::inspect_node)),
    route("POST",   "nodes/*/update",        Whole,    to!(writes::update_node; body)),
    route("DELETE", "nodes/*",               Whole,    to!(writes::remove_node)),
    not_found_route(ANY,      "nodes/**"),
    route("GET",    "services",              Cached,   to!(reads::list_services)),
    route("GET",    "services/*",            Cached,   to!(reads::inspect_service)),
    route("GET",    "services/*/logs",       Streamed, to!(logs::service_logs)),
    route("POST",   "services/create",       Whole,    to!(writes::create_service; body)),
    route("POST",   "services/*/update",     Whole,    to!(writes::update_service; body)),
    route("DELETE", "services/*",            Whole,    to!(writes::remove_service)),
    not_found_route(ANY,      "services/**"),
    route("GET",    "tasks",                 Cached,   to!(reads::list_tasks)),
    route("GET",    "tasks/*",               Cached,   to!(reads::inspect_task)),
    route("GET",    "tasks/*/logs",          Streamed, to!(logs::task_logs)),
    route("POST",   "tasks/*/exec",          Whole,    to!(exec::create; body)),
    route("POST",   "tasks/*/attach",        Streamed, to!(exec::attach; upgrade)),
    not_found_route(ANY,      "tasks/**"),
    // Commands in tasks' containers, see `exec::ID_PREFIX`.
    route("POST",   "exec/skep*/start",      Streamed, to!(exec::start; body, upgrade)),
    route("POST",   "exec/skep*/resize",     Whole,    to!(exec::resize)),
    route("GET",    "exec/skep*/json",       Whole,    to!(exec::inspect)),
    not_found_route(ANY,      "exec/skep*/**"),
    // Not cached, because the audit log shows who read them.
    route("GET",    "secrets",               Whole,    to!(reads::list_secrets_or_configs, Kind::Secret)),
    route("GET",    "secrets/*",             Whole,    to!(reads::inspect_secret_or_config, Kind::Secret)),
    route("POST",   "secrets/create",        Whole,    to!(writes::create_secret_or_config, Kind::Secret; body)),
    route("POST",   "secrets/*/update",      Whole,    to!(writes::update_secret_or_config, Kind::Secret; body)),
    route("DELETE", "secrets/*",             Whole,    to!(writes::remove_secret_or_config, Kind::Secret)),
    not_found_route(ANY,      "secrets/**"),
    route("GET",    "configs",               Cached,   to!(reads::list_secrets_or_configs, Kind::Config)),
    route("GET",    "configs/*",             Cached,   to!(reads::inspect_secret_or_config, Kind::Config)),
    route("POST",   "configs/create",        Whole,    to!(writes::create_secret_or_config, Kind::Config; body)),
    route("POST",   "configs/*/update",      Whole,    to!(writes::update_secret_or_config, Kind::Config; body)),
    route("DELETE", "configs/*",             Whole,    to!(writes::remove_secret_or_config, Kind::Config)),
    not_found_route(ANY,      "configs/**"),
    // Networks are the swarm's or this host's, and containers may be on either.
    route("GET",    "networks",              Whole,    to!(networks::list)),
    route("GET",    "networks/*",            Whole,    to!(networks::inspect)),
    route("POST",   "networks/create",       Whole,    to!(networks::create; body)),
    route("POST",   "networks/prune",        Whole,    to!(networks::prune)),
    route("POST",   "networks/*/connect",    Whole,    to!(attach::connect_container; body)),
    route("POST",   "networks/*/disconnect", Whole,    to!(attach::disconnect_container; body)),
    route("DELETE", "networks/*",            Whole,    to!(networks::remove)),
    not_found_route(ANY,      "networks/**"),
    route("POST",   "containers/create",     Whole,    to!(attach::create_container; body)),
    route("GET",    "containers/json",       Whole,    to!(containers::list)),
    route("GET",    "containers/*/json",     Whole,    to!(containers::inspect)),
];
