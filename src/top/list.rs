//! List of hosts, services or tasks: its order, its filter, and the selected row.

use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::Line;
use ratatui::widgets::{StatefulWidget, TableState};
use skep_proto::v1::LoadRequest;
use unicode_width::UnicodeWidthStr;

use super::columns::{self, Column, Field, Row, sort_key};
use super::gauges::include_usage_history;
use super::render::{DIM, SELECTED, draw_lines};
use super::swarm::{SwarmSnapshot, Task};
use crate::ui::plain::escape_single_line;

/// Kind of objects that a list shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ListKind {
    Services,
    Hosts,
    Tasks,
    TasksOfService(String),
    TasksOnHost(String),
}

#[derive(Debug)]
pub(super) struct List {
    pub kind: ListKind,
    sort: Field,
    is_reversed: bool,
    pub filter: String,
    /// Id of the selected row; `None` selects the first row, whichever object that is.
    selected_id: Option<String>,
    /// Indexes of the selected row and of the first visible one.
    selected: usize,
    first_visible: usize,
    rows: Vec<Row>,
    name_width: usize,
    /// Whether the rows are outdated and have to be rebuilt.
    is_stale: bool,
}

impl List {
    pub fn new(kind: ListKind) -> Self {
        Self {
            kind,
            sort: Field::Name,
            is_reversed: false,
            filter: String::new(),
            selected_id: None,
            selected: 0,
            first_visible: 0,
            rows: Vec::new(),
            name_width: 0,
            is_stale: true,
        }
    }

