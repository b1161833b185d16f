//! Resolved image references, and how they are written to a service's spec.

pub use crate::compat::image::*;
use crate::v1::{ContainerSpec, Placement, ResolvedImage, ServiceSpec, TaskSpec};

/// Maximum length of an image reference, which fits a name of 255 characters, a tag of 128 and a
/// digest.
const REFERENCE_MAX: usize = 1_024;

/// Whether `text` is a valid image name or id. Other characters are refused because
/// it becomes part of an engine's URL, where they could change the request.
pub fn is_reference(text: &str) -> bool {
    let is_usual = |c: char| c.is_ascii_alphanumeric() || "._-+:@/[]".contains(c);
    let mut parts = text.split('/');
    text.len() <= REFERENCE_MAX
        && text.chars().all(is_usual)
        && parts.all(|part| !matches!(part, "" | "." | ".."))
}

/// Returns the digest that an image reference ends with.
pub fn digest(reference: &str) -> Option<&str> {
    reference.split_once('@').map(|(_, digest)| digest)
}

/// Returns an image reference without its digest: `nginx:1.27@sha256:…` becomes `nginx:1.27`.
pub fn strip_digest(reference: &str) -> &str {
    reference.split('@').next().unwrap_or(reference)
}

/// Adds the tag `latest` to a reference that has neither a tag nor a digest.
pub fn with_default_tag(name: &str) -> String {
    let last = name.rsplit('/').next().unwrap_or(name);
    if last.contains([':', '@']) {
        name.to_owned()
    } else {
        format!("{name}:latest")
    }
}

/// Returns the image with its tag, whose digest in the registry may change. `None` if there is no
/// tag beside the digest, or if the image came from a manager's engine instead of a registry.
pub fn tracked_tag(container: &ContainerSpec) -> Option<String> {
    match container.image.split_once('@') {
        Some((name, _)) => Some(with_default_tag(name)).filter(|tagged| tagged == name),
        None if container.image_id.is_empty() => Some(with_default_tag(&container.image)),
        None => None,
    }
}

/// Writes out the tag `latest` if the service follows its image's tag. The digest that is added to
/// the image would otherwise stand alone.
pub fn make_tag_explicit(spec: &mut ServiceSpec) {
    let container = spec.task.as_mut().and_then(|t| t.container.as_mut());
    if let Some(container) = container
        && spec.follow_image_ns > 0
        && !container.image.is_empty()
        && !container.image.contains('@')
    {
        container.image = with_default_tag(&container.image);
    }
}

impl ResolvedImage {
    /// Whether the image was found in a registry or in the engine.
    pub fn was_found(&self) -> bool {
        !self.pinned.is_empty() || !self.image_id.is_empty()
    }

    /// Whether `before` ran this image, pinned by any of its ids or its digest.
    fn is_same_image_as(&self, before: &ContainerSpec) -> bool {
        if !self.pinned.is_empty() {
            return self.pinned == before.image;
        }
        let id = digest(&before.image).unwrap_or(&before.image_id);
        !id.is_empty() && (self.image_id == id || self.other_ids.iter().any(|other| other == id))
    }

    /// Pins a task to the resolved image and its platforms. If the task ran the
    /// same image `before`, its old pin is kept, because managers with different
    /// engines have different ids for one image, and that must not replace tasks.
    pub fn pin_task(self, task: &mut TaskSpec, before: Option<&TaskSpec>) {
        if !self.was_found() {
            return;
        }
        let container = task.container.get_or_insert_default();
        let same = before.filter(|before| {
            let before = before.container.as_ref();
            before.is_some_and(|b| {
                strip_digest(&b.image) == strip_digest(&container.image) && self.is_same_image_as(b)
            })
        });
        if let Some(before) = same.and_then(|before| before.container.as_ref()) {
            container.image.clone_from(&before.image);
            container.image_id.clone_from(&before.image_id);
        } else {
            if !self.pinned.is_empty() {
                container.image = self.pinned;
            }
            container.image_id = self.image_id;
        }
        let platforms = match same.and_then(|before| before.placement.as_ref()) {
            Some(before) if self.platforms.is_empty() => before.platforms.clone(),
            _ => self.platforms,
        };
        if !platforms.is_empty() || task.placement.is_some() {
            task.placement.get_or_insert_default().platforms = platforms;
        }
    }

