//! The node's record of one child: its instances and its calls in flight.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};
use tokio::sync::{Notify, mpsc};

use crate::frame::{CALLBACK_BYTES_MAX, CALLBACKS_MAX, Frame, Kind};
use crate::placement::Suspect;
use crate::{CallError, Exit, lock};

pub(crate) struct Child {
    /// Bounded by the limits on calls and callbacks.
    outbox: mpsc::UnboundedSender<Frame>,
    pub(crate) stopping: Notify,
    /// Set once the process has started.
    pub(crate) pid: OnceLock<Pid>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    last_id: u64,
    /// The client and its name, by instance.
    instances: BTreeMap<u64, (u64, String)>,
    /// A cancelled call stays until the child confirms it, so that a hang can be attributed.
    calls: BTreeMap<u64, Pending>,
    used: Duration,
    missed_pings: u32,
    exit: Option<Exit>,
}

struct Pending {
    instance: u64,
    bytes: usize,
    callbacks: usize,
    events: mpsc::UnboundedSender<Frame>,
}

/// A client's instance in a child. Dropping it closes the instance.
pub(crate) struct Attachment {
    pub(crate) child: Arc<Child>,
    instance: u64,
}

/// A call in flight. Dropping it cancels the call.
pub(crate) struct Call {
    attachment: Arc<Attachment>,
    id: u64,
    events: mpsc::UnboundedReceiver<Frame>,
}

impl Child {
    pub(crate) fn new(now: Duration) -> (Arc<Self>, mpsc::UnboundedReceiver<Frame>) {
        let (outbox, frames) = mpsc::unbounded_channel();
        let state = Mutex::new(State { used: now, ..State::default() });
        (Arc::new(Self { outbox, stopping: Notify::new(), pid: OnceLock::new(), state }), frames)
    }

    pub(crate) fn attach(self: &Arc<Self>, client: u64, name: &str, setup: &[u8]) -> Attachment {
        let mut state = lock(&self.state);
        state.last_id += 1;
        let instance = state.last_id;
        state.instances.insert(instance, (client, name.to_owned()));
        self.send(Frame { body: setup.to_vec(), ..Frame::new(Kind::Open, instance) });
        Attachment { child: self.clone(), instance }
    }

    /// Handles a frame from the child. Each must be one that the node is waiting for.
    pub(crate) fn receive(&self, frame: Frame) -> Result<(), Exit> {
        let mut state = lock(&self.state);
        match frame.kind {
            Kind::Ping if state.missed_pings > 0 => state.missed_pings = 0,
            Kind::Done | Kind::Failed => {
                drop(state.calls.remove(&frame.id).ok_or(Exit::Protocol)?.events.send(frame));
            }
            Kind::Callback => {
                let call = state.calls.get_mut(&frame.target).ok_or(Exit::Protocol)?;
                call.callbacks += 1;
                if call.callbacks > CALLBACKS_MAX || frame.body.len() > CALLBACK_BYTES_MAX {
                    return Err(Exit::Protocol);
                }
                drop(call.events.send(frame));
            }
            _ => return Err(Exit::Protocol),
        }
        Ok(())
    }

    /// Runs once a second. Beats are counted rather than timed, so a suspended machine kills nothing.
    ///
    /// A child that hangs ends itself, unless a signal has stopped it. Any other silent child is
    /// probably waiting for a CPU, and gets more time.
    pub(crate) fn heartbeat(&self) -> Result<(), Exit> {
        let mut state = lock(&self.state);
        if state.missed_pings == 0 {
            self.send(Frame::new(Kind::Ping, 0));
        }
        state.missed_pings += 1;
        let is_hung = state.missed_pings > MISSED_PINGS_MAX
            || (state.missed_pings > MISSED_PINGS_STOPPED_MAX && self.is_stopped());
        if is_hung { Err(Exit::Hung) } else { Ok(()) }
    }

    fn is_stopped(&self) -> bool {
        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        self.pid.get().is_some_and(|pid| matches!(waitid(WaitId::Pid(*pid), options), Ok(Some(_))))
    }

    /// The number of calls in flight, and when the last one began.
    pub(crate) fn load(&self) -> (usize, Duration) {
        let state = lock(&self.state);
        (state.calls.len(), state.used)
    }

    pub(crate) fn is_unused(&self, now: Duration) -> bool {
        let state = lock(&self.state);
        state.calls.is_empty() && (state.instances.is_empty() || now > state.used + IDLE_TIME_MAX)
    }

    pub(crate) fn has_ended(&self) -> bool {
        lock(&self.state).exit.is_some()
    }

    /// Fails the calls in flight, and returns the clients that were open.
    pub(crate) fn end(&self, exit: &Exit) -> Vec<Suspect> {
        let mut state = lock(&self.state);
        state.exit = Some(exit.clone());
        let calls = std::mem::take(&mut state.calls);
        let busy: BTreeSet<u64> = calls.values().map(|call| call.instance).collect();
        let suspect = |(instance, (client, name)): (&u64, &(u64, String))| Suspect {
            name: name.clone(),
            client: *client,
            is_busy: busy.contains(instance),
        };
        state.instances.iter().map(suspect).collect()
    }

