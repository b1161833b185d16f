//! Follows the tags of images: decides when which tag is looked up at its registry, and which
//! services a new digest updates.
//!
//! Services with the same tag and credentials share their look-ups. Each tag has its turn within the
//! interval, so that registries are asked evenly. Every digest is tried once: what was tried is in
//! the World, in a service's [`FollowedImage`].
//!
//! Invariant: pure. The leader keeps the times of the next look-ups in [`LookupSchedule`]; a new leader starts
//! with none, and spreads them again.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{Hash, Hasher};

use rustc_hash::FxHasher;
use skep_proto::image::{self, digest};
use skep_proto::objects::Identified;
use skep_proto::v1::{FollowImage, FollowedImage, ResolvedImage, Service};

use crate::state::service::registry;
use crate::state::update_phase::is_updating;
use crate::state::{Nanos, SECOND_NS, World};

pub use crate::compat::planner_follow_image::*;

/// Reasons with which an operator takes an update back.
pub(crate) const ROLLED_BACK: &str = "manually requested rollback";
pub(crate) const ABORTED: &str = "update aborted";
/// Maximum look-ups that one pass begins, however many are due.
const BEGUN_MAX: usize = 8;
/// Maximum wait after a look-up that failed.
const RETRY_NS: Nanos = 300 * SECOND_NS;
/// Wait after a rate limit for which the registry names no time.
const LIMITED_NS: Nanos = 900 * SECOND_NS;
/// Maximum wait after a rate limit, whatever the registry says.
const LIMITED_NS_MAX: Nanos = 86_400 * SECOND_NS;

/// A tag, with the credentials for its registry.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TrackedTag {
    /// Image with its tag, but without a digest.
    pub image: String,
    /// Credentials, as in a container's spec.
    pub registry_auth: String,
}

impl fmt::Debug for TrackedTag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.image)
    }
}

/// A tag that is due for a look-up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TagLookup {
    /// The tag to look up.
    pub tag: TrackedTag,
    /// Digests that would change nothing, so that nothing else about them has to be known.
    pub known: BTreeSet<String>,
}

/// Result of a look-up.
#[derive(Debug, Clone, PartialEq)]
pub enum LookupResult {
    /// The image that the tag refers to.
    Found(ResolvedImage),
    /// Reason why the tag could not be looked up, for operators.
    Failed(String),
    /// The registry limits how often it is asked. The time is how long it wants to be left alone, if
    /// it says so.
    Limited(String, Option<Nanos>),
}

/// Next look-up of a tag.
#[derive(Debug)]
struct NextLookup {
    interval_ns: Nanos,
    at: Nanos,
}

/// Times of the next look-ups, by a monotonic clock.
#[derive(Debug, Default)]
pub struct LookupSchedule {
    turns: BTreeMap<TrackedTag, NextLookup>,
    /// Registries that limit how often they are asked, and until when they are left alone.
    limited: BTreeMap<String, Nanos>,
    has_begun: bool,
    /// Version of the World at the last pass, and when the next turn is: until either changes, there
    /// is nothing to look for.
    seen: u64,
    next_at: Nanos,
}

