//! State of the screen, changed by keys and data; it returns requests.

mod draw;

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use ratatui::style::Style;
use skep_client::ChangedObjects;
use skep_proto::v1::{LoadRequest, LoadResponse};

use super::columns::{Field, Row};
use super::detail::{DetailTarget, DetailView, LogLine};
use super::list::{List, ListKind};
use super::render::{BAD, GOOD, WARNING};
use super::swarm::SwarmSnapshot;

/// Maximum digits of a number of replicas, and characters of a filter.
const DIGITS_MAX: usize = 9;
const FILTER_MAX: usize = 60;
const TABS: [&str; 3] = ["Services", "Hosts", "Tasks"];

/// Message to the screen.
#[derive(Debug)]
pub(super) enum ScreenUpdate {
    Name(String),
    Changes(ChangedObjects),
    /// Load of all services and hosts.
    Load(LoadResponse),
    /// Load of the visible tasks.
    TaskLoad(LoadResponse),
    /// Log lines of a service or task.
    Log(String, Vec<LogLine>),
    /// Message about a change that succeeded.
    Succeeded(String),
    Failed(String),
    /// Reason why the data is outdated.
    Stale(String),
}

/// Action that the screen requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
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
enum InputMode {
    Browse,
    Filter,
    Scale(ScalePrompt),
    Help,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct ScalePrompt {
    service: String,
    name: String,
    digits: String,
}

/// A list or details that were opened from another list.
#[derive(Debug)]
enum NestedView {
    List(Box<List>, String),
    Detail(Box<DetailView>),
}

#[derive(Debug)]
pub(super) struct Screen {
    pub swarm: SwarmSnapshot,
    tabs: [List; 3],
    tab: usize,
    nested: Vec<NestedView>,
    mode: InputMode,
    message: Option<(Style, String)>,
    stale_reason: Option<String>,
    has_data: bool,
    /// Height of the list or log when last drawn, in rows, by which page keys scroll.
    page: usize,
    /// Service whose tasks to show once it is known: id or name.
    initial_service: Option<String>,
}

impl Screen {
    /// Creates a screen that starts with all services, or with the tasks of one.
    pub fn new(service: Option<String>) -> Self {
        Self {
            swarm: SwarmSnapshot::default(),
            tabs: [ListKind::Services, ListKind::Hosts, ListKind::Tasks].map(List::new),
            tab: 0,
            nested: Vec::new(),
            mode: InputMode::Browse,
            message: None,
            stale_reason: None,
            has_data: false,
            page: 1,
            initial_service: service,
        }
    }

    fn current_list(&mut self) -> Option<&mut List> {
        match self.nested.last_mut() {
            Some(NestedView::List(list, _)) => Some(list),
            Some(NestedView::Detail(_)) => None,
            None => self.tabs.get_mut(self.tab),
        }
    }

    fn current_detail(&mut self) -> Option<&mut DetailView> {
        match self.nested.last_mut() {
            Some(NestedView::Detail(detail)) => Some(detail),
            _ => None,
        }
    }

    /// Returns the id of the service or task whose log is shown.
    pub fn log_target(&mut self) -> Option<String> {
        self.current_detail().map(|detail| detail.id().to_owned())
    }

    /// Returns the request for the load of the visible tasks.
    pub fn usage_request(&mut self) -> Option<LoadRequest> {
        match self.current_detail() {
            Some(detail) => detail.usage_request(),
            None => self.current_list()?.usage_request(),
        }
    }

    /// Applies a message to the screen's state.
    pub fn apply_update(&mut self, update: ScreenUpdate) {
        match update {
            ScreenUpdate::Name(name) => self.swarm.name = name,
            ScreenUpdate::Changes(changes) => {
                self.swarm.apply(changes);
                (self.stale_reason, self.has_data) = (None, true);
                self.open_initial_service();
            }
            ScreenUpdate::Load(load) => self.swarm.gauges.update_services_and_hosts(load),
            ScreenUpdate::TaskLoad(load) => self.swarm.gauges.update_tasks(load),
            ScreenUpdate::Log(id, lines) => {
                if let Some(detail) = self.current_detail().filter(|d| d.id() == id) {
                    detail.append_log(lines);
                }
                return;
            }
            ScreenUpdate::Succeeded(text) => self.message = Some((GOOD, text)),
            ScreenUpdate::Failed(text) => self.message = Some((BAD, text)),
            ScreenUpdate::Stale(text) => self.stale_reason = Some(text),
        }
        self.tabs.iter_mut().for_each(List::invalidate);
        for view in &mut self.nested {
            if let NestedView::List(list, _) = view {
                list.invalidate();
            }
        }
    }

    fn open_initial_service(&mut self) {
        let Some(wanted) = self.initial_service.take() else {
            return;
        };
        let mut services = self.swarm.services.values();
        match services.find(|s| s.id == wanted || s.name == wanted) {
            Some(service) => {
                let list = List::new(ListKind::TasksOfService(service.id.clone()));
                self.nested = vec![NestedView::List(Box::new(list), service.name.clone())];
            }
            None => self.message = Some((BAD, format!("Service {wanted} not found."))),
        }
    }