    /// A child that has ended receives nothing; its calls learn of that from [`Self::end`].
    fn send(&self, frame: Frame) {
        drop(self.outbox.send(frame));
    }
}

impl Attachment {
    pub(crate) fn call(self: Arc<Self>, request: &[u8], now: Duration) -> Result<Call, CallError> {
        let mut state = lock(&self.child.state);
        let bytes: usize = state.calls.values().map(|call| call.bytes).sum();
        if state.calls.len() >= CALLS_MAX || bytes >= REQUEST_BYTES_MAX {
            return Err(CallError::Busy);
        }
        (state.last_id, state.used) = (state.last_id + 1, now);
        let (id, instance) = (state.last_id, self.instance);
        let (sender, events) = mpsc::unbounded_channel();
        state
            .calls
            .insert(id, Pending { instance, bytes: request.len(), callbacks: 0, events: sender });
        self.child.send(Frame { kind: Kind::Call, id, target: instance, body: request.to_vec() });
        drop(state);
        Ok(Call { attachment: self, id, events })
    }
}

impl Drop for Attachment {
    fn drop(&mut self) {
        lock(&self.child.state).instances.remove(&self.instance);
        self.child.send(Frame::new(Kind::Close, self.instance));
    }
}

impl Call {
    /// Waits for the response, and serves the call's callbacks meanwhile.
    pub(crate) async fn response<F: Future<Output = Vec<u8>>>(
        mut self,
        callback: impl Fn(Vec<u8>) -> F,
    ) -> Result<Vec<u8>, CallError> {
        let child = self.attachment.child.clone();
        let mut callbacks = FuturesUnordered::new();
        loop {
            tokio::select! {
                event = self.events.recv() => match event {
                    Some(Frame { kind: Kind::Done, body, .. }) => return Ok(body),
                    Some(Frame { kind: Kind::Callback, id, body, .. }) => {
                        callbacks.push(callback(body).map(move |body| (id, body)));
                    }
                    Some(_) => return Err(CallError::Panicked),
                    None => break,
                },
                Some((id, body)) = callbacks.next() => {
                    child.send(Frame { body, ..Frame::new(Kind::Callback, id) });
                }
            }
        }
        let exit = lock(&child.state).exit.clone();
        Err(CallError::Ended(exit.unwrap_or(Exit::Stopped)))
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let child = &self.attachment.child;
        if lock(&child.state).calls.contains_key(&self.id) {
            child.send(Frame::new(Kind::Cancel, self.id));
        }
    }
}

const CALLS_MAX: usize = 1024;
/// Of all calls in flight, which the node buffers while the child does not read.
const REQUEST_BYTES_MAX: usize = 16 << 20;
const MISSED_PINGS_MAX: u32 = 60;
const MISSED_PINGS_STOPPED_MAX: u32 = 5;
const IDLE_TIME_MAX: Duration = Duration::from_secs(300);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_child_may_send_only_what_the_node_waits_for() {
        let (child, _frames) = Child::new(Duration::ZERO);
        let call = Arc::new(child.attach(1, "a", b"")).call(b"", Duration::ZERO).unwrap();
        let callback = |bytes| {
            child.receive(Frame {
                kind: Kind::Callback,
                id: 0,
                target: call.id,
                body: vec![0; bytes],
            })
        };
        assert_eq!(callback(CALLBACK_BYTES_MAX + 1), Err(Exit::Protocol));
        assert_eq!((0..1000).take_while(|_| callback(1).is_ok()).count(), CALLBACKS_MAX - 1);
        assert_eq!(child.receive(Frame::new(Kind::Done, call.id)), Ok(()));
        for kind in [Kind::Done, Kind::Failed, Kind::Ping, Kind::Callback, Kind::Call] {
            assert_eq!(child.receive(Frame::new(kind, call.id)), Err(Exit::Protocol), "{kind:?}");
        }
    }

    #[test]
    fn a_silent_child_that_could_run_gets_a_minute() {
        let (child, _frames) = Child::new(Duration::ZERO);
        let beats = || (0..1000).take_while(|_| child.heartbeat().is_ok()).count();
        assert_eq!(beats(), 60);
        child.receive(Frame::new(Kind::Ping, 0)).unwrap();
        assert_eq!(beats(), 60);
    }

    #[test]
    fn a_child_is_unused_when_idle_or_without_clients() {
        let (child, _frames) = Child::new(Duration::ZERO);
        let attachment = Arc::new(child.attach(1, "a", b""));
        assert!(!child.is_unused(IDLE_TIME_MAX) && child.is_unused(IDLE_TIME_MAX * 2));
        let id = attachment.call(b"", Duration::ZERO).unwrap().id;
        assert!(!child.is_unused(IDLE_TIME_MAX * 2), "the cancellation is unconfirmed");
        child.receive(Frame::new(Kind::Failed, id)).unwrap();
        assert!(child.is_unused(Duration::ZERO));
    }
}
