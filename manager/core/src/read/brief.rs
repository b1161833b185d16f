//! Services as tables show them. Their environments, labels, earlier specs and histories are most of
//! their size, and a list of all services has to fit into one answer.

use skep_proto::names::STACK_LABEL;
use skep_proto::v1::{ContainerSpec, Placement, ScheduleStatus, Service, ServiceSpec, TaskSpec};

/// Returns the parts of a service that a row of a table shows.
pub(super) fn to_service_summary(service: &Service) -> Service {
    let next_run = |status: &ScheduleStatus| ScheduleStatus {
        next_at_ns: status.next_at_ns,
        ..ScheduleStatus::default()
    };
    Service {
        meta: service.meta.clone(),
        spec: service.spec.as_ref().map(to_spec_summary),
        template_version: service.template_version,
        job_status: service.job_status,
        schedule_status: service.schedule_status.as_ref().map(next_run),
        ports: service.ports.clone(),
        sleep: service.sleep.clone(),
        ..Service::default()
    }
}

fn to_spec_summary(spec: &ServiceSpec) -> ServiceSpec {
    let stack = spec.labels.get_key_value(STACK_LABEL);
    ServiceSpec {
        name: spec.name.clone(),
        labels: stack
            .map(|(key, name)| (key.clone(), name.clone()))
            .into_iter()
            .collect(),
        task: spec.task.as_ref().map(to_task_spec_summary),
        mode: spec.mode,
        endpoint: spec.endpoint.clone(),
        schedule: spec.schedule.clone(),
        scaling: spec.scaling.clone(),
        stopped: spec.stopped,
        ..ServiceSpec::default()
    }
}

fn to_task_spec_summary(task: &TaskSpec) -> TaskSpec {
    TaskSpec {
        container: task.container.as_ref().map(|container| ContainerSpec {
            image: container.image.clone(),
            ..ContainerSpec::default()
        }),
        placement: task.placement.as_ref().map(|placement| Placement {
            max_replicas: placement.max_replicas,
            ..Placement::default()
        }),
        ..TaskSpec::default()
    }
}
