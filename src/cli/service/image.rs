//! Resolves image names when a service is created or updated, so that all nodes run the same image.
//! The registry resolves them, or this manager's engine where no registry knows the name.

use skep_client::Client;
use skep_compose::Build;
use skep_proto::image::strip_digest;
use skep_proto::v1::{ContainerSpec, ResolveImageRequest, ResolvedImage, TaskSpec};
use skep_proto::{Code, Error, Result};

use super::build::build_image;
use crate::ui::Ui;

/// Flags for image resolution.
#[derive(Debug, Clone, Default, clap::Args)]
#[group(skip)]
pub struct ImagePinningFlags {
    /// Use the image on this manager's Docker Engine; nodes get it from each other
    #[arg(long, conflicts_with = "no_resolve_image")]
    image_from_here: bool,
    /// Build the image from this directory first, on this manager's Docker Engine
    #[arg(long, value_name = "DIR", conflicts_with_all = ["no_resolve_image", "dry_run"])]
    build: Option<String>,
    /// Do not resolve the image to a digest; each node resolves its name by itself
    #[arg(long)]
    no_resolve_image: bool,
}

impl ImagePinningFlags {
    /// Creates the settings from the flags of a stack, which have no `--build`.
    pub fn for_stack(image_from_here: bool) -> Self {
        Self {
            image_from_here,
            ..Self::default()
        }
    }

    /// Returns whether the image has to be resolved even if its name is unchanged.
    pub fn uses_local_image(&self) -> bool {
        self.image_from_here || self.should_build()
    }

    /// Returns whether `--build` is set.
    pub fn should_build(&self) -> bool {
        self.build.is_some()
    }

    /// Resolves and pins the image of the task's container. `before` is the service's current task.
    pub async fn pin_image(
        &self,
        ui: &mut Ui,
        client: &Client,
        task: &mut TaskSpec,
        before: Option<&TaskSpec>,
    ) -> Result<()> {
        let container = task.container.get_or_insert_default();
        container.image_id.clear();
        if self.no_resolve_image || container.image.is_empty() {
            return Ok(());
        }
        if let Some(context) = &self.build {
            container.image = strip_digest(&container.image).to_owned();
            let what = Build {
                context: context.clone(),
                ..Build::default()
            };
            build_image(ui, client, &container.image, &what).await?;
        }
        match self.resolve_image(client, container).await? {
            Some(found) => self.pin_container_image(ui, "", task, before, found),
            None => Ok(()),
        }
    }

    /// Resolves the container's image; `None` if the manager does not support that.
    pub async fn resolve_image(
        &self,
        client: &Client,
        container: &ContainerSpec,
    ) -> Result<Option<ResolvedImage>> {
        let request = ResolveImageRequest {
            reference: container.image.clone(),
            local: self.uses_local_image(),
            registry_auth: container.registry_auth.clone(),
        };
        let mut images = client.images_client()?;
        match client.call_with_timeout(images.resolve(request)).await {
            Ok(found) => Ok(Some(found)),
            Err(error) if self.uses_local_image() => Err(error),
            // A manager of an earlier version does not support the request.
            Err(error) if error.code() == Code::Unsupported => Ok(None),
            Err(error) => Ok(Some(ResolvedImage {
                registry_error: error.message,
                ..ResolvedImage::default()
            })),
        }
    }

    /// Pins a container of the task to the resolved image, and warns if nodes may run another one.
    /// An empty name is the main container's.
    pub fn pin_container_image(
        &self,
        ui: &mut Ui,
        name: &str,
        task: &mut TaskSpec,
        before: Option<&TaskSpec>,
        found: ResolvedImage,
    ) -> Result<()> {
        let container = task.container_named(name).cloned().unwrap_or_default();
        if self.uses_local_image() && found.image_id.is_empty() {
            return Err(Error::new(
                Code::NotFound,
                format!(
                    "the Docker Engine on {} has no image {}",
                    found.hostname, container.image
                ),
            )
            .at("--image-from-here")
            .hint("run docker build, docker pull or docker load on that host first"));
        }
        if !found.was_found() && !container.image.contains('@') {
            ui.warning(&format!(
                "image {} could not be accessed on a registry to record its digest, and this \
                 manager's engine does not have it: nodes may run different versions of it ({})",
                container.image, found.registry_error
            ));
        }
        if !found.passed_over.is_empty() {
            ui.warning(&format!(
                "using image {} from the engine on node {}, but the registry has a different \
                 image with that name; to use that one, run docker pull on the node first",
                container.image, found.hostname
            ));
        }
        found.pin_container(name, task, before);
        Ok(())
    }
}
