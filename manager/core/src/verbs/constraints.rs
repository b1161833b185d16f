//! Validates a service's placement constraints before they are stored, for all write operations.

use skep_proto::Result;

use crate::planner::fit::constraint::{Constraint, KEYS};

/// Fails on a constraint that the scheduler could not parse.
pub(super) fn check(field: &str, constraints: &[String]) -> Result<()> {
    for (i, constraint) in constraints.iter().enumerate() {
        Constraint::parse(constraint).map_err(|error| {
            error
                .at(format!("{field}[{i}]"))
                .hint(format!("use KEY==VALUE or KEY!=VALUE; keys are {KEYS}"))
        })?;
    }
    Ok(())
}
