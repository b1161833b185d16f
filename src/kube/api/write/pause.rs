//! Paused Deployments (`kubectl rollout pause`): a changed template waits until they are resumed. Until
//! then the service has its earlier one, so that all the changes become one rollout.

use std::sync::Arc;

use skep_client::Client;
use skep_proto::objects::Identified;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{Service, SteerUpdate, steer_update::Action};
use skep_proto::{Code, Result};

use super::super::stored::ObjectRecord;
use super::super::workload::{Workload, is_paused};

/// Has a changed template of a paused Deployment wait.
pub(super) fn defer_template_change(
    record: &mut ObjectRecord,
    now: Option<&Service>,
    warnings: &mut Vec<String>,
) {
    if !is_paused(&record.object) {
        return;
    }
    let Some(now) = now.map(Workload::from_service) else {
        let text = "spec.paused: the pods start immediately; pausing only defers later changes";
        return warnings.push(text.to_owned());
    };
    if let Some(template) = record.object.pointer_mut("/spec/template")
        && template != now.template()
    {
        record.waiting = std::mem::replace(template, now.template().clone());
    }
}

/// Pauses the rollout of a service, if one is under way.
pub(super) async fn pause_rollout(client: &Arc<Client>, service: &Service) -> Result<()> {
    let verb = SteerUpdate {
        service: service.id().to_owned(),
        action: Action::Pause.into(),
    };
    match client.write(Verb::SteerUpdate(verb)).await {
        Err(error) if error.code() == Code::Precondition => Ok(()),
        done => done.map(drop),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use skep_proto::v1::ServiceSpec;

    use super::super::super::stored::OBJECT;
    use super::*;

    fn deployment(image: &str, is_paused: bool) -> ObjectRecord {
        let containers = json!([{"name": "web", "image": image}]);
        let object = json!({"kind": "Deployment", "spec": {
            "paused": is_paused, "template": {"spec": {"containers": containers}},
        }});
        ObjectRecord {
            object,
            ..ObjectRecord::default()
        }
    }

    fn images(record: &ObjectRecord) -> [Value; 2] {
        let image = |object: &Value| {
            let image = object.pointer("/spec/template/spec/containers/0/image");
            image.cloned().unwrap()
        };
        [image(&record.object), image(&record.desired_object())]
    }

    #[test]
    fn a_template_waits_until_its_deployment_is_resumed() {
        let service = |record: &ObjectRecord| Service {
            spec: Some(ServiceSpec {
                labels: [(OBJECT.to_owned(), record.serialize())].into(),
                ..ServiceSpec::default()
            }),
            ..Service::default()
        };
        let now = service(&deployment("web:1", false));
        let held = |mut record: ObjectRecord, now: &Service| {
            let mut warnings = Vec::new();
            defer_template_change(&mut record, Some(now), &mut warnings);
            assert!(warnings.is_empty(), "{warnings:?}");
            record
        };
        let paused = held(deployment("web:1", true), &now);
        assert!(paused.waiting.is_null());
        let changed = held(deployment("web:2", true), &service(&paused));
        assert_eq!(images(&changed), ["web:1", "web:2"]);
        let again = held(deployment("web:3", true), &service(&changed));
        assert_eq!(images(&again), ["web:1", "web:3"]);
        let resumed = held(deployment("web:3", false), &service(&again));
        assert_eq!(images(&resumed), ["web:3", "web:3"]);
        assert!(resumed.waiting.is_null());
    }
}
