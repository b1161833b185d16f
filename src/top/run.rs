//! Connects the screen with the terminal and the swarm.

use std::sync::Arc;
use std::time::Duration;

use crossterm::event::{Event, KeyEventKind};
use skep_client::Client;
use skep_proto::v1::ScaleService;
use skep_proto::v1::write_request::Verb;
use skep_proto::{Error, Result};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, interval, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::render::TerminalCapabilities;
use super::screen::{Action, Screen, ScreenUpdate};
use super::{feed, logs};
use crate::ui::Ui;
use crate::ui::full::FullScreen;
use crate::ui::signals::Interrupts;

/// Minimum time between two redraws for new data. Keys redraw at once.
const DRAW_PAUSE: Duration = Duration::from_millis(100);
/// Interval of redraws without new data, because durations grow.
const TICK: Duration = Duration::from_secs(1);
/// Maximum messages queued for the screen; further senders wait.
const UPDATES_MAX: usize = 16;

/// Options of the display.
#[derive(Debug, Default)]
pub struct Options {
    /// Service whose tasks to show first.
    pub service: Option<String>,
    /// Whether to use colours.
    pub colour: bool,
    /// Whether the terminal's character set is UTF-8.
    pub unicode: bool,
}

/// Shows the swarm until the user quits.
pub async fn run(client: Client, options: Options, ui: &mut Ui) -> Result<()> {
    let client = Arc::new(client);
    let capabilities = TerminalCapabilities {
        colour: options.colour,
        unicode: options.unicode,
    };
    let (updates, mut receiver) = mpsc::channel(UPDATES_MAX);
    let (load, requests) = watch::channel(None);
    let swarm = feed::watch_swarm(client.clone(), updates.clone());
    let usage = feed::poll_resource_usage(client.clone(), requests, updates.clone());
    let _feeds = [tokio::spawn(swarm), tokio::spawn(usage)].map(AbortOnDropHandle::new);
    let mut session = Session {
        screen: Screen::new(options.service),
        client,
        updates,
        load,
        log: None,
    };
    let terminal = |error: std::io::Error| Error::internal(format!("terminal error: {error}"));
    let mut full = FullScreen::enter(ui).map_err(terminal)?;
    let mut events = full.input_events();
    let mut signals = Interrupts::install().map_err(terminal)?;
    let mut tick = interval(TICK);
    let mut draw_at = Some(Instant::now());
    loop {
        tokio::select! {
            event = events.recv() => match event {
                Some(Event::Key(key)) if key.kind != KeyEventKind::Release => {
                    match session.screen.handle_key(key) {
                        Some(Action::Quit) => break,
                        Some(Action::Suspend) => full.suspend().map_err(terminal)?,
                        Some(Action::Redraw) => full.invalidate(),
                        Some(Action::Scale { service, replicas }) => session.scale(service, replicas),
                        None => {}
                    }
                    session.sync_usage_and_log_requests();
                    draw_at = Some(Instant::now());
                }
                Some(Event::Resize(..)) => {
                    full.invalidate();
                    draw_at = Some(Instant::now());
                }
                Some(_) => {}
                // The terminal is closed.
                None => break,
            },
            Some(data) = receiver.recv() => {
                session.screen.apply_update(data);
                session.sync_usage_and_log_requests();
                draw_at = draw_at.or(Some(Instant::now() + DRAW_PAUSE));
            }
            () = sleep_until(draw_at.unwrap_or_else(Instant::now)), if draw_at.is_some() => {
                draw_at = None;
                let (columns, rows) = FullScreen::size();
                let buffer = session.screen.draw(columns, rows, ui.now_ns());
                full.draw(ui, capabilities.encode_buffer(&buffer)).map_err(terminal)?;
            }
            _ = tick.tick() => draw_at = draw_at.or(Some(Instant::now())),
            () = signals.recv() => break,
        }
    }
    Ok(())
}

/// The screen, and the requests that it needs.
struct Session {
    screen: Screen,
    client: Arc<Client>,
    updates: mpsc::Sender<ScreenUpdate>,
    load: watch::Sender<Option<skep_proto::v1::LoadRequest>>,
    /// Id of the service or task whose log is followed, and the Tokio task that does.
    log: Option<(String, AbortOnDropHandle<()>)>,
}

impl Session {
    /// Requests the log and the load that the screen needs.
    fn sync_usage_and_log_requests(&mut self) {
        let load = self.screen.usage_request();
        self.load.send_if_modified(|now| {
            let is_new = *now != load;
            *now = load;
            is_new
        });
        let wanted = self.screen.log_target();
        if self.log.as_ref().map(|(target, _)| target) == wanted.as_ref() {
            return;
        }
        self.log = None;
        if let Some(target) = wanted {
            let (client, updates, id) = (self.client.clone(), self.updates.clone(), target.clone());
            let task = tokio::spawn(async move { logs::stream_logs(&client, id, updates).await });
            self.log = Some((target, AbortOnDropHandle::new(task)));
        }
    }

    fn scale(&self, service: String, replicas: u64) {
        let (client, updates) = (self.client.clone(), self.updates.clone());
        tokio::spawn(async move {
            let verb = Verb::ScaleService(ScaleService { service, replicas });
            let result = match client.write(verb).await {
                Ok(response) if response.warnings.is_empty() => {
                    ScreenUpdate::Succeeded(format!("Scaling to {replicas}."))
                }
                Ok(response) => ScreenUpdate::Failed(
                    skep_client::terms::Terminology::from_args([])
                        .translate_warning("", &response.warnings.join("; ")),
                ),
                Err(error) if error.hint.is_empty() => ScreenUpdate::Failed(error.to_string()),
                Err(error) => ScreenUpdate::Failed(format!("{error} ({})", error.hint)),
            };
            let _ = updates.send(result).await;
        });
    }
}