impl LookupSchedule {
    /// Returns the tags to look up now, and schedules their next turns. A tag that services begin to
    /// follow is due at once; all tags that a new leader finds wait for their turns.
    pub fn take_due_lookups(&mut self, world: &World, now: Nanos) -> Vec<TagLookup> {
        if self.has_begun && self.seen == world.version() && now < self.next_at {
            return Vec::new();
        }
        self.seen = world.version();
        let mut followed = BTreeMap::<TrackedTag, (Nanos, BTreeSet<String>)>::new();
        for service in world.services() {
            let Some(tag) = tracked_tag(service) else {
                continue;
            };
            let interval_ns = service.spec.as_ref().map_or(0, |spec| spec.follow_image_ns);
            let known: BTreeSet<String> = skipped_digests(service).map(str::to_owned).collect();
            followed
                .entry(tag)
                .and_modify(|(shortest, of_all)| {
                    *shortest = interval_ns.min(*shortest);
                    of_all.retain(|digest| known.contains(digest));
                })
                .or_insert((interval_ns, known));
        }
        self.turns.retain(|tag, _| followed.contains_key(tag));
        self.limited.retain(|_, until| *until > now);
        let is_new_leader = !std::mem::replace(&mut self.has_begun, true);
        let mut due = Vec::new();
        for (tag, (interval_ns, known)) in followed {
            let turn = self.turns.entry(tag.clone()).or_insert_with(|| NextLookup {
                interval_ns,
                at: if is_new_leader {
                    next_lookup_at(&tag, interval_ns, now)
                } else {
                    now
                },
            });
            if turn.interval_ns != interval_ns {
                turn.interval_ns = interval_ns;
                turn.at = next_lookup_at(&tag, interval_ns, now);
            }
            if turn.at <= now && !self.limited.contains_key(registry(&tag.image)) {
                due.push((turn.at, TagLookup { tag, known }));
            }
        }
        due.sort_by_key(|(at, _)| *at);
        due.truncate(BEGUN_MAX);
        for (_, lookup) in &due {
            if let Some(turn) = self.turns.get_mut(&lookup.tag) {
                // Half an interval at least, because the first look-up was at any time.
                let after = now.saturating_add(turn.interval_ns / 2);
                turn.at = next_lookup_at(&lookup.tag, turn.interval_ns, after);
            }
        }
        let turns = self.turns.iter().map(|(tag, turn)| {
            let limited = self.limited.get(registry(&tag.image));
            limited.map_or(turn.at, |until| turn.at.max(*until))
        });
        self.next_at = turns.min().unwrap_or(Nanos::MAX);
        due.into_iter().map(|(_, lookup)| lookup).collect()
    }

    /// Returns the writes that follow from an answer: updates of the services that have not tried the
    /// digest, and records of a registry that stopped or began to answer. None if nothing changed.
    pub fn handle_result(
        &mut self,
        world: &World,
        tag: &TrackedTag,
        answer: &LookupResult,
        now: Nanos,
    ) -> Vec<FollowImage> {
        if let LookupResult::Limited(_, wait_ns) = answer {
            let wait_ns = wait_ns.unwrap_or(LIMITED_NS).clamp(0, LIMITED_NS_MAX);
            let until = now.saturating_add(wait_ns);
            self.limited.insert(registry(&tag.image).to_owned(), until);
        }
        if let Some(turn) = self.turns.get_mut(tag)
            && !matches!(answer, LookupResult::Found(_))
        {
            turn.at = turn.at.min(now.saturating_add(RETRY_NS));
            self.next_at = self.next_at.min(turn.at);
        }
        let services = world.services();
        let services = services.filter(|service| tracked_tag(service).as_ref() == Some(tag));
        services
            .filter_map(|service| image_update_request(service, answer))
            .collect()
    }
}

/// Returns a tag's next turn after a time. Turns of tags are spread evenly over the interval.
fn next_lookup_at(tag: &TrackedTag, interval_ns: Nanos, after: Nanos) -> Nanos {
    let interval_ns = interval_ns.max(1);
    let mut hasher = FxHasher::default();
    tag.hash(&mut hasher);
    let place = Nanos::try_from(hasher.finish() >> 1).unwrap_or(0) % interval_ns;
    let since = after.saturating_sub(place).rem_euclid(interval_ns);
    after.saturating_add(interval_ns - since)
}

/// Returns the tag that the service follows at the moment. None while it is stopped or an update of
/// it is not complete.
pub fn tracked_tag(service: &Service) -> Option<TrackedTag> {
    let spec = service.spec.as_ref()?;
    if spec.follow_image_ns <= 0 || spec.stopped || is_updating(service) {
        return None;
    }
    let container = spec.container()?;
    Some(TrackedTag {
        image: image::tracked_tag(container)?,
        registry_auth: container.registry_auth.clone(),
    })
}

/// Returns the digests to which the service is not updated: the one that it runs, and the last one
/// that was tried.
fn skipped_digests(service: &Service) -> impl Iterator<Item = &str> {
    let tried = service.followed_image.as_ref().map(|last| &*last.digest);
    let tried = tried.filter(|digest| !digest.is_empty());
    current_digest(service).into_iter().chain(tried)
}

