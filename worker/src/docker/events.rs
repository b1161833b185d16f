//! Converts the engine's events.

use bollard::models::EventMessage;

use super::view;
use crate::runtime::Event;

/// Converts an event; `None` if its container belongs to no task.
pub fn convert_event(event: EventMessage) -> Option<Event> {
    let actor = event.actor?;
    let mut attributes = actor.attributes?;
    let task_id = view::task_id_from_labels(&mut attributes)?;
    let died = event.action.as_deref() == Some("die");
    let exit_code = attributes.remove("exitCode").and_then(|c| c.parse().ok());
    Some(match (exit_code.filter(|_| died), actor.id) {
        (Some(exit_code), Some(container_id)) => Event::Died {
            task_id,
            container_id,
            exit_code,
        },
        _ => Event::Touched(task_id),
    })
}

#[cfg(test)]
mod tests {
    use bollard::models::EventActor;

    use super::*;
    use crate::engine::LABEL_TASK;

    fn event(action: &str, exit_code: Option<&str>) -> Option<Event> {
        let labels = [(LABEL_TASK, Some("t")), ("exitCode", exit_code)];
        let attributes = labels
            .into_iter()
            .filter_map(|(key, value)| Some((key.to_owned(), value?.to_owned())));
        convert_event(EventMessage {
            action: Some(action.to_owned()),
            actor: Some(EventActor {
                id: Some("c".to_owned()),
                attributes: Some(attributes.collect()),
            }),
            ..EventMessage::default()
        })
    }

    #[test]
    fn only_die_events_carry_an_exit_code() {
        let died = Event::Died {
            task_id: "t".to_owned(),
            container_id: "c".to_owned(),
            exit_code: 143,
        };
        assert_eq!(event("die", Some("143")), Some(died));
        for (action, code) in [("die", None), ("die", Some("?")), ("destroy", Some("0"))] {
            assert_eq!(event(action, code), Some(Event::Touched("t".to_owned())));
        }
    }
}
