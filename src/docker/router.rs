//! Finds the route of a request and calls its handler.

use std::borrow::Cow;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Bytes;
use hyper::header::{HeaderMap, UPGRADE};
use hyper::upgrade::OnUpgrade;
use hyper::{Method, Request, Response};
use skep_client::Client;
use skep_client::engine::{Engine, split_api_version};
use skep_proto::shares::KeyedSemaphores;
use skep_proto::transport::{Caller, DelegatedCaller, Peer, PeerRole};
use skep_proto::v1::InfoResponse;
use skep_proto::{Code, Error};
use tokio::sync::OwnedSemaphorePermit;
use tonic::service::Routes;

use super::body::RequestBody;
use super::connection::SecondaryApi;
use super::error::ApiError;
use super::exec::ExecRegistry;
use super::head::RequestHead;
use super::query::Query;
use super::response::{ApiResponse, ApiResult, finalise_response};
use super::response_cache::{IDLE_TIMEOUT, ResponseCache};
use super::routes::{ANY, ROUTES, ReplyMode, Route};
use super::version::{NEWEST, Version};
use super::wire::SerializedResponse;

/// Timeout for calls to the swarm, as in Docker.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Maximum reads of one context whose answers are made or sent at the same time. Each may be as large as
/// the swarm, and a client may read none of them.
const READS_MAX: usize = 4;

/// Interval at which an open connection of a context is authorized again.
const REAUTHORIZE_INTERVAL: Duration = Duration::from_secs(1);

/// Docker's API on top of this host's engine and its daemon, for one client.
pub struct Router {
    engine: Engine,
    /// Daemon client with the rights of the API's client.
    client: Arc<Client>,
    /// The API's client; `None` for the daemon itself.
    behalf: Option<DelegatedCaller>,
    shared: Arc<RouterState>,
}

/// Parts of the API that all clients share.
struct RouterState {
    daemon: Routes,
    /// Daemon client with the daemon's own rights, for information that is not restricted.
    own: Arc<Client>,
    execs: ExecRegistry,
    cache: ResponseCache,
    reads: KeyedSemaphores<String>,
    secondary_api: Option<Box<dyn SecondaryApi>>,
}

/// A request's route, with the values in its path.
#[derive(Clone)]
pub(super) struct MatchedRoute {
    route: &'static Route,
    /// API version, if the path has one.
    version: Option<String>,
    /// Values of the wildcards in the route's path.
    arguments: Vec<String>,
}

impl MatchedRoute {
    /// Finds the route of a request; `None` if it is for the engine.
    pub fn find(method: &str, path: &str) -> Option<Self> {
        let (version, path) = split_api_version(path);
        // The first segment decides whether the request is Skep's. Like the engine, Skep does not
        // decode it.
        let mut parts = path.split('/');
        let first = parts.next().unwrap_or_default();
        let mut segments = vec![Cow::from(first)];
        segments.extend(parts.map(decode_segment));
        // The engine may know API versions that Skep does not, and has the containers.
        let is_known = version.is_none_or(|version| Version::parse_supported(version).is_ok());
        if !is_known && method == "GET" && first == "containers" {
            return None;
        }
        ROUTES.iter().find_map(|route| {
            let is_method = [ANY, method].contains(&route.method);
            let arguments = is_method.then(|| match_pattern(route.path, &segments))??;
            Some(Self {
                route,
                version: version.map(str::to_owned),
                arguments,
            })
        })
    }

    pub fn reply_mode(&self) -> ReplyMode {
        self.route.reply
    }

    /// Whether the request reads objects of the swarm, which are answered whole. Clients ask for the state of
    /// the host to see whether it answers, and get that at once.
    fn is_read(&self) -> bool {
        let is_of_host = ["_ping", "version", "info"].contains(&self.route.path);
        self.route.method == "GET" && self.route.reply != ReplyMode::Streamed && !is_of_host
    }
}

