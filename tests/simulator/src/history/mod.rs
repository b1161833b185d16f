//! The history of the registers, and the model that it must be linearizable for.

mod linearizable;

use std::collections::BTreeMap;
use std::fmt::Write;

use self::linearizable::{Call, check};
use crate::story;
use crate::system::{Millis, now};

#[derive(Debug, Clone)]
pub enum Operation {
    /// Found this value, or no register.
    Read(Option<String>),
    Write(Request, Outcome),
}

#[derive(Debug, Clone)]
pub enum Request {
    Create(String),
    Remove,
    /// Replaces the first value by the second.
    Swap(String, String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Done,
    Exists,
    NotFound,
    /// The register has another value than expected.
    Changed,
    Unknown,
}

#[derive(Debug, Default)]
pub struct History {
    calls: BTreeMap<String, Vec<Call<Operation>>>,
    /// Writes that are under way, by the tick at which they began, with their registers.
    open: BTreeMap<u64, (String, Request)>,
    /// Time of each event, which several may share.
    ticks: Vec<Millis>,
}

impl History {
    /// Returns the position of an event among all others.
    pub fn tick(&mut self) -> u64 {
        self.ticks.push(now());
        self.ticks.len() as u64 - 1
    }

    /// Records the start of a write, whose outcome is unknown if the run ends before [`Self::end_write`].
    pub fn begin_write(&mut self, register: &str, request: Request) -> u64 {
        let began = self.tick();
        self.open.insert(began, (register.to_owned(), request));
        began
    }

    pub fn end_write(&mut self, began: u64) {
        self.open.remove(&began);
    }

    /// Records a call that has just ended.
    pub fn record(&mut self, register: &str, began: u64, operation: Operation) {
        let is_unknown = matches!(operation, Operation::Write(_, Outcome::Unknown));
        let call = Call {
            began,
            ended: (!is_unknown).then(|| self.tick()),
            operation,
        };
        story::count("calls checked");
        self.calls
            .entry(register.to_owned())
            .or_default()
            .push(call);
    }

    pub fn check(&mut self) {
        for (began, (register, request)) in std::mem::take(&mut self.open) {
            self.record(
                &register,
                began,
                Operation::Write(request, Outcome::Unknown),
            );
        }
        for (register, calls) in &self.calls {
            let Err(stuck) = check(None, calls, apply_operation) else {
                continue;
            };
            let mut what =
                format!("no ordering of the calls on {register} explains the marked call:");
            let time = |tick: u64| format!("{:.3}", self.ticks[tick as usize] as f64 / 1e3);
            for (index, call) in calls.iter().enumerate().take(stuck + 3) {
                let mark = if index == stuck { '>' } else { ' ' };
                let (began, ended) = (time(call.began), call.ended.map(time));
                let ended = ended.unwrap_or_default();
                let _ = write!(what, "\n  {mark} {began}..{ended} {:?}", call.operation);
            }
            story::fail("the history is linearizable", what);
        }
    }
}

fn apply_operation(value: &Option<String>, operation: &Operation) -> Option<Option<String>> {
    let (request, answered) = match operation {
        Operation::Read(found) => return (found == value).then(|| value.clone()),
        Operation::Write(request, answered) => (request, *answered),
    };
    let (outcome, after) = match (request, value) {
        (Request::Create(new), None) => (Outcome::Done, Some(new)),
        (Request::Create(_), Some(old)) => (Outcome::Exists, Some(old)),
        (_, None) => (Outcome::NotFound, None),
        (Request::Remove, Some(_)) => (Outcome::Done, None),
        (Request::Swap(expected, new), Some(old)) if expected == old => (Outcome::Done, Some(new)),
        (Request::Swap(..), Some(old)) => (Outcome::Changed, Some(old)),
    };
    (answered == outcome || answered == Outcome::Unknown).then(|| after.cloned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_linearizable(calls: &[(u64, Option<u64>, Operation)]) -> bool {
        let calls = calls.iter().cloned().map(|(began, ended, operation)| Call {
            began,
            ended,
            operation,
        });
        check(None, &calls.collect::<Vec<_>>(), apply_operation).is_ok()
    }

    fn create(outcome: Outcome) -> Operation {
        Operation::Write(Request::Create("a".to_owned()), outcome)
    }

    fn read(value: Option<&str>) -> Operation {
        Operation::Read(value.map(str::to_owned))
    }

    #[test]
    fn read_may_miss_only_an_in_flight_write() {
        let write = (1, Some(4), create(Outcome::Done));
        assert!(is_linearizable(&[write.clone(), (3, Some(6), read(None))]));
        assert!(!is_linearizable(&[write, (5, Some(6), read(None))]));
    }

    #[test]
    fn rejection_from_stale_state_is_detected() {
        let remove = Operation::Write(Request::Remove, Outcome::NotFound);
        let calls = [(1, Some(2), create(Outcome::Done)), (3, Some(4), remove)];
        assert!(!is_linearizable(&calls));
    }

    #[test]
    fn a_write_with_an_unknown_outcome_takes_effect_at_most_once() {
        let mut calls = vec![
            (1, None, create(Outcome::Unknown)),
            (2, Some(3), read(None)),
        ];
        assert!(is_linearizable(&calls));
        calls.push((4, Some(5), read(Some("a"))));
        calls.push((6, Some(7), Operation::Write(Request::Remove, Outcome::Done)));
        assert!(is_linearizable(&calls));
        calls.push((8, Some(9), read(Some("a"))));
        assert!(!is_linearizable(&calls));
    }
}
