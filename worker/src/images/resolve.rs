//! Resolves an image's name: which image it means at this host's engine and in its
//! registry, and on which platforms that runs.

use std::time::Duration;

use bollard::auth::DockerCredentials;
use bollard::models::{DistributionInspect, ImageInspect, OciPlatform};
use skep_proto::image::strip_digest;
use skep_proto::v1::{Platform, ResolvedImage};

use super::engine;
use super::fetch::FetchContext;
use crate::engine::Client;
use crate::runtime::{Result, RuntimeError};

/// Timeout for looking up a tag in a registry; a distant one needs several seconds.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a further request to a registry that has just answered.
const FURTHER_TIMEOUT: Duration = Duration::from_secs(5);

/// Resolves a name in this engine and, unless the image was never in a registry, in its registry.
pub async fn resolve_image(
    context: &FetchContext,
    reference: &str,
    ask_registry: bool,
    credentials: Option<DockerCredentials>,
) -> Result<ResolvedImage> {
    let client = &context.client;
    let image = engine::inspect(client, reference).await?;
    let mut resolved = image.as_ref().map(resolve_locally).unwrap_or_default();
    let aliases = context.ids.other_ids(&resolved.image_id);
    resolved.other_ids.extend(aliases);
    let in_containerd = image.as_ref().is_some_and(engine::uses_containerd_store);
    let mut digests = image.and_then(|i| i.repo_digests).unwrap_or_default();
    let name = strip_digest(reference);
    // An image without a digest for that repository was only tagged with its name, never pulled
    // from or pushed to it.
    let own = familiar_name(strip_tag(name));
    digests.retain(|digest| familiar_name(strip_digest(digest)) == own);
    let is_only_here = !resolved.image_id.is_empty() && digests.is_empty();
    let mut found = None;
    if ask_registry && !is_only_here {
        match query_registry(client, reference, credentials.clone(), REGISTRY_TIMEOUT).await {
            Ok(response) => found = Some(response),
            Err(error) => resolved.registry_error = error.to_string(),
        }
    }
    if reference.contains('@') {
        let platforms = found.as_ref().map(|found| found.platforms.as_slice());
        return Ok(resolve_by_digest(resolved, reference, platforms));
    }
    let Some(found) = found else {
        return Ok(resolved);
    };
    let Some(digest) = found.descriptor.digest.clone() else {
        "the registry's response contained no digest".clone_into(&mut resolved.registry_error);
        return Ok(resolved);
    };
    let pinned = format!("{reference}@{digest}");
    let is_this = digests.iter().any(|d| d.ends_with(&digest));
    if !is_this && in_containerd {
        // The containerd image store also gives a digest to images that were never in a registry.
        // Only if the registry knows that digest has the tag moved; otherwise the registry has an
        // unrelated image of the same name.
        let own = format!("{}@{}", strip_tag(reference), resolved.image_id);
        if let Err(error) = query_registry(client, &own, credentials, FURTHER_TIMEOUT).await {
            tracing::info!(
                image = reference,
                %error,
                "the registry has an unrelated image with the same name; using the local image"
            );
            resolved.passed_over = pinned;
            return Ok(resolved);
        }
    }
    if !is_this {
        // The tag has moved since this engine pulled it.
        resolved.image_id.clear();
        resolved.other_ids.clear();
    }
    resolved.pinned = pinned;
    // Some registries do not name the platform of an image that has only one.
    let found = convert_platforms(&found.platforms);
    if !found.is_empty() || !is_this {
        resolved.platforms = found;
    }
    Ok(resolved)
}

/// Resolves a name with a digest, which refers to the same image everywhere. An engine knows only
/// one of its platforms; the registry's `answer`, if there is one, names all.
fn resolve_by_digest(
    mut resolved: ResolvedImage,
    reference: &str,
    answer: Option<&[OciPlatform]>,
) -> ResolvedImage {
    match answer {
        None => resolved.platforms.clear(),
        Some(found) => {
            reference.clone_into(&mut resolved.pinned);
            // Some registries do not name the platform of an image that has only one.
            let found = convert_platforms(found);
            if !found.is_empty() {
                resolved.platforms = found;
            }
        }
    }
    resolved
}

/// Resolves the name from the engine's data alone.
fn resolve_locally(image: &ImageInspect) -> ResolvedImage {
    let digests = image.repo_digests.iter().flatten();
    let digests = digests.filter_map(|digest| digest.rsplit('@').next());
    let platform = OciPlatform {
        architecture: image.architecture.clone(),
        os: image.os.clone(),
        ..OciPlatform::default()
    };
    ResolvedImage {
        image_id: image.id.clone().unwrap_or_default(),
        other_ids: digests.map(str::to_owned).collect(),
        size_bytes: image.size.unwrap_or_default(),
        platforms: convert_platforms(&[platform]),
        ..ResolvedImage::default()
    }
}

