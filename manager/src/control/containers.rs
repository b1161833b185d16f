//! Containers of tasks, by the references of requests: a task or a service, with the name of one of
//! its further containers after a slash (`web/proxy`).

use skep_core::resolve;
use skep_core::state::World;
use skep_proto::companions;
use skep_proto::v1::{Service, Task, TaskSpec, Template};
use skep_proto::{Code, Error, Result};

/// Resolves a reference to the id of a service or a task, and the container's name.
pub(super) fn resolve_container_reference(world: &World, reference: &str) -> Result<String> {
    let (reference, container) = companions::split_container_reference(reference);
    let id = resolve::service_or_task(world, reference)?;
    if let Some(task) = world.task(&id) {
        check_task_container(world, task, container)?;
    } else if let Some(service) = world.service(&id) {
        // Tasks of an earlier template may have had the container.
        require_container(service.templates.iter(), container, service.name())?;
    }
    Ok(companions::format_container_reference(&id, container))
}

/// Checks that the task has a container of this name; an empty one is the main container's.
pub(super) fn check_task_container(world: &World, task: &Task, container: &str) -> Result<()> {
    let service: Option<&Service> = world.service(&task.service_id).map(AsRef::as_ref);
    let template = service.and_then(|service| service.template(task.template_version));
    require_container(template.into_iter(), container, &task.short_name())
}

fn require_container<'a>(
    templates: impl Iterator<Item = &'a Template>,
    wanted: &str,
    owner: &str,
) -> Result<()> {
    if wanted.is_empty() {
        return Ok(());
    }
    let specs = templates.filter_map(|template| template.task.as_ref());
    let companions = specs.flat_map(|spec: &TaskSpec| &spec.companions);
    let mut names: Vec<&str> = companions.map(|c| c.name.as_str()).collect();
    if names.contains(&wanted) {
        return Ok(());
    }
    names.sort_unstable();
    names.dedup();
    let message = format!("{owner} has no sidecar or init container named {wanted}");
    let hint = match names.join(", ").as_str() {
        "" => "omit the container name: there is only a main container".to_owned(),
        names => format!("choose one of {names}, or omit the name for the main container"),
    };
    Err(Error::new(Code::NotFound, message).hint(hint))
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::Companion;

    use super::*;

    #[test]
    fn unknown_container_error_lists_existing_ones() {
        let template = Template {
            task: Some(TaskSpec {
                companions: ["proxy", "log"]
                    .map(|name| Companion {
                        name: name.to_owned(),
                        ..Companion::default()
                    })
                    .into(),
                ..TaskSpec::default()
            }),
            ..Template::default()
        };
        let check = |name: &str| require_container([&template].into_iter(), name, "web.1");
        assert_eq!((check(""), check("log")), (Ok(()), Ok(())));
        let error = check("web").unwrap_err();
        assert!(error.hint.contains("log, proxy"), "{error}");
        assert!(require_container(std::iter::empty(), "x", "web").is_err());
    }
}
