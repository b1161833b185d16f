//! Text timeline of the clients' calls: a row per client, time from left to right.

use std::time::{Duration, Instant};

use super::load::{CallKind, CallSample};

/// Column without a call.
const IDLE: char = ' ';
/// Column with a pending call and no response.
const WAITING: char = '·';
/// Column with at least one response.
const SERVED: char = '█';
/// Column in which at least one call failed.
const FAILED: char = 'x';

/// Time range of a timeline.
#[derive(Debug, Clone, Copy)]
pub struct TimeWindow {
    /// Start of the range, at the left edge.
    pub from: Instant,
    /// End of the range, at the right edge.
    pub to: Instant,
    /// Width in characters.
    pub columns: usize,
}

impl TimeWindow {
    /// Chooses a range around the leader's failure: twice the longest wait after it, and a third of
    /// that before it.
    pub fn for_failure(ended_at: Instant, longest: Duration, columns: usize) -> Self {
        let after = (longest * 2).max(Duration::from_millis(100));
        let before = after / 3;
        Self {
            from: ended_at.checked_sub(before).unwrap_or(ended_at),
            to: ended_at + after,
            columns: columns.max(10),
        }
    }

    /// Returns the column of a point in time.
    pub fn column_at(&self, at: Instant) -> usize {
        let whole = self.to.duration_since(self.from).as_secs_f64();
        let part = at.saturating_duration_since(self.from).as_secs_f64();
        let column = (part / whole * self.columns as f64) as usize;
        column.min(self.columns - 1)
    }

    /// Draws the row of one client.
    pub fn draw_row(&self, samples: &[CallSample], client: usize) -> String {
        let mut cells = vec![IDLE; self.columns];
        let mine = samples
            .iter()
            .filter(|s| s.client == client && s.ended >= self.from && s.started <= self.to);
        for sample in mine {
            let (first, last) = (self.column_at(sample.started), self.column_at(sample.ended));
            for cell in cells.iter_mut().take(last).skip(first) {
                if *cell == IDLE {
                    *cell = WAITING;
                }
            }
            if sample.ended <= self.to
                && let Some(cell) = cells.get_mut(last)
            {
                *cell = match (&sample.result, *cell) {
                    (Err(_), _) | (_, FAILED) => FAILED,
                    (Ok(_), _) => SERVED,
                };
            }
        }
        cells.into_iter().collect()
    }
}

/// Returns the row label of a kind of call.
pub fn call_label(call: CallKind) -> &'static str {
    match call {
        CallKind::Write => "writes",
        CallKind::Read => "reads",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_shows_as_a_gap_between_responses() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let call = |from, to, result| CallSample {
            client: 0,
            call: CallKind::Write,
            started: at(from),
            ended: at(to),
            result,
        };
        let samples = [
            call(0, 5, Ok("a".into())),
            call(10, 15, Ok("b".into())),
            call(20, 75, Ok("c".into())),
            call(80, 85, Err("no".into())),
        ];
        let window = TimeWindow {
            from: start,
            to: at(100),
            columns: 10,
        };
        assert_eq!(window.draw_row(&samples, 0), "██·····█x ");
        assert_eq!(window.draw_row(&samples, 1), "          ");
    }
}
