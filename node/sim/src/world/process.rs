//! A simulated process: a group of tasks that all stop at their current await point when it is
//! killed or paused.

use std::cell::RefCell;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use conclave_ports::Spawn;
use conclave_sim_runtime::SimRuntime;
use futures::future::{BoxFuture, Either};
use openraft::AsyncRuntime;
use tokio::sync::{Notify, oneshot};

use crate::invariants::Violation;
use crate::world::{World, lock, panic_message};

/// Finished tasks are removed from the task list each time it grows by this many.
const TASKS_BEFORE_SWEEP: usize = 1_024;

thread_local! {
    /// The process whose task is being polled. Spawned tasks inherit it.
    static CURRENT: RefCell<Option<Process>> = const { RefCell::new(None) };
}

/// A handle to a process. Clones refer to the same process.
#[derive(Clone)]
pub(crate) struct Process {
    inner: Arc<Inner>,
}

/// A weak reference to a process.
pub(crate) struct WeakProcess(Weak<Inner>);

impl WeakProcess {
    pub(crate) fn upgrade(&self) -> Option<Process> {
        self.0.upgrade().map(|inner| Process { inner })
    }
}

struct Inner {
    exited: AtomicBool,
    /// Wakes the callers of [`Process::run`] when the process is killed.
    exit: Notify,
    /// While the process is paused, the wakers of its tasks that are ready to run.
    paused: Mutex<Option<Vec<Waker>>>,
    tasks: Mutex<Tasks>,
    world: Weak<World>,
}

#[derive(Default)]
struct Tasks {
    live: Vec<Weak<dyn Task>>,
    sweep_at: usize,
}

/// A task that can be dropped from outside.
trait Task: Send + Sync {
    fn abort(&self);
}

impl Process {
    /// Starts a process without tasks.
    pub(crate) fn start(world: &Arc<World>) -> Self {
        let inner = Arc::new(Inner {
            exited: AtomicBool::new(false),
            exit: Notify::new(),
            paused: Mutex::default(),
            tasks: Mutex::default(),
            world: Arc::downgrade(world),
        });
        world.register_process(WeakProcess(Arc::downgrade(&inner)));
        Self { inner }
    }

    pub(crate) fn world(&self) -> Option<Arc<World>> {
        self.inner.world.upgrade()
    }

    /// The process whose task is being polled.
    pub(crate) fn current() -> Option<Self> {
        CURRENT.with(|current| current.borrow().clone())
    }

    /// Stops the process. Its tasks are never polled again, and its disk operations fail.
    pub(crate) fn kill(&self) {
        self.inner.exited.store(true, Ordering::Relaxed);
        self.inner.exit.notify_waiters();
    }

    /// Suspends all tasks, as `SIGSTOP` does. The clocks keep running.
    pub(crate) fn pause(&self) {
        lock(&self.inner.paused).get_or_insert_default();
    }

    pub(crate) fn resume(&self) {
        let ready = lock(&self.inner.paused).take();
        ready.into_iter().flatten().for_each(Waker::wake);
    }

    pub(crate) fn has_exited(&self) -> bool {
        self.inner.exited.load(Ordering::Relaxed)
    }

    /// Kills the process and drops its tasks, in the order in which they were spawned.
    pub(crate) fn reap(&self) {
        self.kill();
        let tasks = std::mem::take(&mut self.tasks().live);
        for task in tasks.iter().filter_map(Weak::upgrade) {
            task.abort();
        }
    }

    /// Wraps `future` so that it belongs to this process.
    pub(crate) fn attach<F: Future + Send + 'static>(&self, future: F) -> ProcessFuture<F> {
        let slot = Arc::new(Slot { future: Mutex::new(Some(Box::pin(future))) });
        let task: Arc<dyn Task> = slot.clone();
        let mut tasks = self.tasks();
        if tasks.live.len() >= tasks.sweep_at {
            tasks.live.retain(|task| task.strong_count() > 0);
            tasks.sweep_at = tasks.live.len() + TASKS_BEFORE_SWEEP;
        }
        tasks.live.push(Arc::downgrade(&task));
        ProcessFuture { process: self.clone(), slot }
    }

    /// Runs `future` as a task of this process. Returns `None` if the process exits first.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let exit = std::pin::pin!(self.inner.exit.notified());
        if self.has_exited() {
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        let task = self.attach(async move {
            // The caller may have been cancelled.
            drop(sender.send(future.await));
        });
        drop(SimRuntime::spawn(task));
        match futures::future::select(receiver, exit).await {
            Either::Left((result, _)) => result.ok(),
            Either::Right(_) => None,
        }
    }

    /// A random duration for one piece of blocking work.
    pub(crate) fn blocking_time(&self) -> Duration {
        self.world().map_or(Duration::ZERO, |world| world.blocking_time())
    }

    fn tasks(&self) -> std::sync::MutexGuard<'_, Tasks> {
        lock(&self.inner.tasks)
    }

    fn report_panic(&self, payload: &(dyn std::any::Any + Send)) {
        if let Some(world) = self.world() {
            world.report(Violation::new("no task panics", panic_message(payload)));
        }
    }
}

impl Spawn for Process {
    fn spawn(&self, _name: &'static str, task: BoxFuture<'static, ()>) {
        if !self.has_exited() {
            drop(SimRuntime::spawn(self.attach(task)));
        }
    }
}

struct Slot<F> {
    /// `None` while the future is being polled, and after it has finished or was aborted.
    future: Mutex<Option<Pin<Box<F>>>>,
}

impl<F> Slot<F> {
    fn take(&self) -> Option<Pin<Box<F>>> {
        lock(&self.future).take()
    }

    fn put(&self, future: Pin<Box<F>>) {
        *lock(&self.future) = Some(future);
    }
}

impl<F: Send> Task for Slot<F> {
    fn abort(&self) {
        drop(self.take());
    }
}

/// A future that belongs to a process. It stays pending forever once the process has exited.
pub(crate) struct ProcessFuture<F> {
    process: Process,
    slot: Arc<Slot<F>>,
}

impl<F: Future> Future for ProcessFuture<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        if self.process.has_exited() {
            return Poll::Pending;
        }
        if let Some(ready) = &mut *lock(&self.process.inner.paused) {
            ready.push(context.waker().clone());
            return Poll::Pending;
        }
        let Some(mut future) = self.slot.take() else { return Poll::Pending };
        let before = CURRENT.with(|current| current.borrow_mut().replace(self.process.clone()));
        let polled = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            future.as_mut().poll(context)
        }));
        CURRENT.with(|current| *current.borrow_mut() = before);
        match polled {
            Ok(Poll::Ready(output)) => Poll::Ready(output),
            Ok(Poll::Pending) => {
                if !self.process.has_exited() {
                    self.slot.put(future);
                }
                Poll::Pending
            }
            Err(payload) => {
                self.process.report_panic(&*payload);
                std::panic::resume_unwind(payload)
            }
        }
    }
}