fn decode_segment(segment: &str) -> Cow<'_, str> {
    percent_encoding::percent_decode_str(segment).decode_utf8_lossy()
}

/// Returns what the wildcards of `pattern` stand for in a path; `None` if it does not match.
fn match_pattern(pattern: &str, segments: &[Cow<'_, str>]) -> Option<Vec<String>> {
    let mut arguments = Vec::new();
    let mut segments = segments.iter();
    for part in pattern.split('/') {
        if part == "**" {
            arguments.extend(segments.map(|segment| segment.to_string()));
            return Some(arguments);
        }
        let segment = segments.next()?;
        match part.strip_suffix('*') {
            Some(prefix) if segment.starts_with(prefix) => arguments.push(segment.to_string()),
            None if segment == part => {}
            _ => return None,
        }
    }
    segments.next().is_none().then_some(arguments)
}

impl Router {
    /// Creates the API for the engine at `engine_socket` and the daemon's own services.
    pub fn new(
        engine_socket: &Path,
        daemon: Routes,
        secondary_api: Option<Box<dyn SecondaryApi>>,
    ) -> Arc<Self> {
        let client = Arc::new(Client::in_process(daemon.clone(), CALL_TIMEOUT));
        let marks = client.clone();
        let newest_mark = move || {
            let client = marks.clone();
            async move { client.cluster_state_version().await }
        };
        Arc::new(Self {
            engine: Engine::from_socket(engine_socket),
            client: client.clone(),
            behalf: None,
            shared: Arc::new(RouterState {
                daemon,
                own: client,
                execs: ExecRegistry::default(),
                cache: ResponseCache::new(IDLE_TIMEOUT, newest_mark),
                reads: KeyedSemaphores::new(READS_MAX),
                secondary_api,
            }),
        })
    }

    /// Returns the API as an authenticated client sees it. The host's engine has no roles, so that
    /// only administrators may use it beyond reading what `docker info` shows.
    pub(super) fn for_caller(&self, behalf: DelegatedCaller) -> Arc<Self> {
        let mut engine = self.engine.clone();
        if matches!(&behalf.caller, Caller::Certified(peer, _) if peer.role != PeerRole::Operator) {
            engine = engine.for_unprivileged_client();
        }
        let daemon = self.shared.daemon.clone();
        let client = Client::in_process_on_behalf_of(Some(behalf.clone()), daemon, CALL_TIMEOUT);
        Arc::new(Self {
            engine,
            client: Arc::new(client),
            behalf: Some(behalf),
            shared: self.shared.clone(),
        })
    }

    /// Returns the context of the API's client, if it has one. A context may be revoked.
    fn client_certificate_peer(&self) -> Option<&Peer> {
        match &self.behalf.as_ref()?.caller {
            Caller::Certified(peer, _) => Some(peer),
            Caller::Local | Caller::Unknown(_) => None,
        }
    }

    /// Refuses a client whose context is revoked or has expired. Every request begins with it,
    /// because some of them do not reach the managers.
    pub(super) async fn check_access_not_revoked(&self) -> Result<(), Error> {
        if self.client_certificate_peer().is_some() {
            self.client.cluster_state_version().await?;
        }
        Ok(())
    }

    /// Waits until the client may no longer use an open connection.
    pub(super) async fn wait_until_access_revoked(&self) {
        if self.client_certificate_peer().is_none() {
            std::future::pending::<()>().await;
        }
        loop {
            tokio::time::sleep(REAUTHORIZE_INTERVAL).await;
            if let Err(error) = self.check_access_not_revoked().await
                && error.code() == Code::Permission
            {
                return;
            }
        }
    }

    /// Waits for the permit for a context's read, which is held until the client has received the
    /// response. Other requests and clients need none.
    pub(super) async fn acquire_read_permit(
        &self,
        matched: &MatchedRoute,
    ) -> Result<Option<OwnedSemaphorePermit>, Error> {
        let Some(peer) = self.client_certificate_peer().filter(|_| matched.is_read()) else {
            return Ok(None);
        };
        let permits = self.shared.reads.semaphore_for(peer.node_id.clone());
        // Boxed, so that the future of an idle connection stays small.
        let permit = Box::pin(tokio::time::timeout(CALL_TIMEOUT, permits.acquire_owned())).await;
        permit.ok().and_then(Result::ok).map(Some).ok_or_else(|| {
            let message = format!(
                "client {} has too many pending or unread responses (limit {READS_MAX})",
                peer.node_id
            );
            Error::new(Code::Exhausted, message)
                .hint("read those responses, or close their connections")
        })
    }

    pub(super) fn engine(&self) -> &Engine {
        &self.engine
    }

    /// Returns the in-process client of the daemon. It uses no connection, so a client that reads
    /// slowly does not block others.
    pub(super) fn client(&self) -> &Arc<Client> {
        &self.client
    }

    /// Returns the exec instances that clients have created in tasks' containers.
    pub(super) fn exec_registry(&self) -> &ExecRegistry {
        &self.shared.execs
    }

    /// Returns the other API on these listeners, if the request is for it.
    pub(super) fn secondary_api_for_request(
        &self,
        path: &str,
        user_agent: &[u8],
    ) -> Option<&dyn SecondaryApi> {
        let api = self.shared.secondary_api.as_deref();
        api.filter(|api| api.handles(path, user_agent))
    }

    /// Returns the API's client; `None` for the daemon itself.
    pub(super) fn caller_identity(&self) -> Option<DelegatedCaller> {
        self.behalf.clone()
    }

    /// Returns this host's state in the swarm.
    pub(super) async fn daemon_info(&self) -> Result<InfoResponse, Error> {
        self.shared.own.info().await
    }

    /// Answers a request whose body is complete with a whole response, from the cache where
    /// possible.
    pub(super) async fn respond_buffered(
        &self,
        matched: &MatchedRoute,
        head: &RequestHead,
        body: Bytes,
    ) -> SerializedResponse {
        // Boxed, so that the future of an idle connection stays small.
        let new = Box::pin(async {
            let result = match head.to_request(body) {
                Ok(request) => self.handle(matched, request).await,
                Err(error) => Err(error),
            };
            SerializedResponse::new(self.finalise_response(result).await, &head.method).await
        });
        if self.client_certificate_peer().is_some() || matched.reply_mode() != ReplyMode::Cached {
            return new.await;
        }
        let key = self.cache_key(&head.target);
        match self.shared.cache.get_or_compute(&key, new).await {
            Ok(response) => response,
            Err(error) => {
                let response = self.finalise_response(Err(error.into())).await;
                SerializedResponse::new(response, &head.method).await
            }
        }
    }

    /// Returns the key of a cached response. Each user but root has responses of its own, because the
    /// audit log shows who inspects services with secrets.
    fn cache_key<'a>(&self, target: &'a str) -> Cow<'a, str> {
        let user = self.behalf.as_ref().map(|of| of.origin.user.as_str());
        match user.filter(|user| !["", "uid=0"].contains(user)) {
            Some(user) => format!("{user} {target}").into(),
            None => target.into(),
        }
    }

    /// Answers a request, with a stream where its route has one.
    pub(super) async fn respond(
        &self,
        matched: &MatchedRoute,
        request: Request<RequestBody>,
    ) -> ApiResponse {
        self.finalise_response(self.handle(matched, request).await)
            .await
    }

    async fn handle(&self, matched: &MatchedRoute, mut request: Request<RequestBody>) -> ApiResult {
        self.check_access_not_revoked().await?;
        let upgrade = request
            .headers()
            .contains_key(UPGRADE)
            .then(|| hyper::upgrade::on(&mut request));
        let (head, body) = request.into_parts();
        let version = matched.version.as_deref();
        let target = head.uri.path_and_query();
        let call = ApiCall {
            router: self,
            version: version.map_or(Ok(NEWEST), Version::parse_supported)?,
            query: Query::parse(head.uri.query()),
            method: head.method,
            target: target.map_or("/", |target| target.as_str()).to_owned(),
            arguments: &matched.arguments,
            headers: head.headers,
        };
        (matched.route.handler)(&call, RequestPayload { body, upgrade }).await
    }

    /// Completes a response. The error of a host that is not a manager says what the host is instead.
    async fn finalise_response(&self, result: ApiResult) -> ApiResponse {
        if result.as_ref().is_err_and(|error| error.needs_manager)
            && let Ok(info) = self.daemon_info().await
        {
            return finalise_response(Err(ApiError::not_a_manager(info.state())));
        }
        finalise_response(result)
    }
}

