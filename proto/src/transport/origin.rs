//! Names of callers for the audit log: a person or program, and the API that it used.

use std::net::SocketAddr;

use tonic::Request;
#[cfg(unix)]
use tonic::transport::server::UdsConnectInfo;

use super::peer::{Caller, InProcessRequestMarker, caller};
use crate::v1::ContextRole;

/// Metadata key with which a client names the interface that its user works with.
pub const VIA_METADATA: &str = "skep-via";
/// Interfaces that clients may name in [`VIA_METADATA`].
const INTERFACES: &[&str] = &["dashboard"];
/// API name of calls within the daemon.
const VIA_DAEMON: &str = "daemon";

/// Extension beside [`InProcessRequestMarker`]: the client for which another API of the daemon makes a request, as
/// that API has authenticated it.
#[derive(Debug, Clone)]
pub struct DelegatedCaller {
    /// Determines the client's rights.
    pub caller: Caller,
    /// Name of the client, and the API that it uses.
    pub origin: RequestOrigin,
}

/// Origin of a call, as the audit log shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RequestOrigin {
    /// Name in the client's certificate, or `uid=N` for a user of a local socket.
    pub user: String,
    /// Role in the client's certificate; an administrator without one.
    pub role: ContextRole,
    /// API that received the call.
    pub via: String,
    /// Address of a remote client.
    pub from: Option<SocketAddr>,
}

impl RequestOrigin {
    /// Creates the origin of a call through a local socket by the user with this id.
    pub fn local(uid: Option<u32>, via: &str) -> Self {
        Self {
            user: uid.map_or_else(String::new, |uid| format!("uid={uid}")),
            role: ContextRole::Administrator,
            via: via.to_owned(),
            from: None,
        }
    }

    /// Whether the daemon itself makes the call, and not for a client.
    pub fn is_daemon(&self) -> bool {
        self.user.is_empty() && self.via == VIA_DAEMON
    }

    /// Returns the origin of a request.
    pub fn from_request<T>(request: &Request<T>) -> Self {
        let extensions = request.extensions();
        let inside = extensions.get::<InProcessRequestMarker>().is_some();
        if let Some(delegated) = extensions.get::<DelegatedCaller>().filter(|_| inside) {
            return delegated.origin.clone();
        }
        let mut origin = match caller(request) {
            Ok(Caller::Certified(peer, from)) => Self {
                role: peer.role.context_role().unwrap_or_default(),
                user: peer.node_id,
                via: "skep".to_owned(),
                from: Some(from),
            },
            Ok(Caller::Unknown(from)) => Self {
                from: Some(from),
                ..Self::default()
            },
            Ok(Caller::Local) | Err(_) => {
                #[cfg(unix)]
                let uid = extensions
                    .get::<UdsConnectInfo>()
                    .and_then(|info| Some(info.peer_cred?.uid()));
                #[cfg(windows)]
                let uid = None;
                Self::local(uid, if inside { VIA_DAEMON } else { "socket" })
            }
        };
        let named = request.metadata().get(VIA_METADATA);
        let named = named.and_then(|via| via.to_str().ok());
        if let Some(via) = named.filter(|via| INTERFACES.contains(via)) {
            via.clone_into(&mut origin.via);
        }
        origin
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::{Peer, PeerInfo, PeerRole};

    #[test]
    fn only_the_daemon_may_act_on_behalf_of_others() {
        let from: SocketAddr = ([10, 0, 0, 1], 1).into();
        let peer = Peer {
            node_id: "ann".to_owned(),
            role: PeerRole::Viewer,
            cluster_id: "c".to_owned(),
            not_after_ns: i64::MAX,
        };
        let delegated = DelegatedCaller {
            caller: Caller::Local,
            origin: RequestOrigin::local(Some(0), "docker"),
        };
        let mut request = Request::new(());
        let info = PeerInfo {
            peer: Some(peer.clone()),
            remote: from,
        };
        request.extensions_mut().insert(info);
        request.extensions_mut().insert(delegated.clone());
        assert_eq!(caller(&request), Ok(Caller::Certified(peer, from)));
        let origin = RequestOrigin::from_request(&request);
        assert_eq!((origin.user.as_str(), origin.via.as_str()), ("ann", "skep"));
        assert_eq!(origin.role, ContextRole::Viewer);

        let mut request = Request::new(());
        request.extensions_mut().insert(InProcessRequestMarker);
        assert_eq!(RequestOrigin::from_request(&request).via, "daemon");
        assert!(RequestOrigin::from_request(&request).is_daemon());
        request.extensions_mut().insert(delegated.clone());
        assert!(!RequestOrigin::from_request(&request).is_daemon());
        assert_eq!(caller(&request), Ok(Caller::Local));
        assert_eq!(RequestOrigin::from_request(&request), delegated.origin);
    }

    #[test]
    fn a_client_may_name_a_known_interface_only() {
        for (named, via) in [
            ("dashboard", "dashboard"),
            ("docker", "daemon"),
            ("x", "daemon"),
        ] {
            let mut request = Request::new(());
            request.extensions_mut().insert(InProcessRequestMarker);
            let metadata = request.metadata_mut();
            metadata.insert(VIA_METADATA, named.parse().unwrap());
            assert_eq!(RequestOrigin::from_request(&request).via, via);
        }
    }
}
