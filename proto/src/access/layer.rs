//! Middleware that enforces the access table on a gRPC server.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use http::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tower::{Layer, Service};

use super::body::{LimitedBody, attach_call_guard};
use super::table::{AllowedCallers, Method, find_method};
use super::unread::{MethodMemoryBudget, ResponseMemoryBudgets};
use super::usage::{InFlightCallGuard, RateLimiter};
use crate::transport::{Caller, Peer, PeerRole, caller_from_extensions};
use crate::{Error, Result};

/// Function that refuses certificates for all methods, such as that of a removed node.
type CertificateFilter = Arc<dyn Fn(&Peer) -> Result<()> + Send + Sync>;

/// Checks each call against [`super::METHODS`] before its body is read, and limits the responses that a
/// caller leaves unread. Clones share their counts.
#[derive(Clone)]
pub struct AccessLayer {
    refuse: CertificateFilter,
    usage: RateLimiter,
    unread: Arc<ResponseMemoryBudgets>,
}

/// Limits of a caller that a call counts towards.
struct CallLimits {
    open: InFlightCallGuard,
    budget: Option<MethodMemoryBudget>,
}

impl AccessLayer {
    /// Creates a layer. `refuse` returns an error for a certificate that no method accepts,
    /// although it is valid.
    pub fn new(refuse: impl Fn(&Peer) -> Result<()> + Send + Sync + 'static) -> Self {
        Self {
            refuse: Arc::new(refuse),
            usage: RateLimiter::default(),
            unread: Arc::default(),
        }
    }

    fn admit(&self, request: &Request<Body>) -> Result<(&'static Method, Option<CallLimits>)> {
        let method = find_method(request.uri().path()).ok_or_else(|| {
            Error::unsupported("this gRPC method is not supported by this version")
        })?;
        let caller = caller_from_extensions(request.extensions())?;
        method.who.check_caller(&caller)?;
        if let Caller::Certified(peer, _) = &caller
            && method.who != AllowedCallers::Anyone
        {
            (self.refuse)(peer)?;
        }
        let forwards = match &caller {
            Caller::Local => true,
            Caller::Certified(peer, _) => peer.role == PeerRole::Manager,
            Caller::Unknown(_) => false,
        };
        if forwards {
            return Ok((method, None));
        }
        let open = self.usage.begin_call(method, &caller, Instant::now())?;
        let budget = self.unread.budget_for(method, &caller);
        Ok((method, Some(CallLimits { open, budget })))
    }
}

impl std::fmt::Debug for AccessLayer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AccessLayer").finish_non_exhaustive()
    }
}

impl<S> Layer<S> for AccessLayer {
    type Service = AccessService<S>;

    fn layer(&self, inner: S) -> AccessService<S> {
        AccessService {
            access: self.clone(),
            inner,
        }
    }
}

/// gRPC service behind an [`AccessLayer`].
#[derive(Debug, Clone)]
pub struct AccessService<S> {
    access: AccessLayer,
    inner: S,
}

impl<S> Service<Request<Body>> for AccessService<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S: Clone + Send + 'static,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let (method, limits) = match self.access.admit(&request) {
            Ok(admitted) => admitted,
            Err(error) => {
                let refused = Status::from(error).into_http();
                return Box::pin(std::future::ready(Ok(refused)));
            }
        };
        let request = request.map(|body| Body::new(LimitedBody::new(body, method)));
        let Some(CallLimits { open, budget }) = limits else {
            return Box::pin(self.inner.call(request));
        };
        let future: Self::Future = match budget {
            None => Box::pin(self.inner.call(request)),
            Some(budget) => {
                let future = budget.respond(self.inner.clone(), request);
                Box::pin(async { Ok(future.await) })
            }
        };
        let open = Arc::new(open);
        Box::pin(async move {
            let response = future.await?;
            Ok(response.map(|body| attach_call_guard(body, open)))
        })
    }
}
