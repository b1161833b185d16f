//! Lists volumes, secrets and configs for the page.
//!
//! Invariant: no content of a secret or config leaves this module.

use serde_json::{Value, json};
use skep_client::Client;
use skep_docker::json::volume::{copy_state_name, move_stage_name};
use skep_proto::Result;
use skep_proto::grants::StackOwned;
use skep_proto::names::NamedEnum;
use skep_proto::objects::{Identified, SecretOrConfig};
use skep_proto::v1::object::Object;
use skep_proto::v1::{ContainerSpec, FileReference, Kind, Service, SwarmVolume};

use super::view::MS;

/// Returns the volumes of services, with their copies, moves and backups.
pub(super) async fn list_volumes(client: &Client) -> Result<Value> {
    let volumes = client.volume_records().await?;
    let services = client.services(Vec::new()).await?;
    Ok(volumes.iter().map(|v| volume_json(v, &services)).collect())
}

fn volume_json(volume: &SwarmVolume, services: &[Service]) -> Value {
    let copies = volume.copies.iter().map(
        |copy| json!({ "node": copy.node_id, "host": copy.hostname, "state": copy_state_name(copy) }),
    );
    let moving = volume.r#move.as_ref().map(|moving| {
        json!({ "stage": move_stage_name(moving.stage()), "to": moving.to_node_id, "error": moving.error })
    });
    let backup = volume.backup.as_ref().map(|file| {
        json!({ "at": file.at_ns / MS, "host": file.host, "path": file.path, "size": file.bytes })
    });
    let owner = services.iter().find(|s| s.id() == volume.service_id);
    json!({
        "name": volume.name,
        "kind": volume.kind().word(),
        "stack": volume.stack,
        "service": volume.service_id,
        "serviceName": volume.service_name,
        "slot": volume.slot,
        "copies": copies.collect::<Vec<_>>(),
        "move": moving,
        "backup": backup,
        "schedule": owner.and_then(|service| backup_schedule_json(service, volume)),
    })
}

/// Returns the schedule of a volume's backups and its last failure; `None` if it has no schedule.
fn backup_schedule_json(service: &Service, volume: &SwarmVolume) -> Option<Value> {
    service.volume_backups.iter().find_map(|backups| {
        let settings = backups.settings.as_ref()?;
        if !matches_name_template(&volume.name, &settings.volume) {
            return None;
        }
        let slots = backups.slots.iter();
        let slots = slots.filter(|slot| volume.slot == 0 || slot.slot == volume.slot);
        let statuses = slots.filter_map(|slot| slot.status.as_ref());
        let worst = statuses.max_by_key(|status| status.failures);
        let failed = worst.filter(|status| status.failures > 0);
        Some(json!({
            "cron": settings.cron,
            "due": worst.map_or(0, |status| status.due_at_ns / MS),
            "error": failed.and_then(|s| s.failed.as_ref()).map_or("", |f| f.error.as_str()),
        }))
    })
}

/// Whether a volume's name fits a name in a spec, which may be a template: `db-{{.Task.Slot}}`.
fn matches_name_template(name: &str, pattern: &str) -> bool {
    match (pattern.split_once("{{"), pattern.rsplit_once("}}")) {
        (Some((start, _)), Some((_, end))) => name.starts_with(start) && name.ends_with(end),
        _ => name == pattern,
    }
}

/// Returns the names of secrets and configs, and the services that use each.
pub(super) async fn list_secrets_and_configs(client: &Client) -> Result<Value> {
    let mut objects = client.list(Kind::Secret, Vec::new()).await?;
    objects.extend(client.list(Kind::Config, Vec::new()).await?);
    let services = client.services(Vec::new()).await?;
    let files = objects.iter().filter_map(|object| match &object.object {
        Some(Object::Secret(file)) => {
            secret_or_config_json(file, file.revision, &services, |c| &c.secrets)
        }
        Some(Object::Config(file)) => {
            secret_or_config_json(file, file.revision, &services, |c| &c.configs)
        }
        _ => None,
    });
    Ok(files.collect())
}

/// Describes a secret or config; `None` for a revision that has been superseded.
fn secret_or_config_json(
    file: &(impl SecretOrConfig + StackOwned),
    revision: u64,
    services: &[Service],
    references: fn(&ContainerSpec) -> &Vec<FileReference>,
) -> Option<Value> {
    let users = services.iter().filter(|service| {
        let containers = service.spec.iter().flat_map(|spec| spec.containers());
        let mut used = containers.flat_map(references);
        used.any(|used| used.id == file.id() || used.name == file.name())
    });
    file.superseded_by().is_empty().then(|| {
        json!({
            "id": file.id(),
            "kind": file.kind().word(),
            "name": file.name(),
            "stack": file.owner_stack(),
            "revision": revision,
            "updated": file.meta().updated_at_ns / MS,
            "users": users.map(Identified::id).collect::<Vec<_>>(),
        })
    })
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{Config, FileSpec};

    use super::*;

    #[test]
    fn templates_match_the_volumes_of_their_slots() {
        assert!(matches_name_template("db", "db"));
        assert!(!matches_name_template("db-2", "db"));
        assert!(matches_name_template("db-2-wal", "db-{{.Task.Slot}}-wal"));
        assert!(!matches_name_template("db-2-data", "db-{{.Task.Slot}}-wal"));
    }

    #[test]
    fn a_config_is_listed_without_its_content_until_it_is_superseded() {
        let mut config = Config {
            spec: Some(FileSpec {
                name: "site".into(),
                data: b"listen 80".to_vec(),
                ..FileSpec::default()
            }),
            ..Config::default()
        };
        let listed = secret_or_config_json(&config, 2, &[], |c| &c.configs);
        let expected = json!({
            "id": "", "kind": "config", "name": "site", "stack": "", "revision": 2, "updated": 0,
            "users": [],
        });
        assert_eq!(listed, Some(expected));
        config.superseded_by = "next".into();
        assert_eq!(secret_or_config_json(&config, 2, &[], |c| &c.configs), None);
    }
}
