//! The new cluster, which has no other writer.
//!
//! Direct writes share a transaction, so that hundreds of them need one commit. A transaction has
//! no savepoints. When a write fails, the transaction is therefore dropped, and the earlier writes
//! run again in a new one.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;
use std::time::Duration;

use conclave_barrier::{CommitOutcome, NamespaceId, Transaction};
use conclave_core::{Core, PassCodes, ReadLevel, Request, Response, Token};
use conclave_kernel::closed_object::ClosedObject;
use conclave_kernel::mounts::MountRecord;
use conclave_kernel::{Kernel, Settings, errors, transaction};
use conclave_mount::{EngineError, ErrorCode, Operation};
use serde_json::Value;

use crate::journal::Journal;
use crate::{Error, Result};

/// What only Vault's configuration file has.
#[derive(Default)]
#[non_exhaustive]
pub struct VaultSettings {
    /// Its lease TTLs and lockouts; `None` if the file is not known.
    pub settings: Option<Settings>,
    /// Its `api_addr`, which identity tokens name as their issuer.
    pub api_addr: Option<String>,
}

pub(crate) struct Target {
    pub(crate) vault: VaultSettings,
    core: Arc<Core>,
    root_token: Token,
    /// When the import began, in cluster time.
    pub(crate) started_ms: u64,
    pub(crate) journal: Rc<Journal>,
    /// The writes that close objects at the end of the import.
    closings: RefCell<Vec<Write>>,
    /// The writes that are not committed yet.
    writes: RefCell<Vec<Write>>,
    /// The transaction that holds exactly those writes, with its cluster time.
    open: RefCell<Option<(Transaction, u64)>>,
}

struct Write {
    /// The path of its object, for the report.
    path: String,
    run: Box<Change>,
}

type Change = dyn Fn(&Kernel, &mut Transaction, u64) -> Result<(), EngineError>;

impl Target {
    pub(crate) fn new(
        core: Arc<Core>,
        root_token: &str,
        journal: Rc<Journal>,
        vault: VaultSettings,
    ) -> Result<Self> {
        let (_, started_ms) = block_on(transaction::begin(core.barrier()))?;
        let root_token = Token::new(root_token.into());
        let (closings, writes, open) = Default::default();
        Ok(Self { vault, core, root_token, started_ms, journal, closings, writes, open })
    }

    pub(crate) fn kernel(&self) -> &Kernel {
        self.core.kernel()
    }

    /// Sends a request as root, after all earlier writes. Returns the response's data, and adds its
    /// warnings to the object in progress.
    pub(crate) fn request(
        &self,
        operation: Operation,
        namespace: &str,
        path: &str,
        body: &Value,
    ) -> Result<Value> {
        self.flush()?;
        let response =
            block_on(self.core.execute(&self.as_root(operation, namespace, path, body)))?;
        response.warnings.iter().for_each(|warning| self.journal.note(warning));
        Ok(serde_json::from_slice(&response.data.unwrap_or_default()).unwrap_or_default())
    }

    /// Sends a request without waiting for earlier writes, and reports nothing.
    pub(crate) async fn execute(&self, request: &Request) -> Result<Response, EngineError> {
        Box::pin(self.core.execute(request)).await
    }

    /// Like [`request`](Self::request) for a write, which is not committed.
    pub(crate) fn try_request(
        &self,
        operation: Operation,
        namespace: &str,
        path: &str,
        body: &Value,
    ) -> Result<Transaction> {
        self.flush()?;
        Ok(block_on(self.core.try_write(&self.as_root(operation, namespace, path, body)))?)
    }

    /// A transaction that sees all earlier writes, and is not committed.
    pub(crate) fn scratch(&self, namespace: NamespaceId) -> Result<Transaction> {
        self.flush()?;
        let (mut tx, _) = self.begin()?;
        self.kernel().enter(&mut tx, namespace)?;
        Ok(tx)
    }

    /// Queues an object for [`close_objects`](Self::close_objects).
    pub(crate) fn close_later(
        &self,
        namespace: NamespaceId,
        mount: Option<Arc<MountRecord>>,
        path: &str,
        object: ClosedObject,
    ) {
        let path = path.to_owned();
        let run = move |kernel: &Kernel, tx: &mut Transaction, _| {
            kernel.enter(tx, namespace)?;
            object.clone().store(kernel, tx, mount.as_deref(), &path)
        };
        self.closings.borrow_mut().push(Write { path: self.journal.path(), run: Box::new(run) });
    }

