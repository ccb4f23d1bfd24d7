//! The child's side: it confines itself, then serves calls until its standard input ends.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use conclave_ports::Ports;
use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::{AbortHandle, BoxFuture, abortable};
use rustix::process::{Resource, Rlimit, getppid, getrlimit, setrlimit};
use tokio::io::BufReader;
use tokio::net::unix::pipe;
use tokio::signal::unix::{SignalKind, signal};

use crate::dedicated::exit;
use crate::frame::{CALLBACK_BYTES_MAX, CALLBACKS_MAX, Frame, Kind};
use crate::process::PROGRAM;
use crate::watchdog::{CHECK_INTERVAL, HUNG_STATUS, Pulse, Watchdog};
use crate::{ARGUMENT, Supervisor, lock, resident};

/// The counterpart of a [`Client`](crate::Client) in the child.
pub trait Instance: Send + Sync {
    /// Handles one request. Calls run concurrently on one thread. A child whose thread is blocked or
    /// computes for five seconds, or that responds with more than 64 KiB, is killed.
    fn call(&self, request: Vec<u8>, parent: Parent) -> BoxFuture<'_, Vec<u8>>;
}

/// A call's access to the node.
pub struct Parent {
    link: Arc<Link>,
    call: u64,
    requests: AtomicUsize,
}

/// Creates an instance from its client's setup message.
type Open = fn(&[u8], &Ports) -> Arc<dyn Instance>;

/// Its lock keeps the main thread's reports from splitting a frame.
type Output = Arc<Mutex<File>>;

struct Link {
    output: Output,
    calls: Mutex<BTreeMap<u64, AbortHandle>>,
    /// The last callback's id, and the open callbacks with their calls.
    callbacks: Mutex<(u64, BTreeMap<u64, Waiter>)>,
}

type Waiter = (u64, oneshot::Sender<Vec<u8>>);

/// In a child of `supervisor`, serves its calls and exits. In any other process, enables the
/// supervisor, if `/proc` is mounted, and returns. **Call it at the start of `main`.**
pub fn serve_if_child(supervisor: &Supervisor, open: Open) {
    crate::self_test::run_if_child();
    if !std::env::args_os().skip(1).eq([ARGUMENT, supervisor.kind]) {
        supervisor.enabled.store(std::fs::exists(PROGRAM).unwrap_or(false), Ordering::Relaxed);
        return;
    }
    let node = getppid();
    // The main thread's stack may be unlimited.
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    let (pulse, mut watchdog) = (Arc::new(Pulse::default()), Watchdog::default());
    let shared = pulse.clone();
    let Ok((input, output)) = confine(supervisor.runs_libraries) else { exit(1) };
    let reports = output.clone();
    let serving = thread.spawn(move || serve(open, shared, input, output));
    let mut reported = 0;
    // A serving thread that is stuck would not notice that the node has died.
    while serving.as_ref().is_ok_and(|thread| !thread.is_finished()) && getppid() == node {
        if watchdog.is_hung(&pulse) {
            exit(HUNG_STATUS);
        }
        for _ in 0..CHECK_INTERVAL.as_millis() / MEMORY_INTERVAL.as_millis() {
            report_memory(&reports, &mut reported);
            std::thread::sleep(MEMORY_INTERVAL);
        }
    }
    exit(1);
}

impl Parent {
    /// Sends `body` to the caller's callback. Returns `None` if it exceeds 512 bytes, after 64
    /// requests, or if the call has ended.
    pub async fn request(&self, body: Vec<u8>) -> Option<Vec<u8>> {
        if body.len() > CALLBACK_BYTES_MAX
            || self.requests.fetch_add(1, Ordering::Relaxed) >= CALLBACKS_MAX
            || !lock(&self.link.calls).contains_key(&self.call)
        {
            return None;
        }
        let (sender, response) = oneshot::channel();
        let id = {
            let (last, waiters) = &mut *lock(&self.link.callbacks);
            *last += 1;
            waiters.insert(*last, (self.call, sender));
            *last
        };
        self.link.send(&Frame { kind: Kind::Callback, id, target: self.call, body });
        response.await.ok()
    }
}

/// A child measures itself: it is not dumpable, so `hidepid` hides it from the node.
fn report_memory(output: &Output, reported: &mut u64) {
    let bytes = resident::bytes("self", 0);
    if std::mem::replace(reported, bytes) != bytes {
        _ = lock(output).write_all(&Frame::new(Kind::Memory, bytes).encode());
    }
}

