//! `--with-registry-auth`: sends the registry credentials for a service's images with it.

use skep_proto::v1::TaskSpec;
use skep_proto::{Result, registry};

use crate::ui::Ui;

/// Adds the registry credentials for its image to each container of the task.
pub async fn add_credentials(ui: &mut Ui, task: &mut TaskSpec) -> Result<()> {
    let Some(path) = registry::config_path() else {
        ui.warning("neither DOCKER_CONFIG nor HOME is set: no registry credentials were sent");
        return Ok(());
    };
    for container in task.containers_mut() {
        match registry::credentials_for_image(&path, &container.image).await? {
            Some(header) => container.registry_auth = header,
            None => {
                let registry = registry::registry_key(&container.image);
                ui.warning(&format!(
                    "{} has no credentials for {registry}, so none were sent (run docker login \
                     {registry})",
                    path.display()
                ));
            }
        }
    }
    Ok(())
}
