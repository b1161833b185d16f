//! Sentences of an explanation, and how those that many tasks share are merged.

use std::collections::BTreeMap;

use skep_proto::v1::Task;

use crate::text::join_names;

/// Maximum names in one note; further ones are only counted.
pub(super) const NAMED_MAX: usize = 3;

/// Sentence of an explanation, with its task if other tasks may share the sentence.
pub(super) struct Note {
    about: Option<String>,
    pub text: String,
}

pub(super) fn plain_note(text: String) -> Note {
    Note { about: None, text }
}

pub(super) fn task_note(task: &Task, text: String) -> Note {
    Note {
        about: Some(task.short_name()),
        text,
    }
}

/// Merges notes with the same text into one that names the tasks.
pub(super) fn merge_notes(notes: Vec<Note>) -> Vec<String> {
    let mut order: Vec<String> = Vec::new();
    let mut who: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for note in notes {
        if !who.contains_key(&note.text) {
            order.push(note.text.clone());
        }
        who.entry(note.text).or_default().extend(note.about);
    }
    let fold = |text: String| {
        let names = who.remove(&text).unwrap_or_default();
        if names.is_empty() {
            return text;
        }
        format!("{}: {text}", join_names(&names, NAMED_MAX))
    };
    order.into_iter().map(fold).collect()
}
