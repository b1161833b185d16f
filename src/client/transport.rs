//! Transports for requests: a connection, or calls within the process.

use hyper::header::HeaderValue;
use hyper::{Request, Response};
use skep_proto::access::{self, AllowedCallers};
use skep_proto::transport::{
    Caller, DelegatedCaller, InProcessRequestMarker, PeerRole, VIA_METADATA,
};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::transport::Channel;
use tower::util::BoxCloneSyncService;
use tower::{Service, ServiceExt, service_fn};

/// Type-erased transport for all gRPC services of a server. Clones share the connection.
pub type Transport = BoxCloneSyncService<Request<Body>, Response<Body>, Status>;

/// Creates a transport over a connection to another process.
pub(super) fn from_channel(channel: Channel) -> Transport {
    Transport::new(channel.map_err(|error| Status::from_error(error.into())))
}

/// Adds the name of the interface that the user works with to every request, for the audit log.
pub(super) fn with_audit_source_header(transport: Transport, via: &'static str) -> Transport {
    Transport::new(transport.map_request(move |mut request: Request<Body>| {
        let via = HeaderValue::from_static(via);
        request.headers_mut().insert(VIA_METADATA, via);
        request
    }))
}

/// Creates a transport to the daemon in this process: requests are not framed, encrypted or sent.
/// They are made for `behalf`; without it, for the daemon itself.
pub(super) fn in_process_transport(daemon: Routes, behalf: Option<DelegatedCaller>) -> Transport {
    Transport::new(service_fn(move |mut request: Request<Body>| {
        request.extensions_mut().insert(InProcessRequestMarker);
        let mut refused = None;
        if let Some(behalf) = &behalf {
            request.extensions_mut().insert(behalf.clone());
            refused = host_admin_permission_error(&behalf.caller, request.uri().path());
        }
        // Runs as a Tokio task of its own, because the combined stack of client and server can
        // overflow. Aborted when the caller stops waiting.
        let answer = match refused {
            Some(refused) => Err(refused),
            None => Ok(AbortOnDropHandle::new(tokio::spawn(
                daemon.clone().call(request),
            ))),
        };
        async move {
            match answer?.await {
                Ok(Ok(answer)) => Ok(answer),
                Ok(Err(never)) => match never {},
                Err(error) => Err(Status::from_error(error.into())),
            }
        }
    }))
}

/// Refuses to let a context administer this host, which is for users of its sockets. The control
/// service checks all other calls.
fn host_admin_permission_error(caller: &Caller, path: &str) -> Option<Status> {
    let Caller::Certified(peer, _) = caller else {
        return None;
    };
    let method = access::find_method(path)?;
    let is_read = path.ends_with("/Info");
    if method.who != AllowedCallers::Socket || is_read || peer.role == PeerRole::Operator {
        return None;
    }
    method.who.check_caller(caller).err().map(Status::from)
}
