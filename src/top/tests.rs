//! Tests of screens as they are drawn, and of keys that lead from one to the next.

use std::collections::BTreeMap;

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use skep_client::{ChangedObjects, FetchScope, FetchedObjects, FetchedTasks};
use skep_proto::v1::{
    ContainerSpec, Load, LoadPoint, LoadResponse, ManagerStatus, Meta, Node, NodeDescription,
    NodeState, NodeStatus, Refusal, Replicated, Service, ServiceSpec, Task, TaskSpec, TaskState,
    TaskStatus, Verdict, service_spec,
};

use super::detail::LogLine;
use super::gauges::STEP_NS;
use super::render::{PLAIN, TerminalCapabilities};
use super::screen::{Action, Screen, ScreenUpdate};

const NOW: i64 = 1_767_225_600_000_000_000;

fn meta(id: &str) -> Option<Meta> {
    Some(Meta {
        id: id.into(),
        ..Meta::default()
    })
}

fn node(id: &str, name: &str, state: NodeState) -> Node {
    Node {
        meta: meta(id),
        description: Some(NodeDescription {
            hostname: name.into(),
            ..NodeDescription::default()
        }),
        status: Some(NodeStatus {
            state: state.into(),
            ..NodeStatus::default()
        }),
        manager: (id == "n1").then(|| ManagerStatus {
            leader: true,
            ..ManagerStatus::default()
        }),
        ..Node::default()
    }
}