/// Returns the pipes from and to the node.
fn confine(runs_libraries: bool) -> io::Result<(OwnedFd, Output)> {
    harden()?;
    let input = io::stdin().as_fd().try_clone_to_owned()?;
    let output = io::stdout().as_fd().try_clone_to_owned()?;
    if runs_libraries {
        let null = File::options().read(true).write(true).open("/dev/null")?;
        rustix::stdio::dup2_stdin(&null)?;
        rustix::stdio::dup2_stdout(&null)?;
        rustix::stdio::dup2_stderr(&null)?;
    } else {
        lower_limit(Resource::Data, MEMORY_BYTES_MAX)?;
    }
    Ok((input, Arc::new(Mutex::new(output.into()))))
}

pub(crate) fn harden() -> io::Result<()> {
    crate::panics::install_hook();
    conclave_memory::close_inherited_descriptors()?;
    // These files belong to root once the process is hardened. Neither is essential.
    _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    _ = std::fs::write("/proc/self/comm", "conclave-child");
    drop(conclave_memory::harden_process());
    Ok(())
}

pub(crate) fn lower_limit(resource: Resource, limit: u64) -> io::Result<()> {
    let limit = Some(getrlimit(resource).current.unwrap_or(u64::MAX).min(limit));
    Ok(setrlimit(resource, Rlimit { current: limit, maximum: limit })?)
}

fn serve(open: Open, pulse: Arc<Pulse>, input: OwnedFd, output: Output) {
    pulse.attach();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let served = runtime.and_then(|runtime| runtime.block_on(receive(open, pulse, input, output)));
    exit(served.is_err().into());
}

async fn receive(open: Open, pulse: Arc<Pulse>, input: OwnedFd, output: Output) -> io::Result<()> {
    // Service managers and terminals signal every process, but the node still has requests to finish.
    for kind in [SignalKind::hangup(), SignalKind::interrupt(), SignalKind::terminate()] {
        drop(signal(kind)?);
    }
    let input = pipe::Receiver::from_owned_fd(input)?;
    let link = Arc::new(Link { output, calls: Mutex::default(), callbacks: Mutex::default() });
    let (mut input, ports) = (BufReader::new(input), conclave_system::ports());
    let clock = ports.clock.clone();
    let beating = async move {
        loop {
            pulse.beat();
            clock.sleep(CHECK_INTERVAL).await;
        }
    };
    ports.spawn.spawn("pulse", beating.boxed());
    let mut instances = BTreeMap::new();
    while let Some(frame) = Frame::read(&mut input, usize::MAX).await.map_err(io::Error::other)? {
        match frame.kind {
            Kind::Open => {
                let opened = catch_unwind(AssertUnwindSafe(|| open(&frame.body, &ports)));
                instances.extend(opened.ok().map(|instance| (frame.id, instance)));
            }
            Kind::Close => drop(instances.remove(&frame.id)),
            Kind::Call => match instances.get(&frame.target) {
                Some(instance) => link.start(instance.clone(), frame, &ports),
                None => link.send(&Frame::new(Kind::Failed, frame.id)),
            },
            Kind::Cancel => {
                lock(&link.calls).get(&frame.id).into_iter().for_each(AbortHandle::abort)
            }
            Kind::Callback => {
                if let Some((_, waiter)) = lock(&link.callbacks).1.remove(&frame.id) {
                    drop(waiter.send(frame.body));
                }
            }
            Kind::Ping => link.send(&frame),
            Kind::Done | Kind::Failed | Kind::Memory => {
                return Err(io::ErrorKind::InvalidData.into());
            }
        }
    }
    Ok(())
}

impl Link {
    /// Every call ends with one frame, also if it is cancelled.
    fn start(self: &Arc<Self>, instance: Arc<dyn Instance>, call: Frame, ports: &Ports) {
        let (link, id) = (self.clone(), call.id);
        let parent = Parent { link: self.clone(), call: id, requests: AtomicUsize::new(0) };
        let (work, handle) = abortable(async move { instance.call(call.body, parent).await });
        lock(&self.calls).insert(id, handle);
        let task = AssertUnwindSafe(work).catch_unwind().map(move |outcome| {
            lock(&link.calls).remove(&id);
            lock(&link.callbacks).1.retain(|_, (call, _)| *call != id);
            link.send(&match outcome {
                Ok(Ok(body)) => Frame { body, ..Frame::new(Kind::Done, id) },
                _ => Frame::new(Kind::Failed, id),
            });
        });
        ports.spawn.spawn("call", task.boxed());
    }

    /// Blocks, which is brief: the node always reads. If it has gone, the main thread exits.
    fn send(&self, frame: &Frame) {
        _ = lock(&self.output).write_all(&frame.encode());
    }
}

/// Counts the heap and the stacks of threads, but not the program's code.
const MEMORY_BYTES_MAX: u64 = 256 << 20;
const MEMORY_INTERVAL: Duration = Duration::from_millis(50);
const STACK_BYTES: usize = 4 << 20;
