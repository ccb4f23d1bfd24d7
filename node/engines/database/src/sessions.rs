//! A bounded set of sessions to one database. It runs in a driver process if the program has them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use conclave_mount::EngineError;
use conclave_ports::Ports;
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::details::{Details, NodeFiles};
use crate::driver::{Action, Change, Driver, Failure, FailureKind, Login, Node, Session};
use crate::pool::{PROBE_TIME_MAX, TIME_MAX};

/// All that a driver process knows about a connection.
#[derive(Serialize, Deserialize)]
pub(crate) struct Settings {
    pub(crate) plugin_name: String,
    pub(crate) details: Details,
    pub(crate) files: NodeFiles,
    pub(crate) username: String,
    pub(crate) password: String,
    /// During a rotation, the database has one of two passwords. Empty otherwise.
    pub(crate) pending: String,
}

/// What a connection can do. Only `Exists` has a meaningful result.
#[derive(Serialize, Deserialize)]
pub(crate) enum Operation {
    Ping,
    Exists(Change),
    Apply(Change),
    /// Opens a session and closes it.
    LogIn(Login),
}

pub(crate) struct Sessions {
    driver: Arc<dyn Driver>,
    login: Login,
    pending: Option<Login>,
    permits: Semaphore,
    /// Revocations may run long, so they leave one session to other operations.
    revocations: Semaphore,
    idle: Mutex<Vec<Pooled>>,
    idle_max: usize,
    /// Zero for no limit.
    lifetime_max: Duration,
}

struct Pooled {
    session: Box<dyn Session>,
    opened: Duration,
    used: Duration,
}

impl Sessions {
    pub(crate) fn new(driver: Arc<dyn Driver>, settings: &Settings) -> Result<Self, EngineError> {
        let (open_max, idle_max) = sizes(&settings.details)?;
        driver.login().check_placeholders()?;
        let login = |password: &str| driver.login().fill(&settings.username, password);
        Ok(Self {
            login: login(&settings.password),
            pending: (!settings.pending.is_empty()).then(|| login(&settings.pending)),
            driver,
            permits: Semaphore::new(open_max),
            revocations: Semaphore::new((open_max - 1).max(1)),
            idle: Mutex::default(),
            idle_max,
            lifetime_max: settings.details.duration("max_connection_lifetime")?,
        })
    }

    /// The caller limits the time. A session that fails or is abandoned is closed, because its state
    /// is unknown.
    pub(crate) async fn run(&self, operation: &Operation, node: &Node) -> Result<bool, Failure> {
        let _revocation = match operation {
            Operation::LogIn(login) => return self.driver.connect(login, node).await.map(|_| true),
            Operation::Apply(change) if change.action == Action::Revoke => {
                self.revocations.acquire().await.ok()
            }
            _ => None,
        };
        let (mut pooled, _permit) = self.check_out(node).await?;
        let result = match operation {
            Operation::Exists(creation) => pooled.session.exists(creation).await,
            Operation::Apply(change) => pooled.session.apply(change).await.map(|()| true),
            Operation::Ping | Operation::LogIn(_) => pooled.session.ping().await.map(|()| true),
        }?;
        let mut idle = self.idle();
        if idle.len() < self.idle_max {
            idle.push(Pooled { used: node.ports.clock.monotonic(), ..pooled });
        }
        Ok(result)
    }

    async fn check_out(&self, node: &Node) -> Result<(Pooled, SemaphorePermit<'_>), Failure> {
        let permit = self.permits.acquire().await.expect("the semaphore is never closed");
        let (ports, now) = (&node.ports, node.ports.clock.monotonic());
        let is_young = |pooled: &Pooled| {
            self.lifetime_max.is_zero() || now.saturating_sub(pooled.opened) < self.lifetime_max
        };
        let reusable = self.idle().pop().filter(is_young);
        if let Some(mut pooled) = reusable {
            let is_fresh = now.saturating_sub(pooled.used) < UNCHECKED_TIME_MAX;
            if is_fresh || limited(ports, PROBE_TIME_MAX, pooled.session.ping()).await.is_ok() {
                return Ok((pooled, permit));
            }
            // The others have been idle for longer.
            self.idle().clear();
        }
        let session = limited(ports, TIME_MAX, self.connect(node)).await?;
        Ok((Pooled { session, opened: now, used: now }, permit))
    }

    /// Any failure may mean a wrong password: PgBouncer reports one as a protocol violation.
    async fn connect(&self, node: &Node) -> Result<Box<dyn Session>, Failure> {
        let first = match self.driver.connect(&self.login, node).await {
            Ok(session) => return Ok(session),
            Err(failure) => failure,
        };
        let Some(pending) = &self.pending else { return Err(first) };
        let second = self.driver.connect(pending, node).await;
        second.map_err(|second| if first.kind == FailureKind::Denied { second } else { first })
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Pooled>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Operation {
    /// The password that the operation sends, besides the connection's own.
    pub(crate) fn password(&self) -> Option<&str> {
        match self {
            Self::Ping => None,
            Self::Exists(change) | Self::Apply(change) => change.password.as_deref(),
            Self::LogIn(login) => Some(&login.password),
        }
    }
}

pub(crate) async fn limited<T>(
    ports: &Ports,
    limit: Duration,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    ports.within(limit, work).await.unwrap_or_else(|_| {
        Err(FailureKind::Unknown.with(format!("timed out after {} s", limit.as_secs())))
    })
}

/// The most open and idle sessions. As in Vault, a negative number means as many as possible open
/// sessions, and no idle ones.
fn sizes(details: &Details) -> Result<(usize, usize), EngineError> {
    let open = match details.integer("max_open_connections")? {
        0 => 4,
        number => usize::try_from(number).unwrap_or(SESSIONS_MAX).min(SESSIONS_MAX),
    };
    let idle = match details.integer("max_idle_connections")? {
        0 => open,
        number => usize::try_from(number).unwrap_or(0).min(open),
    };
    Ok((open, idle))
}

const SESSIONS_MAX: usize = 256;

/// A session that was used this recently is reused without a ping.
const UNCHECKED_TIME_MAX: Duration = Duration::from_millis(50);