/// A request with its parsed parameters.
pub(super) struct ApiCall<'a> {
    pub router: &'a Router,
    pub version: Version,
    pub query: Query,
    pub method: Method,
    /// Original path and query, for the engine.
    pub target: String,
    pub headers: HeaderMap,
    arguments: &'a [String],
}

/// Body of a request, and its connection.
pub(super) struct RequestPayload {
    pub body: RequestBody,
    /// The connection, if the client asks for an upgrade.
    pub upgrade: Option<OnUpgrade>,
}

impl ApiCall<'_> {
    /// Returns what the first wildcard of the route's path stands for.
    pub fn path_param(&self) -> &str {
        self.arguments.first().map_or("", String::as_str)
    }

    /// Returns the original path, with the API version.
    pub fn path(&self) -> &str {
        self.target.split('?').next().unwrap_or(&self.target)
    }

    /// Returns the daemon's client, with the rights of the API's client.
    pub fn client(&self) -> &Client {
        &self.router.client
    }

    /// Sends a request without a body to the engine.
    pub async fn send_to_engine(
        &self,
        method: Method,
        target: &str,
    ) -> Result<Response<Bytes>, Error> {
        self.router.engine.send_without_body(method, target).await
    }
}

#[cfg(test)]
mod tests {
    use skep_proto::transport::RequestOrigin;