    /// Handles a key; returns the action that it requests, if any.
    pub fn handle_key(&mut self, key: KeyEvent) -> Option<Action> {
        let is_control = key.modifiers.contains(KeyModifiers::CONTROL);
        match key.code {
            KeyCode::Char('c') if is_control => return Some(Action::Quit),
            KeyCode::Char('z') if is_control => return Some(Action::Suspend),
            KeyCode::Char('l') if is_control => return Some(Action::Redraw),
            _ if is_control => return None,
            _ => {}
        }
        self.message = None;
        match (&mut self.mode, key.code) {
            (InputMode::Browse, code) => return self.handle_navigation_key(code),
            (InputMode::Filter, code) => self.edit_filter(code),
            (InputMode::Help, _) | (InputMode::Scale(_), KeyCode::Esc) => {
                self.mode = InputMode::Browse
            }
            (InputMode::Scale(prompt), KeyCode::Char(digit @ '0'..='9'))
                if prompt.digits.len() < DIGITS_MAX =>
            {
                prompt.digits.push(digit)
            }
            (InputMode::Scale(prompt), KeyCode::Backspace) => _ = prompt.digits.pop(),
            (InputMode::Scale(prompt), KeyCode::Enter) => {
                let (service, replicas) = (prompt.service.clone(), prompt.digits.parse().ok());
                self.mode = InputMode::Browse;
                return replicas.map(|replicas| Action::Scale { service, replicas });
            }
            (InputMode::Scale(_), _) => {}
        }
        None
    }

    fn edit_filter(&mut self, code: KeyCode) {
        let Some(list) = self.current_list() else {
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
        list.invalidate();
        if matches!(code, KeyCode::Enter | KeyCode::Esc) {
            self.mode = InputMode::Browse;
        }
    }

    fn handle_navigation_key(&mut self, code: KeyCode) -> Option<Action> {
        let page = isize::try_from(self.page).unwrap_or(1);
        match code {
            KeyCode::Char('q') => return Some(Action::Quit),
            KeyCode::Char('?' | 'h') | KeyCode::F(1) => self.mode = InputMode::Help,
            KeyCode::Char('1') => self.select_tab(0),
            KeyCode::Char('2') => self.select_tab(1),
            KeyCode::Char('3') => self.select_tab(2),
            KeyCode::Tab => self.select_tab((self.tab + 1) % TABS.len()),
            KeyCode::BackTab => self.select_tab((self.tab + TABS.len() - 1) % TABS.len()),
            KeyCode::Up | KeyCode::Char('k') => self.move_selection(-1),
            KeyCode::Down | KeyCode::Char('j') => self.move_selection(1),
            KeyCode::PageUp => self.move_selection(-page),
            KeyCode::PageDown | KeyCode::Char(' ') => self.move_selection(page),
            KeyCode::Home | KeyCode::Char('g') => self.move_selection(isize::MIN + 1),
            KeyCode::End | KeyCode::Char('G') => self.move_selection(isize::MAX),
            KeyCode::Enter | KeyCode::Right => self.open_selected_row(),
            KeyCode::Esc | KeyCode::Backspace | KeyCode::Left => self.go_back(),
            KeyCode::Char('l') => self.open_log(),
            KeyCode::Char('s') => self.prompt_for_scale(),
            KeyCode::Char('/') if self.current_list().is_some() => self.mode = InputMode::Filter,
            KeyCode::Char(c) => {
                if let Some(list) = self.current_list() {
                    match c {
                        '<' => list.sort_by_next_column(false),
                        '>' => list.sort_by_next_column(true),
                        'r' => list.reverse_order(),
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

    fn select_tab(&mut self, tab: usize) {
        self.tab = tab;
        self.nested.clear();
    }

    fn move_selection(&mut self, rows: isize) {
        if let Some(detail) = self.current_detail() {
            detail.scroll_by(rows);
        } else if let Some(list) = self.current_list() {
            list.move_selection(rows);
        }
    }

    fn go_back(&mut self) {
        match self.current_list() {
            Some(list) if !list.filter.is_empty() => {
                list.filter.clear();
                list.invalidate();
            }
            _ => {
                self.nested.pop();
            }
        }
    }

    fn selected_row(&mut self) -> Option<Row> {
        self.current_list()?.selected_row().cloned()
    }

    fn open_selected_row(&mut self) {
        let Some(row) = self.selected_row() else {
            return;
        };
        let name = row.name(&self.swarm);
        let list = |kind| NestedView::List(Box::new(List::new(kind)), name.clone());
        self.nested.push(match &row {
            Row::Service(service) => list(ListKind::TasksOfService(service.id.clone())),
            Row::Host(host) => list(ListKind::TasksOnHost(host.id.clone())),
            Row::Task(task) => {
                let detail = DetailView::new(DetailTarget::Task(task.id.clone()), name);
                NestedView::Detail(Box::new(detail))
            }
        });
    }

    fn open_log(&mut self) {
        match self.selected_row() {
            Some(Row::Service(service)) => {
                let subject = DetailTarget::Service(service.id.clone());
                let detail = DetailView::new(subject, service.name.clone());
                self.nested.push(NestedView::Detail(Box::new(detail)));
            }
            Some(Row::Task(_)) => self.open_selected_row(),
            Some(Row::Host(_)) | None => {}
        }
    }

    /// Prompts for the number of replicas of the selected service.
    fn prompt_for_scale(&mut self) {
        let subject = self.current_detail().map(|detail| detail.subject.clone());
        let id = match (subject, self.selected_row()) {
            (Some(DetailTarget::Service(id)), _) => Some(id),
            (Some(DetailTarget::Task(id)), _) => self.swarm.task(&id).map(|t| t.service.clone()),
            (None, Some(Row::Service(service))) => Some(service.id.clone()),
            (None, Some(Row::Task(task))) => Some(task.service.clone()),
            (None, Some(Row::Host(_)) | None) => None,
        };
        let Some(service) = id.and_then(|id| self.swarm.services.get(&id)) else {
            return;
        };
        if service.mode != "replicated" {
            let text = format!(
                "service {} is in {} mode: only replicated services can be scaled",
                service.name, service.mode
            );
            self.message = Some((WARNING, text));
            return;
        }
        self.mode = InputMode::Scale(ScalePrompt {
            service: service.id.clone(),
            name: service.name.clone(),
            digits: String::new(),
        });
    }
}
