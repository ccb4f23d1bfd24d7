//! A node's plugin processes: who shares one, how many may run, and when one may restart.

use std::any::Any;
use std::io;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use conclave_mount::catalog::{self, Launcher, PluginType, Program};
use conclave_mount::{Context, EngineError};
use conclave_ports::Ports;
use conclave_supervisor::{Exit, Namespace, back_off};
use futures::future::{BoxFuture, FutureExt as _, TryFutureExt as _};

use crate::executable::Executables;
use crate::output::Output;
use crate::process::{KIND, Launch, Process, State};
use crate::{Instance, PluginError, Settings, lock, probe, validate_program};

/// Starts plugins for an unsealed node. Dropping it kills them.
pub struct PluginHost {
    settings: Settings,
    ports: Ports,
    executables: Arc<Executables>,
    groups: Mutex<Vec<Arc<Group>>>,
    processes: Mutex<Vec<(Arc<Group>, State)>>,
}

/// The processes of one registered program in one namespace.
struct Group {
    kind: PluginType,
    name: String,
    program: Program,
    namespace: Namespace,
    /// The process of a multiplexed plugin. The lock is held while any process starts.
    shared: tokio::sync::Mutex<Weak<Process>>,
    last_crash: Mutex<Option<Crash>>,
}

#[derive(Clone)]
struct Crash {
    exit: Exit,
    time: Duration,
    /// Including the recent ones before it.
    count: u32,
}

impl PluginHost {
    /// Starts no process yet. The program must have called [`enable`](crate::enable).
    pub fn new(settings: Settings, ports: Ports) -> Self {
        let executables = Arc::new(Executables::new(settings.directory.clone()));
        Self { settings, ports, executables, groups: Mutex::default(), processes: Mutex::default() }
    }

    /// The host of the node that runs a handler.
    ///
    /// # Errors
    /// The node has no plugin directory.
    pub fn of(cx: &mut Context<'_>) -> Result<Arc<Self>, EngineError> {
        let host: Arc<dyn Any + Send + Sync> = cx.plugin_host().ok_or_else(catalog::disabled)?;
        host.downcast().map_err(|_| catalog::disabled())
    }

    /// Checks that this node has the program's file. An unchanged file is not read again.
    ///
    /// # Errors
    /// The file is missing, is outside the plugin directory, or has another checksum.
    pub async fn verify(&self, program: &Program) -> Result<(), PluginError> {
        self.with_file(program, Executables::verify).await
    }

    /// Runs the program briefly, and returns the version that it reports, which may be empty.
    ///
    /// # Errors
    /// It does not start, or is of another type.
    pub async fn probe(
        &self,
        kind: PluginType,
        name: &str,
        program: &Program,
    ) -> Result<String, PluginError> {
        let group = Group::new(kind, name, program, &Namespace::new([0; 16], ""));
        let process = Arc::new(self.start(&group, |_| {}).await?);
        probe::version(&Instance::new(process, kind.as_str(), self.ports.clone()), kind).await
    }

    /// Opens an instance, and starts a process unless the namespace has one to share.
    ///
    /// # Errors
    /// The program does not start, or may not start now.
    pub async fn open(
        &self,
        kind: PluginType,
        name: &str,
        program: &Program,
        namespace: &Namespace,
    ) -> Result<Instance, PluginError> {
        let group = self.group(Group::new(kind, name, program, namespace));
        let mut shared = group.shared.lock().await;
        let current = shared.upgrade().filter(|process| process.outdated_since.get().is_none());
        let process = match current.filter(|process| process.state.is_running()) {
            Some(process) => process,
            None => {
                let delay = group.restart_delay(self.ports.clock.monotonic())?;
                self.ports.clock.sleep(delay).await;
                let (owner, clock) = (group.clone(), self.ports.clock.clone());
                let on_exit = move |exit: &Exit| owner.record(exit, clock.monotonic());
                Arc::new(self.start(&group, on_exit).await?)
            }
        };
        if process.is_multiplexed {
            *shared = Arc::downgrade(&process);
        }
        Ok(Instance::new(process, kind.as_str(), self.ports.clone()))
    }

    /// Kills the processes of the plugins with this name, and ends their back-off.
    pub fn stop(&self, name: &str) {
        self.stop_if(|group| group.name == name);
    }

    /// Kills all processes.
    pub fn stop_all(&self) {
        self.stop_if(|_| true);
    }

    fn stop_if(&self, matches: impl Fn(&Group) -> bool) {
        lock(&self.groups).retain(|group| !matches(group));
        for (_, state) in lock(&self.processes).extract_if(.., |(group, _)| matches(group)) {
            state.end(Exit::Stopped);
        }
    }

    /// The known group that equals `new`, or else `new`.
    fn group(&self, new: Arc<Group>) -> Arc<Group> {
        let (mut groups, now) = (lock(&self.groups), self.ports.clock.monotonic());
        groups.retain(|group| Arc::strong_count(group) > 1 || group.recent_crash(now).is_some());
        groups.iter().find(|group| group.key() == new.key()).cloned().unwrap_or_else(|| {
            groups.push(new.clone());
            new
        })
    }

