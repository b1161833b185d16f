//! Bounds the memory for answers that their callers have not read.
//!
//! Over HTTP/2, a client can make thousands of calls and read none of the answers. So each caller has
//! limited room for them, which they take until they have gone to the connection. A read that finds no
//! room drops its answer, and makes it again when there is some. A write takes its room before it begins.

use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};
use tonic::Status;
use tonic::body::Body;
use tower::Service;

use super::buffered::{BufferedResponse, RequestBodyRecorder, chunked_response};
use super::table::Method;
use crate::shares::KeyedSemaphores;
use crate::transport::Caller;
use crate::{Code, Error};

/// Reads with one answer that grows with the swarm, or is as large as an object. They change nothing,
/// so they may be made again.
const READS: &[&str] = &[
    "/skep.v1.Control/Check",
    "/skep.v1.Control/CheckNetworks",
    "/skep.v1.Control/Explain",
    "/skep.v1.Control/Get",
    "/skep.v1.Control/List",
    "/skep.v1.Control/Load",
    "/skep.v1.Control/Plan",
];
/// Write whose answer has the changed object. It cannot be made again.
const WRITE: &str = "/skep.v1.Control/Write";

const LIMITS: ResponseLimits = ResponseLimits {
    short_bytes_max: 64 << 10,
    short: 16 << 20,
    long: super::ANSWER_BYTES_MAX,
    writes: 48 << 20,
    write: 2 << 20,
    wait: Duration::from_secs(20),
    pause: Duration::from_secs(60),
};

/// Limits on the answers of one caller.
#[derive(Debug, Clone, Copy)]
struct ResponseLimits {
    /// Maximum size of a short answer, bytes. Short ones have room of their own, so as not to wait for
    /// long ones.
    short_bytes_max: usize,
    /// Room for short answers, for long ones, and for those of writes, bytes.
    short: usize,
    long: usize,
    writes: usize,
    /// Room that each write takes before it begins, bytes: enough for nearly every object.
    write: usize,
    /// Maximum wait for room.
    wait: Duration,
    /// Maximum time in which a reader takes nothing of a long answer, which is dropped then.
    pause: Duration,
}

/// Room for the answers of all callers.
#[derive(Debug)]
pub(super) struct ResponseMemoryBudgets {
    limits: ResponseLimits,
    short: KeyedSemaphores<String>,
    long: KeyedSemaphores<String>,
    writes: KeyedSemaphores<String>,
}

impl Default for ResponseMemoryBudgets {
    fn default() -> Self {
        Self::new(LIMITS)
    }
}

impl ResponseMemoryBudgets {
    fn new(limits: ResponseLimits) -> Self {
        Self {
            limits,
            short: KeyedSemaphores::new(limits.short),
            long: KeyedSemaphores::new(limits.long),
            writes: KeyedSemaphores::new(limits.writes),
        }
    }

    /// Returns the caller's room for answers of `method`; `None` if they need none, because they are
    /// small, or streams with limits of their own.
    pub fn budget_for(&self, method: &Method, caller: &Caller) -> Option<MethodMemoryBudget> {
        let Caller::Certified(peer, _) = caller else {
            return None;
        };
        let name = peer.node_id.clone();
        let limits = self.limits;
        let (short, long, is_write) = if method.path == WRITE {
            let writes = CallerMemoryBudget::new(&self.writes, &name, limits.writes);
            (writes.clone(), writes, true)
        } else if READS.contains(&method.path) {
            let short = CallerMemoryBudget::new(&self.short, &name, limits.short);
            let long = CallerMemoryBudget::new(&self.long, &name, limits.long);
            (short, long, false)
        } else {
            return None;
        };
        Some(MethodMemoryBudget {
            name,
            short,
            long,
            is_write,
            limits,
        })
    }
}

/// Room of one caller for answers of one kind.
#[derive(Debug, Clone)]
struct CallerMemoryBudget {
    free: Arc<Semaphore>,
    bytes: usize,
}

impl CallerMemoryBudget {
    fn new(of: &KeyedSemaphores<String>, name: &str, bytes: usize) -> Self {
        let free = of.semaphore_for(name.to_owned());
        Self { free, bytes }
    }

