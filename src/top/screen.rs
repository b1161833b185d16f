//! State of the screen, changed by keys and data; it returns lines to draw and requests.

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use skep_client::Changes;
use skep_proto::human;
use skep_proto::v1::{LoadRequest, LoadResponse};

use super::columns::{Field, Row};
use super::detail::{About, Detail, LogLine};
use super::gauges::cpus;
use super::line::{Line, Tone, width};
use super::list::{List, Of};
use super::swarm::Swarm;

/// Maximum digits of a number of replicas, and characters of a filter.
const DIGITS_MAX: usize = 9;
const FILTER_MAX: usize = 60;
const TABS: [&str; 3] = ["Services", "Hosts", "Tasks"];

/// Message to the screen.
#[derive(Debug)]
pub(super) enum News {
    Name(String),
    Changes(Changes),
    /// Load of all services and hosts.
    Load(LoadResponse),
    /// Load of the visible tasks.
    TaskLoad(LoadResponse),
    /// Log lines of a service or task.
    Log(String, Vec<LogLine>),
    /// Message about a change that succeeded.
    Done(String),
    Refused(String),
    /// Reason why the data is outdated.
    Trouble(String),
}

/// Action that the screen requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Ask {
    Quit,
    /// Suspend the process, as Ctrl-Z does.
    Suspend,
    Redraw,
    Scale {
        service: String,
        replicas: u64,
    },
}

/// Input mode, which determines the meaning of keys.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Mode {
    Look,
    Filter,
    Scale {
        service: String,
        name: String,
        digits: String,
    },
    Help,
}

/// A list or details that were opened from another list.
#[derive(Debug)]
enum NestedView {
    List(Box<List>, String),
    Detail(Box<Detail>),
}

#[derive(Debug)]
pub(super) struct Screen {
    pub swarm: Swarm,
    tabs: [List; 3],
    tab: usize,
    inside: Vec<NestedView>,
    mode: Mode,
    message: Option<(Tone, String)>,
    trouble: Option<String>,
    has_data: bool,
    /// Height of the list or log when last drawn, in rows, by which page keys scroll.
    page: usize,
    /// Service whose tasks to show once it is known: id or name.
    wanted: Option<String>,
}

impl Screen {
    /// Creates a screen that starts with all services, or with the tasks of one.
    pub fn new(service: Option<String>) -> Self {
        Self {
            swarm: Swarm::default(),
            tabs: [Of::Services, Of::Hosts, Of::Tasks].map(List::new),
            tab: 0,
            inside: Vec::new(),
            mode: Mode::Look,
            message: None,
            trouble: None,
            has_data: false,
            page: 1,
            wanted: service,
        }
    }

    fn list(&mut self) -> Option<&mut List> {
        match self.inside.last_mut() {
            Some(NestedView::List(list, _)) => Some(list),
            Some(NestedView::Detail(_)) => None,
            None => self.tabs.get_mut(self.tab),
        }
    }

    fn detail(&mut self) -> Option<&mut Detail> {
        match self.inside.last_mut() {
            Some(NestedView::Detail(detail)) => Some(detail),
            _ => None,
        }
    }

    /// Returns the id of the service or task whose log is shown.
    pub fn wanted_log(&mut self) -> Option<String> {
        self.detail().map(|detail| detail.id().to_owned())
    }

    /// Returns the request for the load of the visible tasks.
    pub fn wanted_load(&mut self) -> Option<LoadRequest> {
        match self.detail() {
            Some(detail) => detail.load(),
            None => self.list()?.load(),
        }
    }

    /// Applies a message to the screen's state.
    pub fn take(&mut self, news: News) {
        match news {
            News::Name(name) => self.swarm.name = name,
            News::Changes(changes) => {
                self.swarm.take(changes);
                (self.trouble, self.has_data) = (None, true);
                self.open_wanted();
            }
            News::Load(load) => self.swarm.gauges.take_swarm(load),
            News::TaskLoad(load) => self.swarm.gauges.take_tasks(load),
            News::Log(of, lines) => {
                if let Some(detail) = self.detail().filter(|d| d.id() == of) {
                    detail.take(lines);
                }
                return;
            }
            News::Done(text) => self.message = Some((Tone::Good, text)),
            News::Refused(text) => self.message = Some((Tone::Bad, text)),
            News::Trouble(text) => self.trouble = Some(text),
        }
        self.tabs.iter_mut().for_each(List::refresh);
        for place in &mut self.inside {
            if let NestedView::List(list, _) = place {
                list.refresh();
            }
        }
    }