async fn query_registry(
    client: &Client,
    reference: &str,
    credentials: Option<DockerCredentials>,
    limit: Duration,
) -> Result<DistributionInspect> {
    let docker = client.docker().await?;
    let asked = docker.inspect_registry_image(reference, credentials);
    match tokio::time::timeout(limit, asked).await {
        Ok(answer) => answer.map_err(|error| client.convert_error(error)),
        Err(_) => Err(RuntimeError::Unavailable(format!(
            "the registry for {reference} did not respond within {} s",
            limit.as_secs()
        ))),
    }
}

/// Strips the tag from a name.
fn strip_tag(reference: &str) -> &str {
    match reference.rsplit_once(':') {
        Some((name, tag)) if !tag.contains('/') => name,
        _ => reference,
    }
}

/// Strips the default registry and namespace, as engines do.
fn familiar_name(name: &str) -> &str {
    let name = name.strip_prefix("docker.io/").unwrap_or(name);
    name.strip_prefix("library/").unwrap_or(name)
}

/// Converts an image's platforms to the form in which nodes report theirs.
fn convert_platforms(found: &[OciPlatform]) -> Vec<Platform> {
    let known = found.iter().filter_map(|platform| {
        let os = platform.os.clone().unwrap_or_default();
        let architecture = platform.architecture.clone().unwrap_or_default();
        let architecture = match architecture.as_str() {
            // Attestations are listed as well; they have no platform.
            "" | "unknown" => return None,
            // Kernels report a variant, such as armv7l, or run it beside their own architecture.
            "arm" | "386" => String::new(),
            _ => architecture,
        };
        Some(Platform { architecture, os })
    });
    let mut platforms: Vec<Platform> = known.collect();
    platforms.sort_by(|a, b| (&a.os, &a.architecture).cmp(&(&b.os, &b.architecture)));
    platforms.dedup();
    platforms
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_reports_its_platforms() {
        let found = |architecture: &str, os: &str| OciPlatform {
            architecture: Some(architecture.to_owned()),
            os: Some(os.to_owned()),
            ..OciPlatform::default()
        };
        let all = [
            found("arm64", "linux"),
            found("amd64", "linux"),
            found("unknown", "unknown"),
            found("amd64", "linux"),
        ];
        let platform = |architecture: &str| Platform {
            architecture: architecture.to_owned(),
            os: "linux".to_owned(),
        };
        assert_eq!(
            convert_platforms(&all),
            [platform("amd64"), platform("arm64")]
        );
        assert_eq!(convert_platforms(&[found("arm", "linux")]), [platform("")]);
        assert!(convert_platforms(&[found("", "")]).is_empty());
    }

    #[test]
    fn a_digest_has_all_platforms_that_its_registry_names() {
        let on = |architecture: &str| OciPlatform {
            architecture: Some(architecture.to_owned()),
            os: Some("linux".to_owned()),
            ..OciPlatform::default()
        };
        let held = ResolvedImage {
            image_id: "sha256:c1".to_owned(),
            platforms: convert_platforms(&[on("amd64")]),
            ..ResolvedImage::default()
        };
        let name = "r:5000/web@sha256:d1";
        let asked = |answer: Option<&[OciPlatform]>| {
            let found = resolve_by_digest(held.clone(), name, answer);
            assert_eq!(found.image_id, "sha256:c1");
            (found.pinned, found.platforms)
        };
        let both = [on("amd64"), on("arm64")];
        assert_eq!(
            asked(Some(&both)),
            (name.to_owned(), convert_platforms(&both))
        );
        assert_eq!(asked(Some(&[])), (name.to_owned(), held.platforms.clone()));
        assert_eq!(asked(None), (String::new(), Vec::new()));
    }

    #[test]
    fn a_repository_has_no_tag() {
        for (reference, name) in [
            ("web:1", "web"),
            ("r:5000/team/web", "r:5000/team/web"),
            ("r:5000/team/web:2", "r:5000/team/web"),
        ] {
            assert_eq!(strip_tag(reference), name);
        }
        assert_eq!(familiar_name("docker.io/library/web"), "web");
        assert_eq!(familiar_name("r:5000/library/web"), "r:5000/library/web");
    }
}