    /// Any error is fatal, because the object would stay open without one of its restrictions.
    pub(crate) fn close_objects(&self) -> Result {
        self.flush()?;
        self.closings.take().iter().try_for_each(|write| {
            self.commit_all(std::slice::from_ref(write)).map_err(|error| {
                Error::Fatal(format!("cannot close {}: {error}; correct it in Vault", write.path))
            })
        })
    }

    pub(crate) fn as_root(
        &self,
        operation: Operation,
        namespace: &str,
        path: &str,
        body: &Value,
    ) -> Request {
        Request {
            id: "import".into(),
            operation,
            path: path.into(),
            namespace: namespace.into(),
            token: Some(Token::new(self.root_token.expose().into())),
            body: if body.is_null() { String::new() } else { body.to_string() }.into(),
            query: BTreeMap::new(),
            client: None,
            headers: BTreeMap::new(),
            forwarded_from: String::new(),
            idempotency: None,
            read_level: ReadLevel::Linearizable,
            wrap: None,
            codes: PassCodes::default(),
            kv_mount: String::new(),
            time_limit: REQUEST_TIME_MAX,
        }
    }

    /// Runs `change` in the open transaction. If it fails, none of its writes remain.
    pub(crate) fn transact<T>(
        &self,
        namespace: NamespaceId,
        change: impl Fn(&Kernel, &mut Transaction, u64) -> Result<T, EngineError> + 'static,
    ) -> Result<T> {
        let run = move |kernel: &Kernel, tx: &mut Transaction, now_ms: u64| {
            kernel.enter(tx, namespace)?;
            change(kernel, tx, now_ms)
        };
        let value = loop {
            let (mut tx, now_ms) = self.open.take().map_or_else(|| self.begin(), Ok)?;
            let outcome = run(self.kernel(), &mut tx, now_ms).and_then(|value| {
                tx.check_size(None).map(|()| value).map_err(errors::from_barrier)
            });
            match outcome {
                Ok(value) => {
                    self.open.replace(Some((tx, now_ms)));
                    break value;
                }
                Err(error) => {
                    let may_fit_alone =
                        error.code == ErrorCode::TooLarge && !self.writes.borrow().is_empty();
                    self.flush()?;
                    if !may_fit_alone {
                        return Err(error.into());
                    }
                }
            }
        };
        let path = self.journal.path();
        let write = Write { path, run: Box::new(move |k, tx, ms| run(k, tx, ms).map(drop)) };
        self.writes.borrow_mut().push(write);
        if self.writes.borrow().len() >= BATCH_WRITES_MAX {
            self.flush()?;
        }
        Ok(value)
    }

    /// Commits the pending writes.
    pub(crate) fn flush(&self) -> Result {
        let writes = self.writes.take();
        match self.open.take().map(|(tx, _)| commit(tx)) {
            Some(Ok(true)) => Ok(()),
            Some(Err(error @ Error::Fatal(_))) => Err(error),
            _ if writes.is_empty() => Ok(()),
            _ => self.replay(&writes),
        }
    }

    /// Commits `writes` in a new transaction, or else each half of them.
    fn replay(&self, writes: &[Write]) -> Result {
        match (self.commit_all(writes), writes) {
            (Ok(()), _) => Ok(()),
            (Err(error @ Error::Fatal(_)), _) => Err(error),
            (Err(error), [write]) => self.journal.record(&write.path, error),
            (Err(_), _) => {
                writes.chunks(writes.len().div_ceil(2)).try_for_each(|half| self.replay(half))
            }
        }
    }

    fn commit_all(&self, writes: &[Write]) -> Result {
        for _ in 0..transaction::ATTEMPTS_MAX {
            let (mut tx, now_ms) = self.begin()?;
            writes.iter().try_for_each(|write| (write.run)(self.kernel(), &mut tx, now_ms))?;
            if commit(tx)? {
                return Ok(());
            }
        }
        Err(Error::failed("its write conflicts with others"))
    }

    fn begin(&self) -> Result<(Transaction, u64)> {
        Ok(block_on(transaction::begin(self.core.barrier()))?)
    }
}

/// Returns false after a conflict, which the barrier's own writes can cause.
fn commit(tx: Transaction) -> Result<bool> {
    let outcome = block_on(tx.commit(None)).map_err(errors::from_barrier)?;
    Ok(matches!(outcome, CommitOutcome::Applied { .. }))
}

/// Waits for a future on this thread. The node's tasks run on other threads.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(Thread);

    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(value) => return value,
            Poll::Pending => std::thread::park(),
        }
    }
}

const BATCH_WRITES_MAX: usize = 256;
const REQUEST_TIME_MAX: Duration = Duration::from_secs(300);