fn service(id: &str, name: &str, replicas: u64) -> Service {
    Service {
        meta: meta(id),
        spec: Some(ServiceSpec {
            name: name.into(),
            mode: Some(service_spec::Mode::Replicated(Replicated { replicas })),
            task: Some(TaskSpec {
                container: Some(ContainerSpec {
                    image: format!("{name}:1"),
                    ..ContainerSpec::default()
                }),
                ..TaskSpec::default()
            }),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    }
}

fn task(service: &str, name: &str, slot: u64, node: &str) -> Task {
    let is_placed = !node.is_empty();
    Task {
        meta: meta(&format!("{service}t{slot}")),
        service_id: service.into(),
        service_name: name.into(),
        slot,
        node_id: node.into(),
        desired: TaskState::Running.into(),
        status: Some(TaskStatus {
            state: if is_placed {
                TaskState::Running.into()
            } else {
                TaskState::Pending.into()
            },
            at_ns: NOW - 300_000_000_000 * slot as i64,
            ..TaskStatus::default()
        }),
        verdict: (!is_placed).then(|| Verdict {
            nodes: 3,
            summary: "2 nodes lack memory, 1 is down".into(),
            refusals: vec![Refusal {
                nodes: 2,
                reason: "memory".into(),
                nearest: "beta".into(),
                missing: "128 MiB short".into(),
                remedy: "lower --reserve-memory".into(),
                ..Refusal::default()
            }],
            ..Verdict::default()
        }),
        ..Task::default()
    }
}

fn load(id: &str, percent: &[i64], memory: i64) -> Load {
    let count = percent.len() as i64;
    let points = percent.iter().zip(0..).map(|(percent, at)| LoadPoint {
        at_ns: NOW - (count - 1 - at) * STEP_NS,
        nano_cpus: percent * 10_000_000,
        memory_bytes: memory << 20,
        connections: 12.0,
        received_bytes: 2048.0,
        ..LoadPoint::default()
    });
    Load {
        id: id.into(),
        nano_cpus: 4_000_000_000,
        memory_bytes: 8 << 30,
        points: points.collect(),
        ..Load::default()
    }
}

fn all<T>(found: Vec<T>) -> Option<FetchedObjects<T>> {
    let scope = FetchScope::All;
    Some(FetchedObjects { scope, found })
}

/// Returns a screen of a swarm with a pending task, and one on a host that is down.
fn screen() -> Screen {
    let mut screen = Screen::new(None);
    screen.apply_update(ScreenUpdate::Name("production".into()));
    let web = (1..=10).map(|slot| task("s1", "web", slot, if slot < 10 { "n1" } else { "" }));
    let db = vec![task("s2", "db", 1, "n3")];
    screen.apply_update(ScreenUpdate::Changes(ChangedObjects {
        nodes: all(vec![
            node("n1", "alpha", NodeState::Ready),
            node("n2", "beta", NodeState::Ready),
            node("n3", "gamma", NodeState::Down),
        ]),
        services: all(vec![service("s1", "web", 10), service("s2", "db", 1)]),
        tasks: Some(FetchedTasks {
            by_service: BTreeMap::from([("s1".into(), web.collect()), ("s2".into(), db)]),
            all: true,
        }),
        ..ChangedObjects::default()
    }));
    screen.apply_update(ScreenUpdate::Load(LoadResponse {
        services: vec![
            load("s1", &[10, 50, 100, 200, 150], 700),
            load("s2", &[], 0),
        ],
        nodes: vec![load("n1", &[20, 100, 200, 390], 900), load("n2", &[4], 100)],
        ..LoadResponse::default()
    }));
    screen
}

fn press(screen: &mut Screen, code: KeyCode) -> Option<Action> {
    screen.handle_key(KeyEvent::new(code, KeyModifiers::NONE))
}

fn type_in(screen: &mut Screen, text: &str) {
    for c in text.chars() {
        press(screen, KeyCode::Char(c));
        // A key acts on the screen as last drawn.
        screen.draw(80, 24, NOW);
    }
}

/// Draws the screen as text.
fn render(screen: &mut Screen, columns: usize, rows: usize) -> String {
    let capabilities = TerminalCapabilities {
        colour: false,
        unicode: true,
    };
    let lines = capabilities.encode_buffer(&screen.draw(columns, rows, NOW));
    assert_eq!(lines.len(), rows);
    let plain = |text: String| text.replace("\x1b[1m", "").replace("\x1b[0m", "");
    let mark = |text: String| text.replace("\x1b[7m", "▶");
    let text = lines.into_iter().map(|line| mark(plain(line)));
    let text: Vec<String> = text.map(|line| line.trim_end().to_owned()).collect();
    text.join("\n")
}

#[test]
fn services() {
    insta::assert_snapshot!(render(&mut screen(), 80, 24));
}

#[test]
fn services_on_a_wide_screen() {
    insta::assert_snapshot!(render(&mut screen(), 132, 12));
}

#[test]
fn hosts_and_a_narrow_screen() {
    let mut screen = screen();
    press(&mut screen, KeyCode::Char('2'));
    let wide = render(&mut screen, 80, 12);
    let narrow = render(&mut screen, 36, 8);
    insta::assert_snapshot!(format!("{wide}\n=====\n{narrow}"));
}

#[test]
fn a_waiting_task_says_why() {
    let mut screen = screen();
    render(&mut screen, 80, 24);
    type_in(&mut screen, "/web");
    press(&mut screen, KeyCode::Enter);
    press(&mut screen, KeyCode::Enter);
    let tasks = render(&mut screen, 80, 18);
    press(&mut screen, KeyCode::End);
    press(&mut screen, KeyCode::Enter);
    assert_eq!(screen.log_target().as_deref(), Some("s1t10"));
    assert_eq!(screen.usage_request().unwrap().tasks, ["s1t10"]);
    let line = |text: &str| LogLine {
        task: "web.10".into(),
        text: text.into(),
        style: PLAIN,
    };
    let lines = vec![line("a\x1b[2Jb"), line(&"long ".repeat(20))];
    screen.apply_update(ScreenUpdate::Log("s1t10".into(), lines));
    screen.apply_update(ScreenUpdate::Log(
        "other".into(),
        vec![line("of another task")],
    ));
    let task = render(&mut screen, 80, 22);
    insta::assert_snapshot!(format!("{tasks}\n=====\n{task}"));
}

#[test]
fn help() {
    let mut screen = screen();
    press(&mut screen, KeyCode::Char('?'));
    insta::assert_snapshot!(render(&mut screen, 80, 24));
    press(&mut screen, KeyCode::Char('q'));
    assert!(!render(&mut screen, 80, 24).contains("any key"));
}

/// Returns the first words of the rows of a list.
fn names(screen: &mut Screen) -> Vec<String> {
    let text = render(screen, 100, 24);
    let rows = text.lines().skip(4).take_while(|line| !line.is_empty());
    let first = rows.filter_map(|row| row.trim_start_matches('▶').split_whitespace().next());
    first.map(str::to_owned).collect()
}

#[test]
fn lists_are_sorted_and_filtered_by_key() {
    let mut screen = screen();
    assert_eq!(names(&mut screen), ["db", "web"]);
    type_in(&mut screen, "c");
    assert_eq!(names(&mut screen), ["web", "db"]);
    type_in(&mut screen, "r");
    assert_eq!(names(&mut screen), ["db", "web"]);
    type_in(&mut screen, "3/lost");
    assert_eq!(names(&mut screen), ["db.1"]);
    press(&mut screen, KeyCode::Esc);
    let tasks = names(&mut screen);
    assert_eq!(tasks.len(), 11);
    assert_eq!(tasks[1..3], ["web.1", "web.2"]);
    assert_eq!(tasks[10], "web.10");
}

#[test]
fn the_selection_stays_on_its_row() {
    let mut screen = screen();
    let selected = |screen: &mut Screen| {
        let text = render(screen, 80, 24);
        let line = text.lines().skip(3).find(|l| l.starts_with('▶')).unwrap();
        line.trim_start_matches('▶')
            .split(' ')
            .next()
            .unwrap()
            .to_owned()
    };
    assert_eq!(selected(&mut screen), "db");
    press(&mut screen, KeyCode::Down);
    press(&mut screen, KeyCode::Down);
    assert_eq!(selected(&mut screen), "web");
    screen.apply_update(ScreenUpdate::Changes(ChangedObjects {
        services: Some(FetchedObjects {
            scope: FetchScope::Ids(vec!["s2".into()]),
            found: vec![service("s2", "zoo", 1)],
        }),
        ..ChangedObjects::default()
    }));
    assert_eq!(selected(&mut screen), "web");
    press(&mut screen, KeyCode::Down);
    assert_eq!(selected(&mut screen), "zoo");
}

#[test]
fn a_service_is_scaled_from_its_row() {
    let mut screen = screen();
    render(&mut screen, 80, 24);
    press(&mut screen, KeyCode::End);
    type_in(&mut screen, "s1x2");
    assert!(render(&mut screen, 80, 24).contains("Replicas of web: 12_"));
    let action = press(&mut screen, KeyCode::Enter);
    let service = "s1".to_owned();
    assert_eq!(
        action,
        Some(Action::Scale {
            service,
            replicas: 12
        })
    );
    screen.apply_update(ScreenUpdate::Failed("no\x1b quorum".into()));
    assert!(render(&mut screen, 80, 24).contains("no\\u{1b} quorum"));
}

#[test]
fn keys_never_fail_on_an_empty_swarm_or_a_tiny_screen() {
    let mut screen = Screen::new(Some("web".into()));
    let codes = "?1 2 3 /x s l r c m t n < > g G j k"
        .chars()
        .map(KeyCode::Char);
    let others = [
        KeyCode::Enter,
        KeyCode::Esc,
        KeyCode::End,
        KeyCode::PageUp,
        KeyCode::BackTab,
    ];
    let codes: Vec<KeyCode> = codes.chain(others).collect();
    for (columns, rows) in [(0, 0), (1, 1), (3, 2), (10, 5), (200, 60)] {
        for code in codes.iter().chain(codes.iter().rev()) {
            press(&mut screen, *code);
            assert_eq!(
                usize::from(screen.draw(columns, rows, NOW).area.height),
                rows
            );
        }
        screen.apply_update(ScreenUpdate::Changes(ChangedObjects::default()));
    }
    press(&mut screen, KeyCode::Esc);
    let control = KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL);
    assert_eq!(screen.handle_key(control), Some(Action::Quit));
}

#[test]
fn names_stay_text_on_every_screen_of_every_size() {
    let name = "a\x1b[2J\u{202e}\n日本";
    let mut screen = screen();
    screen.apply_update(ScreenUpdate::Name(name.into()));
    screen.apply_update(ScreenUpdate::Changes(ChangedObjects {
        services: all(vec![service("s1", name, 10)]),
        ..ChangedObjects::default()
    }));
    assert_eq!(
        render(&mut screen, 120, 24)
            .matches(r"a\u{1b}[2J\u{202e} 日本")
            .count(),
        2
    );
    for code in [
        KeyCode::Null,
        KeyCode::Enter,
        KeyCode::Enter,
        KeyCode::Char('s'),
    ] {
        press(&mut screen, code);
        for (columns, rows) in [(1, 1), (2, 3), (13, 4), (41, 10), (120, 24)] {
            let text = render(&mut screen, columns, rows);
            assert!(!text.contains(['\x1b', '\u{202e}']), "{text:?}");
        }
    }
    assert_eq!(screen.draw(usize::MAX, 2, NOW).area.width, 1000);
}

#[test]
fn a_lost_connection_is_shown_until_data_arrives() {
    let mut screen = screen();
    screen.apply_update(ScreenUpdate::Stale("no manager answers".into()));
    assert!(render(&mut screen, 80, 24).contains("Not up to date: no manager answers"));
    screen.apply_update(ScreenUpdate::Changes(ChangedObjects::default()));
    assert!(!render(&mut screen, 80, 24).contains("Not up to date"));
}