    /// Pins one container of a task, like [`Self::pin_task`]; an empty name is the main one. The
    /// platforms of a companion narrow those of the main container, which is pinned first.
    pub fn pin_container(self, name: &str, task: &mut TaskSpec, before: Option<&TaskSpec>) {
        if name.is_empty() {
            return self.pin_task(task, before);
        }
        let alone = |task: &TaskSpec| TaskSpec {
            container: task.container_named(name).cloned(),
            ..TaskSpec::default()
        };
        let mut own = alone(task);
        self.pin_task(&mut own, before.map(alone).as_ref());
        let mut companions = task.companions.iter_mut();
        if let Some(companion) = companions.find(|companion| companion.name == name) {
            companion.container = own.container;
        }
        let Some(Placement { platforms, .. }) = own.placement else {
            return;
        };
        let placement = task.placement.get_or_insert_default();
        let mut common = placement.platforms.clone();
        common.retain(|platform| platforms.contains(platform));
        if placement.platforms.is_empty() {
            placement.platforms = platforms;
        } else if !common.is_empty() {
            placement.platforms = common;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::{Companion, Platform};

    #[test]
    fn references_allow_only_name_and_digest_characters() {
        let long = "a".repeat(REFERENCE_MAX + 1);
        for (text, is_one) in [
            ("web", true),
            ("localhost:5000/team/web_2:v1.0-rc", true),
            ("[::1]:5000/web@sha256:0123abcd", true),
            ("sha256:0123abcd", true),
            ("", false),
            ("/web", false),
            ("a/../../containers/x", false),
            ("web/get?names=all", false),
            ("web#", false),
            ("web%2f", false),
            ("web 2", false),
            (&long, false),
        ] {
            assert_eq!(is_reference(text), is_one, "{text}");
        }
    }

    #[test]
    fn a_followed_image_has_a_tag() {
        let followed = |image: &str, image_id: &str| {
            tracked_tag(&ContainerSpec {
                image: image.to_owned(),
                image_id: image_id.to_owned(),
                ..ContainerSpec::default()
            })
        };
        for (image, tag) in [
            ("r:5000/web:1@sha256:1", "r:5000/web:1"),
            ("r:5000/web", "r:5000/web:latest"),
            ("web:1", "web:1"),
        ] {
            assert_eq!(followed(image, "").as_deref(), Some(tag));
        }
        assert_eq!(followed("r:5000/web@sha256:1", ""), None);
        assert_eq!(followed("web:1", "sha256:1"), None, "of an engine");
        let mut spec = ServiceSpec {
            task: Some(task("web", "")),
            ..ServiceSpec::default()
        };
        make_tag_explicit(&mut spec);
        assert_eq!(spec.container().unwrap().image, "web");
        spec.follow_image_ns = 1;
        make_tag_explicit(&mut spec);
        assert_eq!(spec.container().unwrap().image, "web:latest");
    }

    fn task(image: &str, image_id: &str) -> TaskSpec {
        TaskSpec {
            container: Some(ContainerSpec {
                image: image.to_owned(),
                image_id: image_id.to_owned(),
                ..ContainerSpec::default()
            }),
            ..TaskSpec::default()
        }
    }

    fn found(pinned: &str, image_id: &str, other_ids: &[&str]) -> ResolvedImage {
        ResolvedImage {
            pinned: pinned.to_owned(),
            image_id: image_id.to_owned(),
            other_ids: other_ids.iter().map(|&id| id.to_owned()).collect(),
            ..ResolvedImage::default()
        }
    }

    #[test]
    fn unchanged_image_keeps_its_pin() {
        for (before, found, after) in [
            // The manager's engine has pulled the image since the last update.
            (
                ("web:1@d1", ""),
                found("web:1@d1", "c1", &[]),
                ("web:1@d1", ""),
            ),
            // The registry does not respond.
            (
                ("web:1@d1", "c1"),
                found("", "c1", &["d1"]),
                ("web:1@d1", "c1"),
            ),
            // Another manager resolves the image, and its engine uses another kind of image id.
            (("web:1", "m1"), found("", "c1", &["m1"]), ("web:1", "m1")),
            (
                ("web:1@d1", "c1"),
                found("web:1@d2", "", &[]),
                ("web:1@d2", ""),
            ),
            (("web:1", "c1"), found("", "c2", &["m2"]), ("web:1", "c2")),
            (("web:1", ""), found("", "c1", &[]), ("web:1", "c1")),
            (("web:2", "c1"), found("", "c1", &[]), ("web:1", "c1")),
            (("web:1", "c1"), found("", "", &[]), ("web:1", "")),
        ] {
            let mut now = task("web:1", "");
            found.pin_task(&mut now, Some(&task(before.0, before.1)));
            assert_eq!(now, task(after.0, after.1), "{before:?}");
        }
    }

    #[test]
    fn image_platforms_constrain_placement() {
        let platform = |architecture: &str| Platform {
            architecture: architecture.to_owned(),
            os: "linux".to_owned(),
        };
        let on = |architecture: &str| TaskSpec {
            placement: Some(Placement {
                platforms: vec![platform(architecture)],
                ..Placement::default()
            }),
            ..task("web:1", "c1")
        };
        let mut now = task("web:1", "");
        let here = ResolvedImage {
            platforms: vec![platform("arm64")],
            ..found("", "c1", &[])
        };
        here.pin_task(&mut now, Some(&on("amd64")));
        assert_eq!(now, on("arm64"));
        // The platforms are unknown, so the previous ones are kept.
        let mut now = task("web:1", "");
        found("", "c1", &[]).pin_task(&mut now, Some(&on("amd64")));
        assert_eq!(now, on("amd64"));
        // The previous platforms do not apply to another image.
        found("", "c2", &[]).pin_task(&mut now, Some(&on("amd64")));
        assert!(now.placement.unwrap().platforms.is_empty());
    }

    #[test]
    fn a_companion_is_pinned_and_narrows_the_platforms() {
        let platform = |architecture: &str| Platform {
            architecture: architecture.to_owned(),
            os: "linux".to_owned(),
        };
        let mut now = TaskSpec {
            companions: vec![Companion {
                name: "proxy".to_owned(),
                container: task("proxy:1", "").container,
                ..Companion::default()
            }],
            placement: Some(Placement {
                platforms: vec![platform("amd64"), platform("arm64")],
                ..Placement::default()
            }),
            ..task("web:1", "c1")
        };
        let found = ResolvedImage {
            platforms: vec![platform("arm64")],
            ..found("proxy:1@d1", "p1", &[])
        };
        found.pin_container("proxy", &mut now, None);
        assert_eq!(now.container_named("proxy").unwrap().image, "proxy:1@d1");
        assert_eq!(now.container_named("").unwrap().image, "web:1");
        assert_eq!(now.placement.unwrap().platforms, [platform("arm64")]);
    }
}
