//! Connects the screen with the terminal and the swarm.

use std::sync::Arc;
use std::time::Duration;

use crossterm::event::{Event, KeyEventKind};
use skep_client::Client;
use skep_proto::v1::ScaleService;
use skep_proto::v1::write_request::Verb;
use skep_proto::{Error, Result};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, interval, sleep_until};

use super::line::Look;
use super::screen::{Ask, News, Screen};
use super::{feed, logs};
use crate::ui::Ui;
use crate::ui::full::Full;

/// Minimum time between two redraws for new data. Keys redraw at once.
const DRAW_PAUSE: Duration = Duration::from_millis(100);
/// Interval of redraws without new data, because durations grow.
const TICK: Duration = Duration::from_secs(1);
/// Maximum messages queued for the screen; further senders wait.
const NEWS_MAX: usize = 16;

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
    let look = Look {
        colour: options.colour,
        unicode: options.unicode,
    };
    let (news, mut news_in) = mpsc::channel(NEWS_MAX);
    let (load, load_wanted) = watch::channel(None);
    let tasks = [
        tokio::spawn(feed::swarm(client.clone(), news.clone())),
        tokio::spawn(feed::load(client.clone(), load_wanted, news.clone())),
    ];
    let mut session = Session {
        screen: Screen::new(options.service),
        client,
        news,
        load,
        log: None,
    };
    let terminal = |error: std::io::Error| Error::internal(format!("terminal error: {error}"));
    let mut full = Full::enter(ui).map_err(terminal)?;
    let mut events = full.events();
    let mut ends = [
        signal(SignalKind::terminate()).map_err(terminal)?,
        signal(SignalKind::interrupt()).map_err(terminal)?,
        signal(SignalKind::hangup()).map_err(terminal)?,
    ];
    let mut tick = interval(TICK);
    let mut draw_at = Some(Instant::now());
    loop {
        let [terminate, interrupt, hangup] = &mut ends;
        tokio::select! {
            event = events.recv() => match event {
                Some(Event::Key(key)) if key.kind != KeyEventKind::Release => {
                    match session.screen.press(key) {
                        Some(Ask::Quit) => break,
                        Some(Ask::Suspend) => full.suspend().map_err(terminal)?,
                        Some(Ask::Redraw) => full.forget(),
                        Some(Ask::Scale { service, replicas }) => session.scale(service, replicas),
                        None => {}
                    }
                    session.want();
                    draw_at = Some(Instant::now());
                }
                Some(Event::Resize(..)) => {
                    full.forget();
                    draw_at = Some(Instant::now());
                }
                Some(_) => {}
                // The terminal is closed.
                None => break,
            },
            Some(data) = news_in.recv() => {
                session.screen.take(data);
                session.want();
                draw_at = draw_at.or(Some(Instant::now() + DRAW_PAUSE));
            }
            () = sleep_until(draw_at.unwrap_or_else(Instant::now)), if draw_at.is_some() => {
                draw_at = None;
                let (columns, rows) = Full::size();
                let lines = session.screen.draw(columns, rows, ui.now_ns());
                let lines = lines.iter().map(|line| line.painted(columns, look));
                full.draw(ui, lines.collect()).map_err(terminal)?;
            }
            _ = tick.tick() => draw_at = draw_at.or(Some(Instant::now())),
            _ = terminate.recv() => break,
            _ = interrupt.recv() => break,
            _ = hangup.recv() => break,
        }
    }
    tasks.iter().for_each(JoinHandle::abort);
    Ok(())
}

/// The screen, and the requests that it needs.
struct Session {
    screen: Screen,
    client: Arc<Client>,
    news: mpsc::Sender<News>,
    load: watch::Sender<Option<skep_proto::v1::LoadRequest>>,
    /// Id of the service or task whose log is followed, and the Tokio task that does.
    log: Option<(String, JoinHandle<()>)>,
}

impl Session {
    /// Requests the log and the load that the screen needs.
    fn want(&mut self) {
        let load = self.screen.wanted_load();
        self.load.send_if_modified(|now| {
            let is_new = *now != load;
            *now = load;
            is_new
        });
        let wanted = self.screen.wanted_log();
        if self.log.as_ref().map(|(of, _)| of) == wanted.as_ref() {
            return;
        }
        if let Some((_, task)) = self.log.take() {
            task.abort();
        }
        if let Some(of) = wanted {
            let (client, news, id) = (self.client.clone(), self.news.clone(), of.clone());
            let task = tokio::spawn(async move { logs::follow(&client, id, news).await });
            self.log = Some((of, task));
        }
    }

    fn scale(&self, service: String, replicas: u64) {
        let (client, news) = (self.client.clone(), self.news.clone());
        tokio::spawn(async move {
            let verb = Verb::ScaleService(ScaleService { service, replicas });
            let result = match client.write(verb).await {
                Ok(response) if response.warnings.is_empty() => {
                    News::Done(format!("Scaling to {replicas}."))
                }
                Ok(response) => News::Refused(
                    skep_client::terms::Terms::from_args([])
                        .translate_warning("", &response.warnings.join("; ")),
                ),
                Err(error) if error.hint.is_empty() => News::Refused(error.to_string()),
                Err(error) => News::Refused(format!("{error} ({})", error.hint)),
            };
            let _ = news.send(result).await;
        });
    }
}
