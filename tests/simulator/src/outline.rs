//! Short descriptions of requests and of the state, for stories.

use std::fmt::Debug;

use skep_core::explain::explain;
use skep_core::state::World;
use skep_proto::objects::Identified;
use skep_proto::v1::write_request::Verb;

use crate::story;

/// Describes a request, beginning with the name of its verb.
pub fn describe_request(world: &World, verb: &Verb) -> String {
    match verb {
        Verb::CreateService(create) => format!("CreateService {}", format_one_line(&create.spec)),
        Verb::UpdateService(update) => {
            let service = world.service(&update.service);
            let name = service.map_or("", |service| service.name());
            if update.rollback {
                return format!("Rollback {name}");
            }
            let before = service.map(|service| format_lines(&service.spec));
            let (before, after) = (before.unwrap_or_default(), format_lines(&update.spec));
            let only = |these: &[String], others: &[String]| {
                let only = these.iter().filter(|line| !others.contains(line));
                only.map(String::as_str).collect::<Vec<_>>().join(" ")
            };
            let (added, removed) = (only(&after, &before), only(&before, &after));
            format!("UpdateService {name} +[{added}] -[{removed}]")
        }
        Verb::UpdateNode(update) => format!(
            "UpdateNode {} {}",
            update.node,
            format_one_line(&update.spec)
        ),
        Verb::UpdateCluster(_) => "UpdateCluster".to_owned(),
        verb => {
            let text = format_one_line(verb);
            let fields = text.split_once('(').map(|(_, fields)| fields);
            let fields = fields.and_then(|fields| fields.strip_suffix(')'));
            fields.unwrap_or(&text).to_owned()
        }
    }
}

/// Adds the state to the story.
pub fn log_state(world: &World) {
    let tell = |what: String| story::record_line(story::STATE, what);
    let changes = world.tasks().map(|task| task.meta().updated_at_ns);
    let now = changes.max().unwrap_or_default();
    for node in world.nodes() {
        let (status, manager) = (format_one_line(&node.status), node.manager.is_some());
        tell(format!("node {} {status} manager: {manager}", node.id()));
    }
    for volume in world.volumes() {
        let (copies, moving) = (
            format_one_line(&volume.copies),
            format_one_line(&volume.r#move),
        );
        tell(format!(
            "volume {} {:?} {copies} {moving}",
            volume.name,
            volume.kind()
        ));
    }
    for service in world.services() {
        tell(format!("service {}", format_one_line(&service.spec)));
        let said = explain(world, service.id(), now).unwrap_or_default();
        tell(format!("  {} {:?}", said.headline, said.notes));
        let tasks = world.tasks_of_service(service.id());
        for task in tasks.filter(|task| !task.is_terminal()) {
            let (name, node, template) = (task.name(), &task.node_id, task.template_version);
            let (state, desired) = (task.state(), task.desired());
            tell(format!(
                "  {name} on {node:?} is {state:?}, desired {desired:?}, template {template}"
            ));
        }
    }
}

/// Formats a message on one line.
fn format_one_line(message: &impl Debug) -> String {
    let text = format_lines(message).join(" ").replace("Some( ", "(");
    let text = text.replace("( ", "(").replace("[ ", "[");
    text.replace(", )", ")")
        .replace(", }", " }")
        .replace(", ]", "]")
}

/// Formats a message without the fields that are not set.
fn format_lines(message: &impl Debug) -> Vec<String> {
    let unset = [": None,", ": [],", ": {},", ": \"\",", ": 0,", ": false,"];
    let text = format!("{message:#?}");
    let lines = text.lines().map(|line| line.trim().to_owned());
    let set = lines.filter(|line| !unset.iter().any(|end| line.ends_with(end)));
    set.collect()
}
