//! List of hosts, services or tasks: its order, its filter, and the selected row.

use skep_proto::v1::LoadRequest;

use super::columns::{self, Column, Field, Row, key};
use super::gauges::STEP_NS;
use super::line::{Line, Tone, width};
use super::swarm::{Swarm, Task};

/// Kind of objects that a list shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Of {
    Services,
    Hosts,
    Tasks,
    TasksOfService(String),
    TasksOnHost(String),
}

#[derive(Debug)]
pub(super) struct List {
    pub of: Of,
    sort: Field,
    is_reverse: bool,
    pub filter: String,
    /// Id of the selected row; `None` selects the first row, whichever object that is.
    chosen: Option<String>,
    /// Indexes of the selected row and of the first visible one.
    at: usize,
    first: usize,
    rows: Vec<Row>,
    longest: usize,
    /// Whether the rows are outdated and have to be rebuilt.
    is_old: bool,
}

impl List {
    pub fn new(of: Of) -> Self {
        Self {
            of,
            sort: Field::Name,
            is_reverse: false,
            filter: String::new(),
            chosen: None,
            at: 0,
            first: 0,
            rows: Vec::new(),
            longest: 0,
            is_old: true,
        }
    }

    fn columns(&self) -> &'static [Column] {
        match self.of {
            Of::Services => columns::SERVICES,
            Of::Hosts => columns::HOSTS,
            Of::Tasks | Of::TasksOfService(_) | Of::TasksOnHost(_) => columns::TASKS,
        }
    }

    /// Marks the rows as outdated, because objects or their load have changed.
    pub fn refresh(&mut self) {
        self.is_old = true;
    }

    /// Returns the request for the load of the listed tasks; `None` for services and hosts.
    pub fn load(&self) -> Option<LoadRequest> {
        let past_ns = STEP_NS * super::gauges::STEPS as i64;
        let request = LoadRequest {
            past_ns,
            step_ns: STEP_NS,
            ..LoadRequest::default()
        };
        match &self.of {
            Of::Services | Of::Hosts => None,
            // Requests no past load, because there may be many thousand tasks.
            Of::Tasks => Some(LoadRequest::default()),
            Of::TasksOfService(id) => Some(LoadRequest {
                services: vec![id.clone()],
                ..request
            }),
            Of::TasksOnHost(id) => Some(LoadRequest {
                nodes: vec![id.clone()],
                ..request
            }),
        }
    }

    fn gather(&self, swarm: &Swarm) -> Vec<Row> {
        let task = |t: &std::sync::Arc<Task>| Row::Task(t.clone());
        match &self.of {
            Of::Services => {
                let services = swarm.services.values();
                services.map(|s| Row::Service(s.clone())).collect()
            }
            Of::Hosts => swarm.hosts.values().map(|h| Row::Host(h.clone())).collect(),
            Of::Tasks => swarm.all_tasks().map(task).collect(),
            Of::TasksOfService(id) => swarm
                .tasks
                .get(id)
                .into_iter()
                .flatten()
                .map(task)
                .collect(),
            Of::TasksOnHost(id) => {
                let on_host = swarm.all_tasks().filter(|t| t.node == *id);
                on_host.map(task).collect()
            }
        }
    }

    /// Rebuilds the rows if they are outdated.
    pub fn update(&mut self, swarm: &Swarm) {
        if !std::mem::take(&mut self.is_old) {
            return;
        }
        let mut rows = self.gather(swarm);
        if !self.filter.is_empty() {
            let wanted = self.filter.to_lowercase();
            rows.retain(|row| matches(swarm, row, &wanted));
        }
        let (sort, is_reverse) = (self.sort, self.is_reverse != self.sort.is_highest_first());
        let mut keyed: Vec<_> = rows
            .into_iter()
            .map(|row| (key(swarm, &row, sort), key(swarm, &row, Field::Name), row))
            .collect();
        keyed.sort_by(|a, b| {
            let order = a.0.partial_cmp(&b.0).unwrap_or(std::cmp::Ordering::Equal);
            let order = if is_reverse { order.reverse() } else { order };
            // Objects with equal values are sorted by name.
            order.then_with(|| a.1.partial_cmp(&b.1).unwrap_or(std::cmp::Ordering::Equal))
        });
        self.rows = keyed.into_iter().map(|(_, _, row)| row).collect();
        let names = self.rows.iter().map(|row| width(&row.name(swarm)));
        self.longest = names.max().unwrap_or(0);
        if let Some(id) = &self.chosen {
            let found = self.rows.iter().position(|row| row.id() == id);
            self.at = found.unwrap_or(self.at);
        }
        self.at = self.at.min(self.rows.len().saturating_sub(1));
    }

    pub fn row(&self) -> Option<&Row> {
        self.rows.get(self.at)
    }

    pub fn count(&self) -> usize {
        self.rows.len()
    }

    /// Moves the selection by some rows.
    pub fn go(&mut self, by: isize) {
        let last = self.rows.len().saturating_sub(1);
        self.at = self.at.saturating_add_signed(by).min(last);
        self.chosen = match self.at {
            0 => None,
            at => self.rows.get(at).map(|row| row.id().to_owned()),
        };
    }

    pub fn sort_by(&mut self, field: Field) {
        let has = self.columns().iter().any(|c| c.field == field);
        match self.sort == field {
            true => self.is_reverse = !self.is_reverse,
            false if has => (self.sort, self.is_reverse) = (field, false),
            false => {}
        }
        self.is_old = true;
    }

    pub fn reverse(&mut self) {
        self.is_reverse = !self.is_reverse;
        self.is_old = true;
    }

    /// Sorts by the next column to the right, or to the left.
    pub fn next_column(&mut self, is_right: bool) {
        let fields = self.columns().iter().map(|c| c.field);
        let fields: Vec<Field> = fields.filter(|f| f.has_order()).collect();
        let at = fields.iter().position(|f| *f == self.sort).unwrap_or(0);
        let next = if is_right {
            at + 1
        } else {
            at + fields.len() - 1
        };
        if let Some(field) = fields.get(next % fields.len().max(1)) {
            (self.sort, self.is_reverse) = (*field, false);
        }
        self.is_old = true;
    }

    /// Draws titles and rows.
    pub fn draw(&mut self, swarm: &Swarm, size: (usize, usize), now_ns: i64) -> Vec<Line> {
        let (width, height) = size;
        let height = height.saturating_sub(1).max(1);
        // Scrolls so that the selected row is visible, and no space is left below the last one.
        let last = self.rows.len().saturating_sub(height);
        self.first = self
            .first
            .min(self.at)
            .max((self.at + 1).saturating_sub(height));
        self.first = self.first.min(last);
        let columns = columns::fit(self.columns(), width, self.longest);
        let mut lines = vec![columns::titles(&columns, self.sort, self.is_reverse)];
        let rows = self.rows.iter().enumerate().skip(self.first).take(height);
        for (at, row) in rows {
            let line = columns::cells(&columns, swarm, row, now_ns);
            lines.push(if at == self.at {
                line.toned(Tone::Chosen, width)
            } else {
                line
            });
        }
        if self.rows.is_empty() {
            let text = match (self.filter.as_str(), &self.of) {
                ("", Of::Services) => "No services. Create one with skep service create.",
                ("", _) => "None.",
                _ => "Nothing matches the filter.",
            };
            lines.push(Line::new(Tone::Quiet, text));
        }
        lines
    }
}

/// Whether an object's name, state or host contains a text in lower case.
fn matches(swarm: &Swarm, row: &Row, wanted: &str) -> bool {
    let has = |text: &str| text.to_lowercase().contains(wanted);
    has(&row.name(swarm))
        || match row {
            Row::Service(service) => has(&service.image),
            Row::Host(host) => {
                use skep_proto::names::Words;
                has(host.role) || has(host.state.word()) || has(host.availability.word())
            }
            Row::Task(task) => {
                has(swarm.host_name(&task.node)) || has(&columns::task_state(swarm, task).1)
            }
        }
}
