//! Companions: the further containers of a task. `TASK/NAME` refers to one of them, wherever a task
//! or a service is named.

pub use crate::compat::companions::*;
use crate::v1::{
    Companion, CompanionKind, CompanionStatus, ContainerSpec, ResourceRequirements, Resources,
    ServiceSpec, TaskSpec, TaskStatus,
};

/// Returns the reference to a container of a task or a service; an empty name is the main one.
pub fn format_container_reference(task: &str, container: &str) -> String {
    match container {
        "" => task.to_owned(),
        container => format!("{task}/{container}"),
    }
}

/// Splits a reference into that of the task or service, and the companion's name, which is empty
/// for the main container.
pub fn split_container_reference(reference: &str) -> (&str, &str) {
    reference.split_once('/').unwrap_or((reference, ""))
}

impl TaskSpec {
    /// Returns all containers, the main one first.
    pub fn containers(&self) -> impl Iterator<Item = &ContainerSpec> {
        let others = self.companions.iter();
        let others = others.filter_map(|companion| companion.container.as_ref());
        self.container.iter().chain(others)
    }

    /// Returns all containers, the main one first.
    pub fn containers_mut(&mut self) -> impl Iterator<Item = &mut ContainerSpec> {
        let others = self.companions.iter_mut();
        let others = others.filter_map(|companion| companion.container.as_mut());
        self.container.iter_mut().chain(others)
    }

    /// Returns the companion with this name.
    pub fn companion(&self, name: &str) -> Option<&Companion> {
        self.companions.iter().find(|c| c.name == name)
    }

    /// Returns the container with this name; an empty one is the main container's.
    pub fn container_named(&self, name: &str) -> Option<&ContainerSpec> {
        match name {
            "" => self.container.as_ref(),
            name => self.companion(name)?.container.as_ref(),
        }
    }

    /// Returns the container with this name; an empty one is the main container's.
    pub fn container_named_mut(&mut self, name: &str) -> Option<&mut ContainerSpec> {
        match name {
            "" => self.container.as_mut(),
            name => {
                let companion = self.companions.iter_mut().find(|c| c.name == name)?;
                companion.container.as_mut()
            }
        }
    }

    /// Returns how long the containers may take to stop, as far as the spec says: sidecars are
    /// stopped together, after the main container.
    pub fn stop_grace_ns(&self) -> i64 {
        let of = |container: Option<&ContainerSpec>| {
            let grace = container.and_then(|c| c.stop_grace_period_ns);
            grace.unwrap_or(0).max(0)
        };
        let others = self.companions.iter().map(|c| of(c.container.as_ref()));
        of(self.container.as_ref()).saturating_add(others.max().unwrap_or(0))
    }

    /// Returns the resources that a node must have free for all containers of a task. Init
    /// containers are not added to the others, because they run before these.
    pub fn total_reservations(&self) -> Resources {
        let of = |resources: Option<&ResourceRequirements>| {
            let reserved = resources.and_then(|r| r.reservations);
            reserved.unwrap_or_default()
        };
        let mut total = of(self.resources.as_ref());
        let of_kind = |kind| self.companions.iter().filter(move |c| c.kind() == kind);
        for sidecar in of_kind(CompanionKind::Sidecar) {
            let own = of(sidecar.resources.as_ref());
            total.nano_cpus = total.nano_cpus.saturating_add(own.nano_cpus);
            total.memory_bytes = total.memory_bytes.saturating_add(own.memory_bytes);
        }
        for init in of_kind(CompanionKind::Init) {
            let own = of(init.resources.as_ref());
            total.nano_cpus = total.nano_cpus.max(own.nano_cpus);
            total.memory_bytes = total.memory_bytes.max(own.memory_bytes);
        }
        total
    }
}

impl ServiceSpec {
    /// Returns all containers of the service's tasks, the main one first.
    pub fn containers(&self) -> impl Iterator<Item = &ContainerSpec> {
        self.task.iter().flat_map(TaskSpec::containers)
    }
}

impl TaskStatus {
    /// Returns the status of the companion with this name.
    pub fn companion(&self, name: &str) -> Option<&CompanionStatus> {
        self.companions.iter().find(|c| c.name == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_names_the_task_and_its_container() {
        assert_eq!(format_container_reference("web.1", ""), "web.1");
        assert_eq!(
            split_container_reference(&format_container_reference("web.1", "proxy")),
            ("web.1", "proxy")
        );
        assert_eq!(split_container_reference("web"), ("web", ""));
    }

    #[test]
    fn init_container_resources_are_not_added_to_the_rest() {
        let resources = |nano_cpus, memory_bytes| {
            Some(ResourceRequirements {
                reservations: Some(Resources {
                    nano_cpus,
                    memory_bytes,
                }),
                ..ResourceRequirements::default()
            })
        };
        let companion = |kind: CompanionKind, resources| Companion {
            kind: kind.into(),
            resources,
            ..Companion::default()
        };
        let task = TaskSpec {
            resources: resources(10, 100),
            companions: vec![
                companion(CompanionKind::Sidecar, resources(5, 20)),
                companion(CompanionKind::Init, resources(12, 500)),
                companion(CompanionKind::Sidecar, None),
            ],
            ..TaskSpec::default()
        };
        let total = task.total_reservations();
        assert_eq!((total.nano_cpus, total.memory_bytes), (15, 500));
    }
}