    use super::*;

    #[tokio::test]
    async fn in_flight_responses_per_context_are_limited() {
        let api = Router::new(Path::new("/nowhere"), Routes::default(), None);
        let seen_by = |name: &str| {
            let peer = Peer {
                node_id: name.to_owned(),
                role: PeerRole::Viewer,
                cluster_id: "c".to_owned(),
                not_after_ns: i64::MAX,
            };
            api.for_caller(DelegatedCaller {
                caller: Caller::Certified(peer, ([10, 0, 0, 1], 1).into()),
                origin: RequestOrigin::local(None, "docker-tcp"),
            })
        };
        let (ann, bob) = (seen_by("ann"), seen_by("bob"));
        let read = MatchedRoute::find("GET", "/services").unwrap();
        let mut turns = Vec::new();
        for _ in 0..READS_MAX {
            turns.push(ann.acquire_read_permit(&read).await.unwrap().unwrap());
        }
        // On another connection.
        let again = seen_by("ann");
        let mut next = std::pin::pin!(again.acquire_read_permit(&read));
        let soon = tokio::time::timeout(Duration::from_millis(50), &mut next);
        assert!(soon.await.is_err());
        assert!(bob.acquire_read_permit(&read).await.unwrap().is_some());
        let write = MatchedRoute::find("POST", "/services/create").unwrap();
        assert!(ann.acquire_read_permit(&write).await.unwrap().is_none());
        let ping = MatchedRoute::find("GET", "/_ping").unwrap();
        assert!(ann.acquire_read_permit(&ping).await.unwrap().is_none());
        assert!(api.acquire_read_permit(&read).await.unwrap().is_none());
        turns.pop();
        assert!(next.await.unwrap().is_some());
    }

    fn found(method: &str, path: &str) -> Option<(&'static str, ReplyMode, Vec<String>)> {
        let matched = MatchedRoute::find(method, path)?;
        Some((matched.route.path, matched.reply_mode(), matched.arguments))
    }

