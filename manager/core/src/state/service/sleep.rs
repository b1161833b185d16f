//! State of services that scale to zero. One that nobody uses is first *closing*: its tasks run, but
//! hosts hold new connections. If no host then finds an open one it is *asleep*, without tasks, until
//! a connection, a dependent service or an update wakes it.

use skep_proto::v1::{Replicated, Scaled, Service, service_spec::Mode};

use super::scaling::connection_hold_timeout_ns;
use crate::state::Nanos;

/// Whether hosts hold connections to the service while it has no ready task.
fn queues_connections_while_idle(service: &Service) -> bool {
    let spec = service.spec.as_ref();
    spec.and_then(connection_hold_timeout_ns).is_some()
}

/// Whether the service has no replicas, and the next connection starts one.
pub fn is_scaled_to_zero(service: &Service) -> bool {
    queues_connections_while_idle(service) && service.replicas() == 0
}

/// Whether the service's tasks get no new connections, because it is about to sleep.
pub fn is_scaling_to_zero(service: &Service) -> bool {
    let is_marked = service.sleep.as_ref().is_some_and(|sleep| sleep.closing);
    is_marked && queues_connections_while_idle(service) && service.replicas() > 0
}

/// Returns when the service last went to sleep; 0 if it never did.
pub(crate) fn last_scaled_to_zero_at(service: &Service) -> Nanos {
    service.sleep.as_ref().map_or(0, |sleep| sleep.at_ns)
}

/// Returns why no task was ready when the service went to sleep, as long as it sleeps.
pub(crate) fn scale_from_zero_failure(service: &Service) -> Option<&str> {
    let failure = service.sleep.as_ref()?.failure.as_str();
    (!failure.is_empty() && is_scaled_to_zero(service)).then_some(failure)
}

/// Sets the number of replicas without an update, so that a rollback keeps it. Records `cause`
/// unless that is empty.
pub(crate) fn set_replicas_without_update(
    service: &mut Service,
    from: u64,
    to: u64,
    cause: &str,
    now: Nanos,
) {
    for spec in service.specs_mut() {
        spec.mode = Some(Mode::Replicated(Replicated { replicas: to }));
    }
    service.scaled = (!cause.is_empty()).then(|| Scaled {
        at_ns: now,
        from,
        to,
        cause: cause.to_owned(),
        waited_ns: 0,
    });
    if let Some(sleep) = service.sleep.as_mut().filter(|_| from != to) {
        sleep.closing = false;
    }
}

/// Whether the service was woken for its present update, so that no older task is left to serve.
pub(crate) fn was_scaled_from_zero_for_update(service: &Service) -> bool {
    let both = service.scaled.as_ref().zip(service.update_status.as_ref());
    both.is_some_and(|(scaled, status)| scaled.from == 0 && scaled.at_ns == status.started_at_ns)
}