    fn open_wanted(&mut self) {
        let Some(wanted) = self.wanted.take() else {
            return;
        };
        let mut services = self.swarm.services.values();
        match services.find(|s| s.id == wanted || s.name == wanted) {
            Some(service) => {
                let (of, name) = (Of::TasksOfService(service.id.clone()), service.name.clone());
                self.inside = vec![NestedView::List(Box::new(List::new(of)), name)];
            }
            None => self.message = Some((Tone::Bad, format!("Service {wanted} not found."))),
        }
    }

    /// Handles a key; returns the action that it requests, if any.
    pub fn press(&mut self, key: KeyEvent) -> Option<Ask> {
        let is_control = key.modifiers.contains(KeyModifiers::CONTROL);
        match key.code {
            KeyCode::Char('c') if is_control => return Some(Ask::Quit),
            KeyCode::Char('z') if is_control => return Some(Ask::Suspend),
            KeyCode::Char('l') if is_control => return Some(Ask::Redraw),
            _ if is_control => return None,
            _ => {}
        }
        self.message = None;
        match &mut self.mode {
            Mode::Look => self.look(key.code),
            Mode::Help => {
                self.mode = Mode::Look;
                None
            }
            Mode::Filter => {
                self.filter(key.code);
                None
            }
            Mode::Scale { digits, .. } => match key.code {
                KeyCode::Char(c) if c.is_ascii_digit() && digits.len() < DIGITS_MAX => {
                    digits.push(c);
                    None
                }
                KeyCode::Backspace => {
                    digits.pop();
                    None
                }
                KeyCode::Enter => self.scale(),
                KeyCode::Esc => {
                    self.mode = Mode::Look;
                    None
                }
                _ => None,
            },
        }
    }

    fn scale(&mut self) -> Option<Ask> {
        let Mode::Scale {
            service, digits, ..
        } = std::mem::replace(&mut self.mode, Mode::Look)
        else {
            return None;
        };
        let replicas = digits.parse().ok()?;
        Some(Ask::Scale { service, replicas })
    }

    fn filter(&mut self, code: KeyCode) {
        let Some(list) = self.list() else {
            return;
        };
        match code {
            KeyCode::Char(c) if list.filter.chars().count() < FILTER_MAX => list.filter.push(c),
            KeyCode::Backspace => {
                list.filter.pop();
            }
            KeyCode::Esc => list.filter.clear(),
            _ => {}
        }
        list.refresh();
        if matches!(code, KeyCode::Enter | KeyCode::Esc) {
            self.mode = Mode::Look;
        }
    }

    fn look(&mut self, code: KeyCode) -> Option<Ask> {
        let page = isize::try_from(self.page).unwrap_or(1);
        match code {
            KeyCode::Char('q') => return Some(Ask::Quit),
            KeyCode::Char('?' | 'h') | KeyCode::F(1) => self.mode = Mode::Help,
            KeyCode::Char('1') => self.turn(0),
            KeyCode::Char('2') => self.turn(1),
            KeyCode::Char('3') => self.turn(2),
            KeyCode::Tab => self.turn((self.tab + 1) % TABS.len()),
            KeyCode::BackTab => self.turn((self.tab + TABS.len() - 1) % TABS.len()),
            KeyCode::Up | KeyCode::Char('k') => self.go(-1),
            KeyCode::Down | KeyCode::Char('j') => self.go(1),
            KeyCode::PageUp => self.go(-page),
            KeyCode::PageDown | KeyCode::Char(' ') => self.go(page),
            KeyCode::Home | KeyCode::Char('g') => self.go(isize::MIN + 1),
            KeyCode::End | KeyCode::Char('G') => self.go(isize::MAX),
            KeyCode::Enter | KeyCode::Right => self.open(),
            KeyCode::Esc | KeyCode::Backspace | KeyCode::Left => self.back(),
            KeyCode::Char('l') => self.open_log(),
            KeyCode::Char('s') => self.ask_scale(),
            KeyCode::Char('/') if self.list().is_some() => self.mode = Mode::Filter,
            KeyCode::Char(c) => {
                if let Some(list) = self.list() {
                    match c {
                        '<' => list.next_column(false),
                        '>' => list.next_column(true),
                        'r' => list.reverse(),
                        'n' => list.sort_by(Field::Name),
                        'c' => list.sort_by(Field::Cpu),
                        'm' => list.sort_by(Field::Memory),
                        't' => list.sort_by(Field::Tasks),
                        _ => {}
                    }
                }
            }
            _ => {}
        }
        None
    }

