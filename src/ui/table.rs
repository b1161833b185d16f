//! Plain text tables in the layout of Docker's client.

use std::borrow::Cow;

use super::plain::escape_single_line;
pub use crate::compat::ui_table::*;

/// Minimum width of a column, including the gap.
const COLUMN_MIN: usize = 10;
/// Spaces between columns.
const GAP: usize = 3;

/// Aligns rows in columns as wide as their widest cell; a row's last cell is not padded. Rows may
/// have different lengths.
pub fn align_columns(rows: &[Vec<String>]) -> String {
    align_columns_with(rows, COLUMN_MIN, GAP)
}

/// Aligns rows in columns with a custom minimum width and gap.
pub fn align_columns_with(rows: &[Vec<String>], column_min: usize, gap: usize) -> String {
    let rows: Vec<Vec<Cow<'_, str>>> = rows
        .iter()
        .map(|row| row.iter().map(|cell| escape_single_line(cell)).collect())
        .collect();
    let count = rows.iter().map(Vec::len).max().unwrap_or(0);
    let mut widths = vec![column_min; count];
    // The last cell of a row does not widen its column, because nothing follows it.
    for (_, padded) in rows.iter().filter_map(|row| row.split_last()) {
        for (cell, width) in padded.iter().zip(&mut widths) {
            *width = (*width).max(display_width(cell) + gap);
        }
    }
    let mut text = String::new();
    for row in &rows {
        if let Some((last, padded)) = row.split_last() {
            for (cell, width) in padded.iter().zip(&widths) {
                text.push_str(cell);
                text.push_str(&" ".repeat(width - display_width(cell)));
            }
            text.push_str(last);
        }
        text.push('\n');
    }
    text
}

/// Returns the width of `text` on a terminal, counting each character as one column.
pub fn display_width(text: &str) -> usize {
    text.chars().count()
}

/// Truncates to at most `max` characters, the last one an ellipsis.
pub fn truncate_with_ellipsis(text: &str, max: usize) -> String {
    if display_width(text) <= max {
        return text.to_owned();
    }
    let mut cut: String = text.chars().take(max.saturating_sub(1)).collect();
    cut.push('…');
    cut
}

/// Natural sort order: runs of digits compare as numbers, `web2` before `web10`.
pub fn natural_cmp(a: &str, b: &str) -> std::cmp::Ordering {
    let (left, right) = (split_digit_runs(a), split_digit_runs(b));
    let is_number = |run: &str| run.starts_with(|c: char| c.is_ascii_digit());
    let mut orders = left.iter().zip(&right).map(|(&x, &y)| {
        if !is_number(x) || !is_number(y) {
            return x.cmp(y);
        }
        let (x, y) = (x.trim_start_matches('0'), y.trim_start_matches('0'));
        x.len().cmp(&y.len()).then_with(|| x.cmp(y))
    });
    let difference = orders.find(|order| order.is_ne());
    difference.unwrap_or_else(|| left.len().cmp(&right.len()).then_with(|| a.cmp(b)))
}

fn split_digit_runs(text: &str) -> Vec<&str> {
    let bytes = text.as_bytes();
    let runs = bytes.chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
    // Runs are split next to ASCII digits, so never within a UTF-8 character.
    runs.filter_map(|run| str::from_utf8(run).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(cells: &[&str]) -> Vec<String> {
        cells.iter().map(|c| (*c).to_owned()).collect()
    }

    #[test]
    fn columns_fit_widest_cell_with_a_minimum_of_ten() {
        let rows = [
            row(&["ID", "NAME", "PORTS"]),
            row(&["abcdefghijkl", "web", ""]),
        ];
        assert_eq!(
            align_columns(&rows),
            "ID             NAME      PORTS\nabcdefghijkl   web       \n"
        );
    }

    #[test]
    fn numbers_sort_by_value() {
        let mut names = ["web10", "web2", "api", "web", "web02"];
        names.sort_by(|a, b| natural_cmp(a, b));
        assert_eq!(names, ["api", "web", "web02", "web2", "web10"]);
    }

    #[test]
    fn truncation_counts_characters() {
        assert_eq!(truncate_with_ellipsis("größer", 4), "grö…");
        assert_eq!(truncate_with_ellipsis("ok", 4), "ok");
    }
}
