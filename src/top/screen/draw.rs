//! Layout of the screen: the summary, the tabs, a list or details, and the footer.

use ratatui::buffer::Buffer;
use ratatui::layout::Constraint::{Fill, Length};
use ratatui::layout::{Layout, Rect};
use ratatui::text::{Line, Span};
use skep_proto::human;

use super::{InputMode, NestedView, ScalePrompt, Screen, TABS};
use crate::top::gauges::nano_to_cpus;
use crate::top::render::{BAD, BOLD, CURVE, DIM, PLAIN, SELECTED, WARNING, draw_lines};

/// Maximum columns and rows that are drawn; each cell takes memory.
const SIDE_MAX: u16 = 1000;

impl Screen {
    /// Draws the screen for a terminal of this size.
    pub fn draw(&mut self, columns: usize, rows: usize, now_ns: i64) -> Buffer {
        let [columns, rows] =
            [columns, rows].map(|side| u16::try_from(side).unwrap_or(SIDE_MAX).min(SIDE_MAX));
        let mut buffer = Buffer::empty(Rect::new(0, 0, columns, rows));
        let summary_rows = if rows < 10 { 0 } else { 2 };
        let layout = Layout::vertical([Length(summary_rows), Length(1), Fill(1), Length(1)]);
        let [summary, tabs, body, footer] = buffer.area.layout(&layout);
        self.page = usize::from(body.height).saturating_sub(1).max(1);
        self.draw_body(now_ns, body, &mut buffer);
        draw_lines(self.summary_lines(), summary, &mut buffer);
        draw_lines([self.breadcrumbs()], tabs, &mut buffer);
        draw_lines([self.footer().into()], footer, &mut buffer);
        buffer
    }

    fn draw_body(&mut self, now_ns: i64, area: Rect, buffer: &mut Buffer) {
        let swarm = &self.swarm;
        match (self.nested.last_mut(), self.tabs.get_mut(self.tab)) {
            _ if self.mode == InputMode::Help => draw_lines(help_lines(), area, buffer),
            _ if !self.has_data => {
                draw_lines([Line::styled("Loading the swarm…", DIM)], area, buffer)
            }
            (Some(NestedView::Detail(detail)), _) => detail.draw(swarm, now_ns, area, buffer),
            (Some(NestedView::List(list, _)), _) => list.draw(swarm, now_ns, area, buffer),
            (None, Some(list)) => list.draw(swarm, now_ns, area, buffer),
            (None, None) => {}
        }
    }

    /// Builds the summary of the swarm.
    fn summary_lines(&self) -> [Line<'_>; 2] {
        let swarm = &self.swarm;
        let hosts = swarm.hosts.len();
        let ready = swarm.hosts.values();
        let ready = ready.filter(|h| h.state == skep_proto::v1::NodeState::Ready);
        let (mut running, mut desired) = (0, 0);
        for service in swarm.services.values() {
            let task_counts = swarm.task_counts(service);
            running += task_counts.running;
            desired += task_counts.desired;
        }
        let counts = format!(
            "  hosts {}/{hosts}  services {}  tasks {running}/{desired}",
            ready.count(),
            swarm.services.len()
        );
        let total = &swarm.gauges.total;
        let mut usage = Line::default();
        if let Some(now) = &total.latest {
            let all = nano_to_cpus(total.nano_cpus).max(1.0);
            let share = nano_to_cpus(now.nano_cpus) / all * 100.0;
            usage.push_span(format!("CPU {share:.1} % of {all:.0} "));
            let curve = total.cpu_sparkline(swarm.gauges.newest_step, Some(all));
            usage.push_span(Span::styled(curve, CURVE));
            let [used, all] = [now.memory_bytes, total.memory_bytes].map(human::bytes);
            usage.push_span(format!("  memory {used} of {all}"));
        }
        [Span::styled(&swarm.name, BOLD) + Span::raw(counts), usage]
    }

    /// Builds the line with the tabs and the titles of the open lists.
    fn breadcrumbs(&mut self) -> Line<'static> {
        let mut line = Line::default();
        for (index, name) in TABS.iter().enumerate() {
            let style = if index == self.tab { SELECTED } else { PLAIN };
            line.push_span(Span::styled(format!(" {} {name} ", index + 1), style));
        }
        for view in &self.nested {
            let title = match view {
                NestedView::List(_, title) => title,
                NestedView::Detail(detail) => &detail.title,
            };
            line.extend([Span::styled(" > ", DIM), Span::styled(title.clone(), BOLD)]);
        }
        let is_typing = self.mode == InputMode::Filter;
        if let Some(list) = self.current_list()
            && (is_typing || !list.filter.is_empty())
        {
            let cursor = if is_typing { "_" } else { "" };
            let text = format!("  /{}{cursor}  {} found", list.filter, list.row_count());
            line.push_span(Span::styled(text, WARNING));
        }
        line
    }

    fn footer(&mut self) -> Span<'static> {
        if let InputMode::Scale(ScalePrompt { name, digits, .. }) = &self.mode {
            let text = format!("Replicas of {name}: {digits}_  (Enter scales, Esc cancels)");
            return Span::styled(text, BOLD);
        }
        if let Some((style, text)) = &self.message {
            return Span::styled(text.clone(), *style);
        }
        if let Some(reason) = &self.stale_reason {
            return Span::styled(format!("Not up to date: {reason}"), BAD);
        }
        let is_detail = self.current_detail().is_some();
        let keys = match self.mode {
            InputMode::Help => "any key: back",
            InputMode::Filter => "Enter: keep the filter  Esc: clear it",
            _ if is_detail => "Esc: back  arrows: scroll  s: scale  ?: help  q: quit",
            _ => "Enter: open  l: log  /: filter  < >: sort  s: scale  ?: help  q: quit",
        };
        Span::styled(keys, DIM)
    }
}

fn help_lines() -> impl Iterator<Item = Line<'static>> {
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
    let notes = [
        "CPU: 100 % means one core, or all cores for a host.",
        "Each character of a sparkline covers 15 seconds.",
    ];
    let keys = keys.map(|(key, text)| Span::styled(format!("{key:20}"), BOLD) + Span::raw(text));
    keys.into_iter()
        .chain(notes.map(|note| Line::styled(note, DIM)))
}