    fn turn(&mut self, tab: usize) {
        self.tab = tab;
        self.inside.clear();
    }

    fn go(&mut self, by: isize) {
        match self.detail() {
            Some(detail) => detail.go(by),
            None => {
                if let Some(list) = self.list() {
                    list.go(by);
                }
            }
        }
    }

    fn back(&mut self) {
        match self.list() {
            Some(list) if !list.filter.is_empty() => {
                list.filter.clear();
                list.refresh();
            }
            _ => {
                self.inside.pop();
            }
        }
    }

    fn row(&mut self) -> Option<Row> {
        self.list()?.row().cloned()
    }

    fn open(&mut self) {
        let Some(row) = self.row() else {
            return;
        };
        let name = row.name(&self.swarm);
        let list = |of| NestedView::List(Box::new(List::new(of)), name.clone());
        self.inside.push(match &row {
            Row::Service(service) => list(Of::TasksOfService(service.id.clone())),
            Row::Host(host) => list(Of::TasksOnHost(host.id.clone())),
            Row::Task(task) => {
                let detail = Detail::new(About::Task(task.id.clone()), name);
                NestedView::Detail(Box::new(detail))
            }
        });
    }

    fn open_log(&mut self) {
        match self.row() {
            Some(Row::Service(service)) => {
                let about = About::Service(service.id.clone());
                let detail = Detail::new(about, service.name.clone());
                self.inside.push(NestedView::Detail(Box::new(detail)));
            }
            Some(Row::Task(_)) => self.open(),
            Some(Row::Host(_)) | None => {}
        }
    }

    /// Prompts for the number of replicas of the selected service.
    fn ask_scale(&mut self) {
        let about = self.detail().map(|detail| detail.about.clone());
        let id = match (about, self.row()) {
            (Some(About::Service(id)), _) => Some(id),
            (Some(About::Task(id)), _) => self.swarm.task(&id).map(|t| t.service.clone()),
            (None, Some(Row::Service(service))) => Some(service.id.clone()),
            (None, Some(Row::Task(task))) => Some(task.service.clone()),
            (None, Some(Row::Host(_)) | None) => None,
        };
        let Some(service) = id.and_then(|id| self.swarm.services.get(&id)) else {
            return;
        };
        if service.mode != "replicated" {
            let text = format!(
                "{} is {}: only replicated services can be scaled",
                service.name, service.mode
            );
            self.message = Some((Tone::Warning, text));
            return;
        }
        self.mode = Mode::Scale {
            service: service.id.clone(),
            name: service.name.clone(),
            digits: String::new(),
        };
    }

    /// Returns the lines of the screen, one for each of its `rows`.
    pub fn draw(&mut self, columns: usize, rows: usize, now_ns: i64) -> Vec<Line> {
        let mut lines = match rows {
            ..10 => Vec::new(),
            _ => self.summary(),
        };
        lines.push(self.path());
        // The last row is for keys and messages.
        let size = (columns, rows.saturating_sub(lines.len() + 1));
        self.page = size.1.saturating_sub(1).max(1);
        let swarm = &self.swarm;
        let body = match (&self.mode, self.inside.last_mut()) {
            (Mode::Help, _) => help(),
            _ if !self.has_data => vec![Line::new(Tone::Quiet, "Loading the swarm…")],
            (_, Some(NestedView::Detail(detail))) => detail.draw(swarm, size, now_ns),
            (_, Some(NestedView::List(list, _))) => {
                list.update(swarm);
                list.draw(swarm, size, now_ns)
            }
            (_, None) => match self.tabs.get_mut(self.tab) {
                Some(list) => {
                    list.update(swarm);
                    list.draw(swarm, size, now_ns)
                }
                None => Vec::new(),
            },
        };
        lines.extend(body.into_iter().take(size.1));
        lines.resize(rows.saturating_sub(1), Line::default());
        lines.push(self.footer());
        lines.truncate(rows);
        lines
    }