/// Returns the digest of the service's present image, if it is pinned to one.
pub(crate) fn current_digest(service: &Service) -> Option<&str> {
    digest(&service.container()?.image)
}

fn image_update_request(service: &Service, answer: &LookupResult) -> Option<FollowImage> {
    let empty = FollowedImage::default();
    let last = service.followed_image.as_ref().unwrap_or(&empty);
    let (found, error) = match answer {
        LookupResult::Found(found) => {
            let digest = digest(&found.pinned)?;
            let is_new = !skipped_digests(service).any(|settled| settled == digest);
            if !is_new && last.error.is_empty() {
                return None;
            }
            (is_new.then(|| found.clone()), String::new())
        }
        LookupResult::Failed(why) | LookupResult::Limited(why, _)
            if is_same_error(why, &last.error) =>
        {
            return None;
        }
        LookupResult::Failed(why) | LookupResult::Limited(why, _) => (None, why.clone()),
    };
    let container = service.container()?;
    Some(FollowImage {
        service: service.id().to_owned(),
        from: container.image.clone(),
        found,
        error,
    })
}

/// Whether two errors differ in numbers at most, such as the port of a connection.
fn is_same_error(one: &str, other: &str) -> bool {
    let words = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "");
    words(one) == words(other)
}

/// Whether the tasks that are being started are those of an image that the service has followed, and
/// no operator waits for them.
pub fn is_auto_update_in_progress(service: &Service) -> bool {
    let last = service.followed_image.as_ref();
    last.is_some_and(|last| last.template_version == service.template_version)
}

/// Records that the service goes back from an image of the tag that it follows, whoever updated it to
/// that image: otherwise following would bring it again at once. Called before the service's spec
/// changes.
pub fn record_rollback(service: &mut Service, why: &str, now: Nanos) {
    let Some(digest) = digest_being_rolled_back(service).map(str::to_owned) else {
        return;
    };
    let is_followed = is_auto_update_in_progress(service);
    let last = service.followed_image.get_or_insert_default();
    why.clone_into(&mut last.failure);
    if !is_followed {
        last.digest = digest;
        last.at_ns = now;
        last.template_version = 0;
    }
}

/// Returns the digest that the service loses by going back to its previous spec, if that follows the
/// same tag.
fn digest_being_rolled_back(service: &Service) -> Option<&str> {
    let previous = service.previous_spec.as_ref();
    let previous = previous.filter(|spec| spec.follow_image_ns > 0)?;
    let (from, to) = (service.container()?, previous.container()?);
    let left = digest(&from.image)?;
    let is_same_tag = image::tracked_tag(from)? == image::tracked_tag(to)?;
    (is_same_tag && digest(&to.image) != Some(left)).then_some(left)
}

/// Returns what an operator's update keeps of the last image that was tried. One that the service has
/// left stays away, unless it failed by itself and the tasks now have other settings.
pub(crate) fn followed_image_after_update(
    before: &Service,
    after: &Service,
) -> Option<FollowedImage> {
    let tag = |service: &Service| image::tracked_tag(service.container()?);
    let last = before.followed_image.as_ref()?;
    let is_followed = after.spec.as_ref()?.follow_image_ns > 0 && tag(before) == tag(after);
    let is_digest = |service| current_digest(service) == Some(last.digest.as_str());
    let is_brought_back = is_digest(after) && !is_digest(before);
    let may_run_now = has_image_failed(last) && before.template_version != after.template_version;
    let is_kept = is_followed && !last.digest.is_empty() && !is_brought_back && !may_run_now;
    is_kept.then(|| FollowedImage {
        // The update may have brought credentials that work.
        error: String::new(),
        error_at_ns: 0,
        ..last.clone()
    })
}

/// Whether the image was taken back because its tasks failed, and not by an operator.
pub(crate) fn has_image_failed(last: &FollowedImage) -> bool {
    !["", ROLLED_BACK, ABORTED].contains(&last.failure.as_str())
}