    async fn start(
        &self,
        group: &Arc<Group>,
        on_exit: impl FnOnce(&Exit) + Send + 'static,
    ) -> Result<Process, PluginError> {
        let executable = self.with_file(&group.program, Executables::load).await?;
        let sandbox = self.settings.sandbox(&group.program, self.ports.random());
        let (state, ports) = (self.admit(group)?, self.ports.clone());
        let output =
            Output::new(&group.name, group.namespace.path(), self.settings.log_output).into();
        Launch { kind: group.kind, sandbox, output, executable, state, ports }.start(on_exit).await
    }

    /// Tenants cannot use up the root namespace's processes, nor one tenant those of all.
    fn admit(&self, group: &Arc<Group>) -> Result<State, PluginError> {
        let (mut processes, tenant) = (lock(&self.processes), group.namespace.tenant());
        processes.retain(|(_, state)| state.is_running());
        let owners = || processes.iter().map(|(group, _)| group.namespace.tenant());
        if owners().filter(|owner| owner.is_empty() == tenant.is_empty()).count() >= PROCESSES_MAX {
            return Err(PluginError::Busy(PROCESSES_MAX));
        }
        if !tenant.is_empty()
            && owners().filter(|owner| *owner == tenant).count() >= TENANT_PROCESSES_MAX
        {
            return Err(PluginError::Busy(TENANT_PROCESSES_MAX));
        }
        let state = State::default();
        processes.push((group.clone(), state.clone()));
        Ok(state)
    }

    async fn with_file<T: Send + 'static>(
        &self,
        program: &Program,
        work: fn(&Executables, &Program) -> io::Result<T>,
    ) -> Result<T, PluginError> {
        validate_program(program)?;
        let (executables, copy) = (self.executables.clone(), program.clone());
        let result = tokio::task::spawn_blocking(move || work(&executables, &copy)).await;
        result.map_err(|_| PluginError::Stopped)?.map_err(|error| unusable(program, &error))
    }
}

impl Launcher for PluginHost {
    fn database_timeout(&self) -> Option<Duration> {
        self.settings.database_timeout
    }

    fn validate(&self, program: &Program) -> Result<(), EngineError> {
        validate_program(program)?;
        self.executables.open(&program.command).map_err(|error| unusable(program, &error))?;
        Ok(())
    }

    fn verify<'a>(&'a self, program: &'a Program) -> BoxFuture<'a, Result<(), EngineError>> {
        self.verify(program).err_into().boxed()
    }

    fn probe<'a>(
        &'a self,
        kind: PluginType,
        name: &'a str,
        program: &'a Program,
    ) -> BoxFuture<'a, Result<String, EngineError>> {
        self.probe(kind, name, program).err_into().boxed()
    }
}

impl Drop for PluginHost {
    fn drop(&mut self) {
        self.stop_all();
    }
}

impl Group {
    fn new(kind: PluginType, name: &str, program: &Program, namespace: &Namespace) -> Arc<Self> {
        let (name, program, namespace) = (name.to_owned(), program.clone(), namespace.clone());
        let (shared, last_crash) = Default::default();
        Arc::new(Self { kind, name, program, namespace, shared, last_crash })
    }

    fn key(&self) -> (PluginType, &str, &Program, &Namespace) {
        (self.kind, &self.name, &self.program, &self.namespace)
    }

    fn record(&self, exit: &Exit, now: Duration) {
        if *exit == Exit::Stopped {
            return;
        }
        exit.count(KIND);
        tracing::warn!(plugin = self.name, namespace = self.namespace.path(), "a plugin {exit}");
        let count = self.recent_crash(now).map_or(1, |crash| crash.count.saturating_add(1));
        *lock(&self.last_crash) = Some(Crash { exit: exit.clone(), time: now, count });
    }

    fn recent_crash(&self, now: Duration) -> Option<Crash> {
        lock(&self.last_crash).clone().filter(|crash| now < crash.time + BACK_OFF_RESET_TIME)
    }

    /// One bad request can cause a panic, so that only delays the others. Failed starts, hangs and
    /// exhausted memory cost the node more, and are refused for a growing time.
    fn restart_delay(&self, now: Duration) -> Result<Duration, PluginError> {
        let Some(Crash { exit, time, count }) = self.recent_crash(now) else {
            return Ok(Duration::ZERO);
        };
        if matches!(exit, Exit::Crashed(_)) {
            return Ok((time + back_off(count).min(PANIC_DELAY)).saturating_sub(now));
        }
        let wait = (time + back_off(count)).saturating_sub(now);
        if wait.is_zero() { Ok(wait) } else { Err(PluginError::BackingOff { exit, wait }) }
    }
}

fn unusable(program: &Program, error: &io::Error) -> PluginError {
    PluginError::Invalid(format!("cannot use the plugin file {:?}: {error}", program.command))
}

/// For the root namespace, and for all others together.
const PROCESSES_MAX: usize = 256;
const TENANT_PROCESSES_MAX: usize = 32;
const PANIC_DELAY: Duration = Duration::from_secs(1);
const BACK_OFF_RESET_TIME: Duration = Duration::from_secs(300);