    /// Builds the summary of the swarm.
    fn summary(&self) -> Vec<Line> {
        let swarm = &self.swarm;
        let hosts = swarm.hosts.len();
        let ready = swarm.hosts.values();
        let ready = ready.filter(|h| h.state == skep_proto::v1::NodeState::Ready);
        let (mut running, mut wanted) = (0, 0);
        for service in swarm.services.values() {
            let tally = swarm.tally(service);
            running += tally.running;
            wanted += tally.wanted;
        }
        let counts = format!(
            "  hosts {}/{hosts}  services {}  tasks {running}/{wanted}",
            ready.count(),
            swarm.services.len()
        );
        let total = &swarm.gauges.total;
        let mut use_ = Line::default();
        if let Some(now) = &total.now {
            let all = cpus(total.nano_cpus).max(1.0);
            let share = cpus(now.nano_cpus) / all * 100.0;
            use_.push(Tone::Plain, &format!("CPU {share:.1} % of {all:.0} "));
            let curve = total.curve(swarm.gauges.end, Some(all));
            use_.push(Tone::Curve, &curve);
            let (used, all) = (
                human::bytes(now.memory_bytes),
                human::bytes(total.memory_bytes),
            );
            use_.push(Tone::Plain, &format!("  memory {used} of {all}"));
        }
        let name = Line::new(Tone::Strong, &swarm.name);
        vec![name.and(Tone::Plain, &counts), use_]
    }

    /// Builds the line with the tabs and the titles of the open lists.
    fn path(&mut self) -> Line {
        let mut line = Line::default();
        for (at, name) in TABS.iter().enumerate() {
            let tone = if at == self.tab {
                Tone::Chosen
            } else {
                Tone::Plain
            };
            line.push(tone, &format!(" {} {name} ", at + 1));
        }
        for place in &self.inside {
            let title = match place {
                NestedView::List(_, title) => title,
                NestedView::Detail(detail) => &detail.title,
            };
            line.push(Tone::Quiet, " > ");
            line.push(Tone::Strong, title);
        }
        let is_typed = self.mode == Mode::Filter;
        if let Some(list) = self.list()
            && (is_typed || !list.filter.is_empty())
        {
            let end = if is_typed { "_" } else { "" };
            let text = format!("  /{}{end}  {} found", list.filter, list.count());
            line.push(Tone::Warning, &text);
        }
        line
    }

    fn footer(&mut self) -> Line {
        if let Mode::Scale { name, digits, .. } = &self.mode {
            let text = format!("Replicas of {name}: {digits}_  (Enter scales, Esc cancels)");
            return Line::new(Tone::Strong, &text);
        }
        if let Some((tone, text)) = &self.message {
            return Line::new(*tone, text);
        }
        if let Some(trouble) = &self.trouble {
            return Line::new(Tone::Bad, &format!("Not up to date: {trouble}"));
        }
        let is_detail = self.detail().is_some();
        let keys = match (&self.mode, is_detail) {
            (Mode::Help, _) => "any key: back",
            (Mode::Filter, _) => "Enter: keep the filter  Esc: clear it",
            (_, true) => "Esc: back  arrows: scroll  s: scale  ?: help  q: quit",
            (_, false) => "Enter: open  l: log  /: filter  < >: sort  s: scale  ?: help  q: quit",
        };
        Line::new(Tone::Quiet, keys)
    }
}

fn help() -> Vec<Line> {
    let keys = [
        ("1 2 3, Tab", "services, hosts, tasks"),
        ("arrows, PgUp, PgDn", "select; scroll a log"),
        (
            "Enter",
            "tasks of a service or host; details and log of a task",
        ),
        ("Esc", "back"),
        ("l", "log of a service or task"),
        ("/", "filter by name, state, host or image"),
        ("< >", "sort by the column to the left or right"),
        ("n c m t", "sort by name, CPU, memory, number of tasks"),
        ("r", "reverse the order"),
        ("s", "scale the service"),
        ("Ctrl-L", "redraw the screen"),
        ("Ctrl-Z, q", "suspend, quit"),
    ];
    let most = keys.iter().map(|(key, _)| width(key)).max().unwrap_or(0);
    let line = |(key, text): &(&str, &str)| {
        let mut line = Line::default();
        line.cell(Tone::Strong, key, most + 2, super::line::Side::Left);
        line.and(Tone::Plain, text)
    };
    let mut lines: Vec<Line> = keys.iter().map(line).collect();
    for note in [
        "CPU: 100 % is one CPU; for hosts, all their CPUs.",
        "Each character of a curve covers 15 seconds.",
    ] {
        lines.push(Line::new(Tone::Quiet, note));
    }
    lines
}