    /// Returns the permits for an answer. One that is larger than the whole room takes all of it.
    fn permits_for_bytes(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.min(self.bytes)).unwrap_or(u32::MAX)
    }

    fn try_acquire(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let free = self.free.clone();
        free.try_acquire_many_owned(self.permits_for_bytes(bytes))
            .ok()
    }

    async fn acquire(&self, bytes: usize, give_up_at: Instant) -> Option<OwnedSemaphorePermit> {
        if Instant::now() >= give_up_at {
            return None;
        }
        let free = self.free.clone();
        let place = free.acquire_many_owned(self.permits_for_bytes(bytes));
        timeout_at(give_up_at, place).await.ok()?.ok()
    }
}

/// Room of one caller for answers of one method.
#[derive(Debug)]
pub(super) struct MethodMemoryBudget {
    name: String,
    short: CallerMemoryBudget,
    long: CallerMemoryBudget,
    is_write: bool,
    limits: ResponseLimits,
}

impl MethodMemoryBudget {
    /// Calls the service, and returns its answer once there is room for it, or an error.
    pub async fn respond<S>(self, service: S, request: Request<Body>) -> Response<Body>
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    {
        if self.is_write {
            self.respond_to_write_call(service, request).await
        } else {
            self.respond_to_read_call(service, request).await
        }
    }

    async fn respond_to_write_call<S>(
        self,
        mut service: S,
        request: Request<Body>,
    ) -> Response<Body>
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    {
        let give_up_at = Instant::now() + self.limits.wait;
        let Some(mut place) = self.long.acquire(self.limits.write, give_up_at).await else {
            // Clients may try again elsewhere, because nothing was written.
            let why =
                "has too many concurrent writes or unread responses: this change was not applied";
            return self.error_response(Code::Unavailable, why);
        };
        let answer = BufferedResponse::collect(call_service(&mut service, request).await).await;
        let needed = place.split(answer.size_bytes());
        self.attach_permit(answer, needed.unwrap_or(place))
    }

    async fn respond_to_read_call<S>(self, mut service: S, request: Request<Body>) -> Response<Body>
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    {
        let give_up_at = Instant::now() + self.limits.wait;
        let (head, body) = request.into_parts();
        let (mut body, copy) = RequestBodyRecorder::record(body);
        let mut waited: Option<OwnedSemaphorePermit> = None;
        loop {
            let request = Request::from_parts(head.clone(), body);
            let answer = BufferedResponse::collect(call_service(&mut service, request).await).await;
            let bytes = answer.size_bytes();
            let budget = if bytes > self.limits.short_bytes_max {
                &self.long
            } else {
                &self.short
            };
            let place = match waited.take() {
                // `None` if the answer has grown by more than there is room for.
                Some(mut place) => place.split(bytes.min(budget.bytes)),
                None => budget.try_acquire(bytes),
            };
            if let Some(place) = place {
                return self.attach_permit(answer, place);
            }
            // Nothing is kept while the call waits.
            drop(answer);
            let again = copy.replay_body();
            if again.is_some() {
                // A little more, because the answer may grow until it is made again.
                waited = budget.acquire(bytes + bytes / 8, give_up_at).await;
            }
            body = match again {
                Some(again) if waited.is_some() => again,
                _ => {
                    let why = "has too many unread responses";
                    return self.error_response(Code::Exhausted, why);
                }
            };
        }
    }

    /// Returns the response, whose data have their places until they have gone.
    fn attach_permit(
        &self,
        answer: BufferedResponse,
        place: OwnedSemaphorePermit,
    ) -> Response<Body> {
        let short_bytes_max = self.limits.short_bytes_max;
        if answer.size_bytes() > short_bytes_max {
            chunked_response(answer, place, short_bytes_max, self.limits.pause)
        } else {
            answer.into_response(place)
        }
    }

    fn error_response(&self, code: Code, why: &str) -> Response<Body> {
        let error = Error::new(code, format!("{} {why}", self.name)).hint(
            "cancel calls whose responses are not being read, and retry when the others have \
                 finished",
        );
        Status::from(error).into_http()
    }
}

async fn call_service<S>(service: &mut S, request: Request<Body>) -> Response<Body>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
{
    let Ok(()) = poll_fn(|context| service.poll_ready(context)).await;
    let Ok(response) = service.call(request).await;
    response
}

#[cfg(test)]
mod tests;