    fn columns(&self) -> &'static [Column] {
        match self.kind {
            ListKind::Services => columns::SERVICES,
            ListKind::Hosts => columns::HOSTS,
            _ => columns::TASKS,
        }
    }

    /// Marks the rows as outdated, because objects or their load have changed.
    pub fn invalidate(&mut self) {
        self.is_stale = true;
    }

    /// Returns the request for the load of the listed tasks; `None` for services and hosts.
    pub fn usage_request(&self) -> Option<LoadRequest> {
        let request = include_usage_history(LoadRequest::default());
        match &self.kind {
            ListKind::Services | ListKind::Hosts => None,
            // Requests no past load, because there may be many thousand tasks.
            ListKind::Tasks => Some(LoadRequest::default()),
            ListKind::TasksOfService(id) => Some(LoadRequest {
                services: vec![id.clone()],
                ..request
            }),
            ListKind::TasksOnHost(id) => Some(LoadRequest {
                nodes: vec![id.clone()],
                ..request
            }),
        }
    }

    fn collect_rows(&self, swarm: &SwarmSnapshot) -> Vec<Row> {
        let task = |t: &std::sync::Arc<Task>| Row::Task(t.clone());
        match &self.kind {
            ListKind::Services => {
                let services = swarm.services.values();
                services.map(|s| Row::Service(s.clone())).collect()
            }
            ListKind::Hosts => swarm.hosts.values().map(|h| Row::Host(h.clone())).collect(),
            ListKind::Tasks => swarm.all_tasks().map(task).collect(),
            ListKind::TasksOfService(id) => {
                let tasks = swarm.tasks.get(id).into_iter().flatten();
                tasks.map(task).collect()
            }
            ListKind::TasksOnHost(id) => {
                let on_host = swarm.all_tasks().filter(|t| t.node == *id);
                on_host.map(task).collect()
            }
        }
    }

    /// Returns the field that rows are sorted by, and whether they descend.
    fn sort_order(&self) -> (Field, bool) {
        (self.sort, self.is_reversed != self.sort.is_numeric())
    }

    /// Rebuilds the rows if they are outdated.
    fn rebuild(&mut self, swarm: &SwarmSnapshot) {
        if !std::mem::take(&mut self.is_stale) {
            return;
        }
        let mut rows = self.collect_rows(swarm);
        if !self.filter.is_empty() {
            let needle = self.filter.to_lowercase();
            rows.retain(|row| row_matches_filter(swarm, row, &needle));
        }
        let (sort, is_descending) = self.sort_order();
        let key = |row: &Row, field| sort_key(swarm, row, field);
        let with_keys = |row| (key(&row, sort), key(&row, Field::Name), row);
        let mut keyed: Vec<_> = rows.into_iter().map(with_keys).collect();
        keyed.sort_by(|a, b| {
            let (first, second) = if is_descending { (b, a) } else { (a, b) };
            // Objects with equal values are sorted by name.
            let order = (&first.0, &a.1).partial_cmp(&(&second.0, &b.1));
            order.unwrap_or(std::cmp::Ordering::Equal)
        });
        self.rows = keyed.into_iter().map(|(_, _, row)| row).collect();
        let names = self.rows.iter().map(|row| row.name(swarm));
        self.name_width = names
            .map(|name| escape_single_line(&name).width())
            .max()
            .unwrap_or(0);
        if let Some(id) = &self.selected_id {
            let found = self.rows.iter().position(|row| row.id() == id);
            self.selected = found.unwrap_or(self.selected);
        }
        self.selected = self.selected.min(self.rows.len().saturating_sub(1));
    }

    pub fn selected_row(&self) -> Option<&Row> {
        self.rows.get(self.selected)
    }

    pub fn row_count(&self) -> usize {
        self.rows.len()
    }

    /// Moves the selection by some rows.
    pub fn move_selection(&mut self, rows: isize) {
        let last = self.rows.len().saturating_sub(1);
        self.selected = self.selected.saturating_add_signed(rows).min(last);
        self.selected_id = match self.selected {
            0 => None,
            selected => self.rows.get(selected).map(|row| row.id().to_owned()),
        };
    }

    pub fn sort_by(&mut self, field: Field) {
        if self.sort == field {
            self.is_reversed = !self.is_reversed;
        } else if self.columns().iter().any(|c| c.field == field) {
            (self.sort, self.is_reversed) = (field, false);
        }
        self.is_stale = true;
    }

    pub fn reverse_order(&mut self) {
        self.is_reversed = !self.is_reversed;
        self.is_stale = true;
    }

    /// Sorts by the next column to the right, or to the left.
    pub fn sort_by_next_column(&mut self, is_right: bool) {
        let fields = self.columns().iter().map(|c| c.field);
        let fields: Vec<Field> = fields.filter(|f| *f != Field::Curve).collect();
        let index = fields.iter().position(|f| *f == self.sort).unwrap_or(0);
        let next = index + if is_right { 1 } else { fields.len() - 1 };
        if let Some(field) = fields.get(next % fields.len().max(1)) {
            (self.sort, self.is_reversed) = (*field, false);
        }
        self.is_stale = true;
    }

    /// Draws titles and rows.
    pub fn draw(&mut self, swarm: &SwarmSnapshot, now_ns: i64, area: Rect, buffer: &mut Buffer) {
        self.rebuild(swarm);
        let height = usize::from(area.height).saturating_sub(1).max(1);
        // Scrolls so that the selected row is visible, and no space is left below the last one. The
        // table gets only the visible rows, because there may be many thousand.
        let last = self.rows.len().saturating_sub(height).min(self.selected);
        let first = (self.selected + 1).saturating_sub(height);
        self.first_visible = self.first_visible.max(first).min(last);
        let rows = self.rows.iter().skip(self.first_visible).take(height);
        let columns = columns::fit_columns(self.columns(), area.width.into(), self.name_width);
        let mut state = TableState::new().with_selected(self.selected - self.first_visible);
        columns::build_table(&columns, self.sort_order(), rows, swarm, now_ns)
            .row_highlight_style(SELECTED)
            .render(area, buffer, &mut state);
        if self.rows.is_empty()
            && let Some(below_titles) = area.rows().nth(1)
        {
            let text = match (self.filter.as_str(), &self.kind) {
                ("", ListKind::Services) => "No services. Create one with skep service create.",
                ("", _) => "None.",
                _ => "Nothing matches the filter.",
            };
            draw_lines([Line::styled(text, DIM)], below_titles, buffer);
        }
    }
}

/// Whether an object's name, state or host contains a text in lower case.
fn row_matches_filter(swarm: &SwarmSnapshot, row: &Row, needle: &str) -> bool {
    let has = |text: &str| text.to_lowercase().contains(needle);
    has(&row.name(swarm))
        || match row {
            Row::Service(service) => has(&service.image),
            Row::Host(host) => {
                use skep_proto::names::NamedEnum;
                has(host.role) || has(host.state.word()) || has(host.availability.word())
            }
            Row::Task(task) => {
                has(swarm.host_name(&task.node)) || has(&columns::task_state_cell(swarm, task).1)
            }
        }
}
