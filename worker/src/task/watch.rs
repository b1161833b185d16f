//! Follows the engine's events and checks that it is reachable.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use tokio::sync::mpsc;

use super::set::TaskLoopInput;
use crate::runtime::Runtime;

/// First and longest backoff before reconnecting to an unreachable engine.
const RETRY: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));
/// Interval between pings of an engine that sends no events.
const PING_INTERVAL: Duration = Duration::from_secs(5);

/// Reports the engine's events and failures, until it is aborted with the event loop.
pub async fn watch_engine<R: Runtime>(runtime: Arc<R>, inputs: mpsc::Sender<TaskLoopInput>) {
    let mut wait = RETRY.0;
    loop {
        let why = match runtime.events().await {
            Ok(mut events) => {
                wait = RETRY.0;
                // The engine does not repeat earlier events, so every container is inspected once.
                let _ = inputs.send(TaskLoopInput::Engine(None)).await;
                loop {
                    match tokio::time::timeout(PING_INTERVAL, events.next()).await {
                        Ok(Some(event)) => drop(inputs.send(TaskLoopInput::Event(event)).await),
                        Ok(None) => break format!("lost the connection to the {}", runtime.name()),
                        Err(_) => {
                            if let Err(error) = runtime.ping().await {
                                break error.to_string();
                            }
                        }
                    }
                }
            }
            Err(error) => error.to_string(),
        };
        let _ = inputs.send(TaskLoopInput::Engine(Some(why))).await;
        tokio::time::sleep(wait).await;
        wait = (wait * 2).min(RETRY.1);
    }
}
