//! Streams the log to `sys/monitor` clients, in Vault's line formats.

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tokio::sync::mpsc;
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

use super::line::Line;
use super::{LogControl, LogFormat, LogLevel, Outputs};

/// One client that follows the log.
pub(super) struct Monitor {
    pub(super) level: LogLevel,
    format: LogFormat,
    lines: mpsc::Sender<Bytes>,
    /// Lines dropped because the client read too slowly, and not yet reported to it.
    dropped: u64,
}

/// Unregisters its monitor when the client's stream is dropped.
struct Subscription {
    lines: mpsc::Receiver<Bytes>,
    control: LogControl,
}

pub(super) fn start(
    control: &LogControl,
    level: LogLevel,
    format: LogFormat,
) -> BoxStream<'static, Bytes> {
    let (sender, lines) = mpsc::channel(WAITING_LINES_MAX);
    // This fails only while the process exits.
    let _ = control.change(|state| {
        // Evict the oldest monitor at the limit. A disconnected client is noticed only at the next
        // line.
        if state.monitors.len() == MONITORS_MAX {
            state.monitors.remove(0);
        }
        state.monitors.push(Monitor { level, format, lines: sender, dropped: 0 });
    });
    let next = async |mut subscription: Subscription| {
        subscription.lines.recv().await.map(|line| (line, subscription))
    };
    stream::unfold(Subscription { lines, control: control.clone() }, next).boxed()
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.lines.close();
        let _ = self.control.change(|state| state.monitors.retain(|one| !one.lines.is_closed()));
    }
}

impl<S: Subscriber> Layer<S> for Outputs {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let level = super::event_level(*event.metadata().level());
        if !self.lock().monitors.iter().any(|monitor| level <= monitor.level) {
            return;
        }
        let line = Line::of(event);
        for monitor in self.lock().monitors.iter_mut().filter(|monitor| level <= monitor.level) {
            monitor.send(&line);
        }
    }
}

impl Monitor {
    /// Sends a line, or drops it if the client's buffer is full. A slow client must not delay the
    /// node.
    fn send(&mut self, line: &Line) {
        let Ok(room) = self.lines.try_reserve() else {
            self.dropped += 1;
            return;
        };
        let mut text = String::new();
        if let dropped @ 1.. = std::mem::take(&mut self.dropped) {
            text =
                Line::warning(format!("the monitor dropped {dropped} lines")).render(self.format);
        }
        room.send((text + &line.render(self.format)).into());
    }
}

const MONITORS_MAX: usize = 64;
const WAITING_LINES_MAX: usize = 512;
