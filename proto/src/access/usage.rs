//! Rate limits per caller and method: counts open calls, and calls that began recently.

use std::collections::HashMap;
use std::hash::Hash;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;

use super::table::Method;
use crate::transport::{Caller, rate_limit_addr};
use crate::{Error, Result};

/// Maximum burst of calls, as seconds of the method's rate limit.
const BURST_SECONDS: f64 = 4.0;
/// Maximum source addresses with limits of their own; all others share one per method.
const SOURCES_MAX: usize = 4_096;

/// One caller of one method.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum CallerMethodKey {
    /// Network of a caller without a certificate.
    Source(IpAddr, &'static str),
    /// Name in a certificate.
    Name(String, &'static str),
}

/// Token bucket for new calls, and number of open ones.
#[derive(Debug, Clone, Copy)]
struct CallerUsage {
    open: u32,
    begun: f64,
    at: Instant,
}

impl CallerUsage {
    fn recent_call_count(self, per_second: u32, now: Instant) -> f64 {
        let passed = now.saturating_duration_since(self.at).as_secs_f64();
        (self.begun - passed * f64::from(per_second)).max(0.0)
    }
}

#[derive(Debug, Default)]
struct UsageTable {
    all: HashMap<CallerMethodKey, CallerUsage>,
    /// Number of entries at which unused ones are removed.
    prune_at: usize,
}

/// Calls of all callers that have limits, shared by clones.
#[derive(Debug, Clone, Default)]
pub(super) struct RateLimiter(Arc<Mutex<UsageTable>>);

/// Open call, which ends on drop.
#[derive(Debug)]
pub(super) struct InFlightCallGuard {
    usage: RateLimiter,
    key: CallerMethodKey,
}

impl Drop for InFlightCallGuard {
    fn drop(&mut self) {
        let mut calls = self.usage.0.lock();
        if let Some(used) = calls.all.get_mut(&self.key) {
            used.open = used.open.saturating_sub(1);
        }
    }
}

impl RateLimiter {
    /// Counts a call, or refuses it if over a limit. `caller` must not be a manager or local.
    pub fn begin_call(
        &self,
        method: &'static Method,
        caller: &Caller,
        now: Instant,
    ) -> Result<InFlightCallGuard> {
        let mut calls = self.0.lock();
        calls.prune(now);
        let key = match caller {
            Caller::Certified(peer, _) => CallerMethodKey::Name(peer.node_id.clone(), method.path),
            Caller::Unknown(remote) => {
                let own = CallerMethodKey::Source(rate_limit_addr(remote.ip()), method.path);
                let is_full = calls.all.len() >= SOURCES_MAX && !calls.all.contains_key(&own);
                if is_full {
                    CallerMethodKey::Source(IpAddr::V6(Ipv6Addr::UNSPECIFIED), method.path)
                } else {
                    own
                }
            }
            Caller::Local => CallerMethodKey::Name(String::new(), method.path),
        };
        let used = calls.all.entry(key.clone()).or_insert(CallerUsage {
            open: 0,
            begun: 0.0,
            at: now,
        });
        let rate = method.per_second_max;
        let begun = used.recent_call_count(rate, now);
        let refused = if used.open >= method.concurrent_max {
            Some(format!("{} open", method.concurrent_max))
        } else if rate > 0 && begun + 1.0 > f64::from(rate) * BURST_SECONDS {
            Some(format!("{rate} a second"))
        } else {
            None
        };
        if let Some(limit) = refused {
            return Err(Error::unavailable(format!(
                "too many calls to {} from {}: the limit is {limit}",
                method.path,
                caller_name(caller)
            ))
            .hint("try again in a few seconds"));
        }
        *used = CallerUsage {
            open: used.open + 1,
            begun: begun + 1.0,
            at: now,
        };
        drop(calls);
        Ok(InFlightCallGuard {
            usage: self.clone(),
            key,
        })
    }
}

impl UsageTable {
    /// Removes callers without open or recent calls, whenever the number of callers has doubled.
    fn prune(&mut self, now: Instant) {
        if self.all.len() < self.prune_at.max(SOURCES_MAX) {
            return;
        }
        let is_used = |key: &CallerMethodKey, used: &CallerUsage| {
            let (CallerMethodKey::Source(_, path) | CallerMethodKey::Name(_, path)) = key;
            let rate = super::find_method(path).map_or(0, |method| method.per_second_max);
            used.open > 0 || (rate > 0 && used.recent_call_count(rate, now) > 0.0)
        };
        self.all.retain(|key, used| is_used(key, used));
        self.prune_at = self.all.len().saturating_mul(2);
    }
}

fn caller_name(caller: &Caller) -> String {
    match caller {
        Caller::Certified(peer, _) => peer.node_id.clone(),
        Caller::Unknown(remote) => remote.ip().to_string(),
        Caller::Local => "this host".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::access::find_method;

    fn from(ip: [u8; 4]) -> Caller {
        Caller::Unknown((ip, 1).into())
    }

    #[test]
    fn flood_from_one_address_does_not_block_others() {
        let (usage, now) = (RateLimiter::default(), Instant::now());
        let method = find_method("/skep.v1.Identity/Issue").unwrap();
        let (loud, calm) = (from([10, 0, 0, 1]), from([10, 0, 0, 2]));
        let begun = (0..1000).filter(|_| usage.begin_call(method, &loud, now).is_ok());
        assert_eq!(begun.count(), 200);
        assert!(usage.begin_call(method, &calm, now).is_ok());
        let later = now + Duration::from_secs(1);
        assert!(usage.begin_call(method, &loud, later).is_ok());
    }

    #[test]
    fn open_calls_are_counted_until_they_end() {
        let (usage, now) = (RateLimiter::default(), Instant::now());
        let method = find_method("/skep.v1.Identity/Issue").unwrap();
        let caller = from([10, 0, 0, 1]);
        let mut open: Vec<InFlightCallGuard> = (0..method.concurrent_max)
            .map(|_| usage.begin_call(method, &caller, now).unwrap())
            .collect();
        let refused = usage.begin_call(method, &caller, now).unwrap_err();
        assert!(refused.is_retryable());
        assert!(refused.message.contains("64 open"), "{refused}");
        open.pop();
        assert!(usage.begin_call(method, &caller, now).is_ok());
    }

    #[test]
    fn number_of_tracked_addresses_is_bounded() {
        let (usage, now) = (RateLimiter::default(), Instant::now());
        let method = find_method("/skep.v1.Identity/Issue").unwrap();
        for n in 0..10_000u32 {
            let _ = usage.begin_call(method, &from(n.to_be_bytes()), now);
        }
        let calls = usage.0.lock();
        assert!(calls.all.len() <= SOURCES_MAX + 1, "{}", calls.all.len());
    }
}
