//! Workloads: Deployments and similar kinds, StatefulSets, DaemonSets, jobs and their schedules.

use skep_compose::import::file::{Deploy, Restart, Schedule, Service};
use skep_proto::Result;

use super::types::{Workload, WorkloadSpec};
use super::{ConvertedWorkload, Import, rollout};

/// Default number of retries of a job in Kubernetes.
const BACKOFF_LIMIT: u64 = 6;
/// Default progress deadline of a rollout, seconds; Skep's is the same.
const PROGRESS_DEADLINE: i64 = 600;

impl Import {
    /// Converts a workload to a service per container.
    pub(super) fn convert_workload(
        &mut self,
        kind: &str,
        who: &str,
        workload: Workload,
    ) -> Result<()> {
        self.report_annotations(who, &workload.metadata);
        let (meta, mut spec) = (workload.metadata, workload.spec);
        let mut service = Service::default();
        if let Some(job) = spec.job_template.take() {
            service.skep.schedule = Some(self.convert_schedule(who, &spec));
            spec = job.spec;
        }
        let labels = meta.labels.iter();
        service.deploy = Deploy {
            labels: labels.map(|(k, v)| (k.clone(), v.into())).collect(),
            ..Deploy::default()
        };
        match kind {
            "DaemonSet" => service.deploy.mode = "global".into(),
            "Job" | "CronJob" => convert_job(&mut service, &spec),
            "Pod" if !["", "Always"].contains(&&*spec.template.spec.restart_policy) => {
                convert_bare_pod(&mut service, &spec);
            }
            _ => service.deploy.replicas = Some(spec.replicas.unwrap_or(1)),
        }
        let mut template = spec.template.clone();
        if template.metadata.namespace.is_empty() {
            template.metadata.namespace = meta.namespace.clone();
        }
        service.deploy.update_config = rollout::convert_rollout(kind, &spec);
        if let Some(deadline) = *spec.progress_deadline_seconds
            && deadline != PROGRESS_DEADLINE
        {
            service.skep.progress_deadline = skep_compose::import::units::format_seconds(deadline);
        }
        if *spec.update_strategy.kind == *"OnDelete" {
            let text = "updateStrategy OnDelete is left out: service changes are always rolled out";
            self.remarks.add(who, text);
        }
        if kind == "StatefulSet" && spec.replicas.is_some_and(|replicas| replicas > 1) {
            let text = "tasks are started together";
            self.remarks.add(who, text);
        }
        let name = match &*meta.name {
            "" => meta.generate_name.trim_end_matches('-').to_owned(),
            name => name.to_owned(),
        };
        skep_compose::import::units::check_name_length(kind, &name)?;
        let claims: Vec<&str> = spec
            .volume_claim_templates
            .iter()
            .map(|claim| &*claim.metadata.name)
            .collect();
        let services = self.convert_pod(who, kind, &name, &template, &service, &claims)?;
        self.made.push(ConvertedWorkload {
            who: who.to_owned(),
            kind: kind.to_owned(),
            name,
            labels: (*template.metadata.labels).clone(),
            services,
            headless: Vec::new(),
            has_address: false,
        });
        Ok(())
    }

    fn convert_schedule(&mut self, who: &str, spec: &WorkloadSpec) -> Schedule {
        let cron = spec.schedule.trim();
        // Older form of the time zone, as a prefix of the schedule.
        let zone = ["CRON_TZ=", "TZ="]
            .iter()
            .find_map(|prefix| cron.strip_prefix(prefix)?.split_once(' '));
        let (timezone, cron) = zone.unwrap_or((&*spec.time_zone, cron));
        if timezone.is_empty() {
            let text = "the schedule is in UTC: set x-skep.schedule.timezone for another time zone";
            self.remarks.add(who, text);
        }
        Schedule {
            cron: cron.trim().into(),
            timezone: timezone.into(),
            concurrency: match &*spec.concurrency_policy {
                "Forbid" => "forbid",
                "Replace" => "replace",
                _ => "allow",
            }
            .into(),
            history_limit: *spec.successful_jobs_history_limit,
            suspended: *spec.suspend,
            ..Schedule::default()
        }
    }
}

/// Converts a bare pod that is not always restarted to a job. With the restart policy `Never`, a
/// failed task is not replaced.
fn convert_bare_pod(service: &mut Service, spec: &WorkloadSpec) {
    service.deploy.mode = "replicated-job".into();
    let condition = match &*spec.template.spec.restart_policy {
        "Never" => "none",
        _ => "on-failure",
    };
    service.deploy.restart_policy = Some(Restart {
        condition: condition.into(),
        ..Restart::default()
    });
}

/// Converts a job's completions, parallelism and retries.
fn convert_job(service: &mut Service, spec: &WorkloadSpec) {
    let at_once = spec.parallelism.unwrap_or(1).max(1);
    let total = spec.completions.unwrap_or(at_once);
    service.deploy.mode = "replicated-job".into();
    service.deploy.replicas = Some(total);
    service.skep.max_concurrent = (at_once < total).then_some(at_once);
    service.deploy.restart_policy = Some(Restart::after_failures(
        spec.backoff_limit.unwrap_or(BACKOFF_LIMIT),
    ));
}