    #[test]
    fn swarm_requests_go_to_skep_and_others_to_the_engine() {
        for (method, path, pattern) in [
            ("GET", "/_ping", "_ping"),
            ("HEAD", "/v1.24/_ping", "_ping"),
            ("GET", "/v1.41/info", "info"),
            ("GET", "/version", "version"),
            ("GET", "/v1.41/events", "events"),
            ("GET", "/swarm", "swarm"),
            ("POST", "/v1.41/swarm/init", "swarm/init"),
            ("DELETE", "/v1.51/services/web", "services/*"),
            ("POST", "/services/create", "services/create"),
            ("GET", "/services/create", "services/*"),
            ("GET", "/v1.41/tasks", "tasks"),
            ("BREW", "/nodes/x/y", "nodes/**"),
            ("PUT", "/swarm", "swarm/**"),
            ("GET", "/v1.41/networks", "networks"),
            ("POST", "/networks/create", "networks/create"),
            ("DELETE", "/v1.41/networks/backend", "networks/*"),
            (
                "POST",
                "/v1.41/networks/backend/connect",
                "networks/*/connect",
            ),
            (
                "POST",
                "/networks/backend/disconnect",
                "networks/*/disconnect",
            ),
            ("POST", "/v1.41/containers/create", "containers/create"),
            ("GET", "/v1.41/containers/json", "containers/json"),
            ("GET", "/containers/services/json", "containers/*/json"),
        ] {
            let route = found(method, path).map(|(pattern, ..)| pattern);
            assert_eq!(route, Some(pattern), "{method} {path}");
        }
        for (method, path) in [
            ("GET", "/v1.99/containers/json"),
            ("POST", "/build"),
            ("POST", "/session"),
            ("POST", "/v1.41/exec/5ce0/start"),
            ("GET", "/"),
            ("GET", "/v1.41/containers/services/logs"),
            ("POST", "/v1.41/info"),
            ("GET", "/vnodes/nodes"),
            ("GET", "/%6Eodes"),
            ("GET", "/distribution/nodes/json"),
        ] {
            assert_eq!(found(method, path), None, "{method} {path}");
        }
    }

    #[test]
    fn only_responses_from_the_replicated_state_are_cached() {
        use ReplyMode::{Cached, Streamed, Whole};
        for (path, reply) in [
            ("/v1.41/services", Cached),
            ("/services/web", Cached),
            ("/v1.41/tasks/abc", Cached),
            ("/v1.41/nodes", Whole),
            ("/v1.41/networks", Whole),
            ("/_ping", Whole),
            ("/v1.41/events", Streamed),
            ("/v1.41/services/web/logs", Streamed),
        ] {
            assert_eq!(found("GET", path).unwrap().1, reply, "{path}");
        }
        for route in ROUTES.iter().filter(|route| route.method != "GET") {
            assert_ne!(route.reply, Cached, "{} {}", route.method, route.path);
        }
    }

    #[test]
    fn wildcards_are_decoded_arguments() {
        let arguments = |method, path| found(method, path).unwrap().2;
        assert_eq!(arguments("GET", "/v1.41/services/a%2Fb"), ["a/b"]);
        assert_eq!(arguments("POST", "/exec/skep12/start"), ["skep12"]);
        assert_eq!(arguments("GET", "/services/"), [""]);
        assert_eq!(arguments("GET", "/services/a/b"), ["a", "b"]);
    }

    #[test]
    fn every_route_can_be_reached() {
        for (at, route) in ROUTES.iter().enumerate() {
            let method = if route.method == ANY {
                "PATCH"
            } else {
                route.method
            };
            let path = route.path.replace("/**", "/x/y/z").replace('*', "1");
            let matched = MatchedRoute::find(method, &format!("/v1.41/{path}")).unwrap();
            assert!(std::ptr::eq(matched.route, &ROUTES[at]), "{method} {path}");
        }
    }
}
