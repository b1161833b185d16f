//! Garbage collection of images, if the operator enables it. Removes only images that were brought
//! here for tasks, once no spec has named them for a while: neither a current spec nor one that a
//! rollback would return to.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bollard::query_parameters::RemoveImageOptionsBuilder;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use skep_proto::clock::{now_ns, to_duration};
use skep_proto::v1::NeededImages;

use super::engine;
use crate::engine::Client;
use crate::runtime::{Result, RuntimeError};

/// Minimum and maximum interval between two garbage collections of images.
const INTERVALS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(3600));
/// Timeout for removing one image.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(120);

/// An image that was brought to this host for a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct TrackedImage {
    /// Names by which tasks refer to the image.
    names: BTreeSet<String>,
    /// Last time a spec named the image, as far as this host knows. Unix nanoseconds.
    needed_at_ns: i64,
}

type TrackedImages = BTreeMap<String, TrackedImage>;

/// Records which images were brought here, and removes those that are unused.
#[derive(Debug)]
pub struct ImageCollector {
    client: Arc<Client>,
    file: PathBuf,
    after: Duration,
    tracked: Mutex<TrackedImages>,
}

impl ImageCollector {
    /// Opens the list of images in `file`. Each is removed `after` it was last needed.
    pub fn open(client: Arc<Client>, file: PathBuf, after: Duration) -> Self {
        let text = std::fs::read(&file).unwrap_or_default();
        // Losing the list only costs disk space, because these images are then never removed.
        let tracked = serde_json::from_slice(&text).unwrap_or_default();
        Self {
            client,
            file,
            after,
            tracked: Mutex::new(tracked),
        }
    }

    /// Returns the interval between two garbage collections of images.
    pub fn interval(&self) -> Duration {
        (self.after / 10).clamp(INTERVALS.0, INTERVALS.1)
    }

    /// Records that the image of this name was pulled or fetched for a task.
    pub async fn track_image(&self, name: &str) -> Result<()> {
        let Some(id) = engine::find_image_id(&self.client, name).await? else {
            return Ok(());
        };
        self.update_and_save(|tracked| {
            let brought = tracked.entry(id.to_string()).or_default();
            brought.names.insert(name.to_owned());
            brought.needed_at_ns = now_ns();
        });
        Ok(())
    }

    fn update_and_save(&self, change: impl FnOnce(&mut TrackedImages)) {
        let mut tracked = self.tracked.lock();
        change(&mut tracked);
        let text = serde_json::to_vec(&*tracked).unwrap_or_default();
        if let Err(error) = std::fs::write(&self.file, text) {
            tracing::warn!(
                %error,
                "cannot record which images were pulled for tasks; they may never be removed"
            );
        }
    }

    /// Removes the images that have been unused for too long.
    pub async fn remove_unused(&self, needed: &NeededImages) {
        let mut due = Vec::new();
        self.update_and_save(|tracked| due = expired_images(tracked, needed, now_ns(), self.after));
        for (id, brought) in due {
            match self.remove_image(&id, &brought).await {
                Ok(()) => {
                    tracing::info!(
                        image = %id,
                        names = ?brought.names,
                        "removed an image that no service uses"
                    );
                    self.update_and_save(|tracked| drop(tracked.remove(&id)));
                }
                // A container uses the image, so the next garbage collection retries.
                Err(error) => tracing::debug!(
                    image = %id, %error, "failed to remove an unused image; will retry"
                ),
            }
        }
    }

    async fn remove_image(&self, id: &str, brought: &TrackedImage) -> Result<()> {
        let Some(image) = engine::inspect(&self.client, id).await? else {
            return Ok(());
        };
        let tags = image.repo_tags.unwrap_or_default();
        let digests = image.repo_digests.unwrap_or_default();
        let is_ours = |tag: &String| {
            let (mut names, pinned) = (brought.names.iter(), format!("{tag}@"));
            names.any(|n| n == tag || format!("{n}:latest") == *tag || n.starts_with(&pinned))
        };
        if !tags.iter().all(is_ours) {
            // The image has a tag that no task has used, so somebody else uses it.
            return Ok(());
        }
        let mut names: Vec<String> = tags.into_iter().chain(digests).collect();
        if names.is_empty() {
            names.push(id.to_owned());
        }
        for name in names {
            let options = RemoveImageOptionsBuilder::default().build();
            let remove = |docker: bollard::Docker| async move {
                docker.remove_image(&name, Some(options), None).await
            };
            match self.client.call_with_timeout(REMOVE_TIMEOUT, remove).await {
                Ok(_) | Err(RuntimeError::NoSuchImage(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Updates the last use of `needed` images; returns those unused for more than `after`.
fn expired_images(
    tracked: &mut TrackedImages,
    needed: &NeededImages,
    now_ns: i64,
    after: Duration,
) -> Vec<(String, TrackedImage)> {
    let mut due = Vec::new();
    for (id, brought) in tracked.iter_mut() {
        let is_needed = needed.image_ids.contains(id)
            || needed.names.iter().any(|name| brought.names.contains(name));
        if is_needed {
            brought.needed_at_ns = now_ns;
        } else if to_duration(now_ns.saturating_sub(brought.needed_at_ns)) > after {
            due.push((id.clone(), brought.clone()));
        }
    }
    due
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn referenced_images_stay_and_others_expire() {
        let brought = |name: &str| TrackedImage {
            names: BTreeSet::from([name.to_owned()]),
            needed_at_ns: 100,
        };
        let mut tracked = TrackedImages::from([
            ("sha256:1".to_owned(), brought("web:1")),
            ("sha256:2".to_owned(), brought("web:2")),
            ("sha256:3".to_owned(), brought("old:1")),
        ]);
        let needed = NeededImages {
            names: vec!["web:1".to_owned()],
            image_ids: vec!["sha256:2".to_owned()],
        };
        let after = Duration::from_nanos(50);
        assert!(expired_images(&mut tracked, &needed, 150, after).is_empty());
        let due = expired_images(&mut tracked, &needed, 151, after);
        assert_eq!(due, [("sha256:3".to_owned(), brought("old:1"))]);
        assert_eq!(tracked["sha256:1"].needed_at_ns, 151);
        let due = expired_images(&mut tracked, &NeededImages::default(), 202, after);
        assert_eq!(due.len(), 3);
    }
}
