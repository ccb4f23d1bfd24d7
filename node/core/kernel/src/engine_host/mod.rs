//! An engine's view of one transaction: its rows, jobs, password policies and identities.

pub(crate) mod failing;
mod job_record;
mod job_report;
pub(crate) mod jobs;
mod password_check;
pub(crate) mod trial;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_barrier::{NamespaceId, Transaction};
use conclave_mount::catalog::{Launcher, Plugin, PluginType};
use conclave_mount::effects::Detail;
use conclave_mount::internal::UndoPeriod;
use conclave_mount::internal::managed_keys::{Binding, ManagedKey, Selector};
use conclave_mount::trash::Item;
use conclave_mount::{
    Context, Entry, Host, JobFailure, ListPage, LoginDetails, MountKey, PendingIssue, Plan,
    Request, Storage, StorageError,
};
use futures::future::BoxFuture;
use prost::Message;
use zeroize::Zeroizing;

use crate::expiration::index;
use crate::mounts::{MountRecord, MountStorage};
use crate::observer::Deferred;
use crate::pause::{Pause, Trigger};
use crate::tokens::Caller;
use crate::{Error, Kernel, events, identity, managed_keys, password_policy, restorable, trash};

pub(crate) use job_report::printable;

/// Fails if a lease still needs the named connection of a mount for its revocation.
type ConnectionCheck = for<'a> fn(
    &'a Kernel,
    &'a mut Transaction,
    &'a MountRecord,
    &'a str,
    Option<&'a Deferred>,
) -> BoxFuture<'a, Result<(), Error>>;

/// Confines an engine to one mount of the namespace that the transaction is in.
pub(crate) struct MountHost<'a> {
    kernel: &'a Kernel,
    tx: &'a mut Transaction,
    mount: &'a MountRecord,
    now_ms: u64,
    /// Caches the entity that templates last resolved, with its ID.
    identity: Option<(String, Option<Box<identity::Identity>>)>,
    /// The job to run directly after the commit.
    pub(crate) effect: Option<index::JobId>,
    /// Whether the engine's writes are committed even if it fails.
    pub(crate) commits_on_error: bool,
    /// Extra details that an auth method has set for its login.
    pub(crate) login: LoginDetails,
    /// Receives the result of creating the lease's credential, which happens after the commit.
    pub(crate) issue: Option<PendingIssue>,
    /// Whether the creation of that credential needs a record in the call journal.
    pub(crate) records_call: bool,
    /// Response data that a job has set for the request that waits for it.
    pub(crate) reply: Option<Bytes>,
    /// Whether the request is running as a read.
    pub(crate) is_read: bool,
    /// Whether the engine requested that this read be restarted as a write.
    pub(crate) wants_write: bool,
    /// The request's token, if its deletions may go to the trash.
    pub(crate) deleter: Option<&'a Caller>,
    /// See [`trash::Entry::ended_access`].
    pub(crate) ends_access: bool,
    /// The entry of the last deletion that went to the trash.
    pub(crate) kept: Option<Box<trash::Entry>>,
    /// What a DELETE has removed so far. Writing a row or planning a job discards it, because putting
    /// the rows back would not undo that. Deletions at an external service are such jobs.
    pub(crate) removed: Option<trash::Removed>,
    /// The warning if a deletion bypassed the trash, or frees no space on a full disk.
    pub(crate) trash_warning: Option<&'static str>,
    /// The warning if the request has stored a key that Vault lacks.
    pub(crate) key_warning: Option<&'static str>,
    /// Receives the details of a request's effects.
    pub(crate) deferred: Option<&'a Deferred>,
    /// A job's name for logs and metrics, if the engine has set one.
    job_label: Option<String>,
    /// Set for requests only. It is a callback because `leases` depends on this module.
    pub(crate) release_connection: Option<ConnectionCheck>,
}

impl<'a> MountHost<'a> {
    pub(crate) fn new(
        kernel: &'a Kernel,
        tx: &'a mut Transaction,
        mount: &'a MountRecord,
        now_ms: u64,
    ) -> Self {
        Self {
            kernel,
            tx,
            mount,
            now_ms,
            identity: None,
            effect: None,
            commits_on_error: false,
            login: LoginDetails::default(),
            issue: None,
            records_call: false,
            reply: None,
            is_read: false,
            wants_write: false,
            deleter: None,
            ends_access: false,
            kept: None,
            removed: None,
            trash_warning: None,
            key_warning: None,
            deferred: None,
            job_label: None,
            release_connection: None,
        }
    }

    pub(crate) fn context<'c>(&'c mut self, request: &'c Request) -> Context<'c> {
        Context::new(request, &self.kernel.services, self)
    }

    /// Puts what the request has removed into the trash.
    pub(crate) fn keep_removed(&mut self, path: &str) -> Result<(), Error> {
        let Some(removed) = self.removed.take().filter(|it| !it.rows.is_empty()) else {
            return Ok(());
        };
        let folded = self.kernel.engines.of(self.mount)?.fold_case(path);
        let name = folded.as_deref().unwrap_or(path);
        self.keep_deleted("object", name, removed.encode_to_vec().into()).map(drop)
    }

    fn rows(&mut self) -> MountStorage<'_> {
        MountStorage::new(self.tx, self.mount)
    }
}

impl Kernel {
    /// The last error of a mount's job, which may be empty; `None` if the job is not scheduled.
    pub fn job_error(
        &self,
        tx: &mut Transaction,
        mount: &[u8],
        job: &str,
    ) -> Result<Option<String>, Error> {
        Ok(job_record::load(tx, &job_record::id_of(mount, job))?.map(|job| job.error))
    }

    /// Calls `each` with the namespace, mount ID and name of every job whose last run failed.
    pub async fn visit_failing_jobs(
        &self,
        mut each: impl FnMut(NamespaceId, Vec<u8>, String) + Send,
    ) -> Result<(), Error> {
        failing::visit_job_failures(self, |job| each(job.namespace, job.mount, job.name)).await
    }

    /// Counts the jobs that a pause holds: all of them, and those that are due.
    #[doc(hidden)]
    pub async fn count_held_jobs(&self, now_ms: u64) -> Result<(u64, u64), Error> {
        let (mut after, mut held, mut due) = (None, 0, 0);
        loop {
            let tx = self.transaction();
            let (page, next) = job_record::page(&tx, after.as_ref())?;
            for job in page {
                if jobs::is_held(self, &tx, &job, Trigger::Background)? {
                    held += 1;
                    due += u64::from(job.due_ms <= now_ms || jobs::is_parked(&job));
                }
            }
            after = next;
            if after.is_none() {
                return Ok((held, due));
            }
            drop(tx);
            conclave_ports::yield_once().await;
        }
    }

    /// Runs a route of a mount in `tx`, without authorization or audit. `tx` must be in the mount's
    /// namespace. The route must issue no token or lease.
    pub async fn serve_in_mount(
        &self,
        tx: &mut Transaction,
        mount: &MountRecord,
        request: &Request,
    ) -> Result<conclave_mount::Response, Error> {
        if mount.upgrading {
            return Err(crate::errors::upgrading());
        }
        let mut host = MountHost::new(self, tx, mount, request.now_ms);
        self.engines.of(mount)?.serve(host.context(request)).await
    }

    /// Serves a read of a mount without authorizing or auditing it, for a report that has been
    /// authorized as a whole. `tx` must be in the mount's namespace.
    pub async fn read_mount(
        &self,
        tx: &mut Transaction,
        mount: &MountRecord,
        request: &Request,
    ) -> Result<conclave_mount::Response, Error> {
        let engine = self.engines.of(mount)?;
        let mut host = MountHost::new(self, tx, mount, request.now_ms);
        host.is_read = true;
        engine.serve(host.context(request)).await
    }

    /// Runs `run` with a mount's context outside a request. `tx` must be in the mount's namespace.
    pub fn in_mount<T>(
        &self,
        tx: &mut Transaction,
        mount: &MountRecord,
        request: &Request,
        run: impl FnOnce(&mut Context<'_>) -> T,
    ) -> T {
        run(&mut MountHost::new(self, tx, mount, request.now_ms).context(request))
    }
}

impl Storage for MountHost<'_> {
    fn epoch(&self) -> u64 {
        self.tx.view().epoch()
    }

    fn use_epoch(&self) -> Result<u64, Error> {
        conclave_records::internal::ancestry::Ancestry::use_epoch(self.tx.view().as_ref())
    }

    fn erasure_ms(&self, now_ms: u64) -> Result<u64, Error> {
        conclave_records::internal::clock::erasure_ms_at(self.tx, now_ms)
    }

    fn get(&mut self, path: &str) -> Result<Option<Entry>, StorageError> {
        self.rows().get(path)
    }

    fn put(&mut self, path: &str, value: Bytes) -> Result<(), StorageError> {
        self.removed = None;
        self.rows().put(path, value)
    }

    fn delete(&mut self, path: &str) -> Result<(), StorageError> {
        // An unreadable row can still be deleted, but not restored.
        if let Some(mut removed) = self.removed.take()
            && let Ok(row) = self.get(path)
        {
            removed.rows.extend(row.map(|row| (path.to_owned(), row.value)));
            self.removed = Some(removed);
        }
        self.rows().delete(path)
    }

    fn emit(&mut self, event: conclave_mount::Event<'_>) -> Result<(), StorageError> {
        events::emit(self.kernel, self.tx, &self.mount.path, event)
    }

    fn has_feature_level(&self, level: u32) -> bool {
        self.kernel.operator.feature_level() >= level
    }

    fn note(&mut self, detail: Detail) {
        if let Some(deferred) = self.deferred {
            deferred.note(match detail {
                Detail::Transfer(transfer) => transfer.in_mount(&self.mount.path).into(),
                detail => detail,
            });
        }
    }

    fn has_deleted_mount(&mut self) -> Result<bool, Error> {
        let tx = &mut crate::transaction::aside(&self.kernel.barrier, self.tx);
        restorable::has_mount_at(tx, self.mount.path.trim_end_matches('/'))
    }

    fn undo_period(&mut self) -> Result<Option<UndoPeriod>, Error> {
        let tx = &mut crate::transaction::aside(&self.kernel.barrier, self.tx);
        self.kernel.undo_period.at(tx, self.now_ms)
    }

    fn is_plan(&self) -> bool {
        conclave_barrier::internal::uncommitted::is_plan()
    }

    fn awaits_lost_writes(&mut self) -> Result<bool, Error> {
        let Some(check) = self.kernel.awaits_lost_writes.get() else { return Ok(false) };
        check(&mut crate::transaction::aside(&self.kernel.barrier, self.tx))
    }

    fn keep_deleted(&mut self, kind: &str, name: &str, record: Bytes) -> Result<bool, Error> {
        let Some(token) = self.deleter else { return Ok(false) };
        if trash::retention_ms(self.tx)? == 0 {
            return Ok(false);
        }
        let mut entry =
            restorable::make_entry_of(self.kernel, token, self.tx, self.now_ms, self.ends_access);
        (entry.kind, entry.name, entry.mount) = (kind.into(), name.into(), self.mount.id.clone());
        match self.put(&Item::new(kind, name, &entry.id).row(), record) {
            // What exceeds one row must still be deletable.
            Err(StorageError::TooLarge { .. }) => {
                self.trash_warning = Some(restorable::TOO_LARGE_WARNING);
                return Ok(false);
            }
            stored => stored?,
        }
        if self.kernel.is_disk_full() {
            crate::reserve::ration_trash(&entry.actor, !self.mount.is_auth());
            self.trash_warning = Some(trash::DISK_FULL_WARNING);
        }
        self.kept.insert(Box::new(entry)).store(self.tx).map(|()| true)
    }

    fn list(
        &mut self,
        path: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<ListPage, StorageError> {
        self.rows().list(path, after, limit)
    }
}

impl Host for MountHost<'_> {
    fn mount_key(&self) -> MountKey {
        MountKey { namespace: self.tx.namespace().0, mount: self.mount.id().0 }
    }

    fn revision(&mut self, path: &str) -> Result<u64, StorageError> {
        self.rows().revision(path)
    }

    fn password(&mut self, policy: &str) -> Result<Zeroizing<String>, Error> {
        let missing = || Error::invalid(format!("password policy {policy:?} does not exist"));
        let policy = password_policy::load(self.tx, policy)?.ok_or_else(missing)?;
        policy.generate(self.kernel.ports.rng.as_ref())
    }

    fn plan(&mut self, job: &str, plan: Plan) -> Result<(), Error> {
        let engine = &**self.kernel.engines.of(self.mount)?;
        if plan == Plan::Effect && Pause::at(self.tx)?.holds_job(engine, job, Trigger::Request) {
            Pause::at(self.tx)?.refuse_on_drill()?;
            self.refuse_in_trial()?;
            return Err(Pause::refusal());
        }
        let mount = self.mount_key();
        if let Some(mut removed) = self.removed.take().filter(|_| plan == Plan::Cancel) {
            let planned = job_record::load(self.tx, &job_record::id_of(&mount.mount, job))?;
            removed.jobs.extend(planned.map(|planned| (job.to_owned(), planned.due_ms)));
            self.removed = Some(removed);
        }
        let id = jobs::plan(self.kernel, self.tx, mount, job, plan, self.now_ms)?;
        if plan == Plan::Effect {
            self.effect = Some(id);
        }
        Ok(())
    }

    fn job_failure(&mut self, job: &str) -> Result<Option<JobFailure>, Error> {
        let job = job_record::load(self.tx, &job_record::id_of(&self.mount.id().0, job))?;
        let wall = self.kernel.wall_time(self.now_ms);
        let failed = job.filter(|job| job.failed_ms > 0);
        Ok(failed.map(|job| JobFailure::new(job.error, wall.of(job.failed_ms))))
    }

    fn set_job_label(&mut self, label: &str) {
        self.job_label = Some(label.to_owned());
    }

    fn release_connection<'a>(&'a mut self, name: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        match self.release_connection {
            Some(check) => check(self.kernel, self.tx, self.mount, name, self.deferred),
            None => {
                Box::pin(async { Err(Error::internal("only a request can release a connection")) })
            }
        }
    }

    fn restored_ms(&self) -> Result<u64, Error> {
        Ok(Pause::at(self.tx)?.restored_ms())
    }

    fn epoch_began_ms(&self) -> Result<u64, Error> {
        self.tx.view().epoch_began_ms().map_err(crate::errors::from_ledger)
    }

    fn has_lost_history(&self) -> Result<bool, Error> {
        conclave_records::internal::lineage::Lineage::has_lost_history(&**self.tx.view())
    }

    fn refuse_in_trial(&self) -> Result<(), Error> {
        Pause::at(self.tx)?.refuse_in_trial()
    }

    fn admit_new_key(&mut self) -> Result<(), Error> {
        self.key_warning = trial::admit_new_key(self.tx)?;
        Ok(())
    }

    fn refuse_on_copy(&self) -> Result<(), Error> {
        if Pause::at(self.tx)?.is_copy() { Err(Pause::refusal()) } else { Ok(()) }
    }

    fn plugin_host(&self) -> Option<Arc<dyn Launcher>> {
        // A plugin opens its own connections, so a drill runs none.
        let may_run = Pause::at(self.tx).is_ok_and(|pause| !pause.is_drill());
        self.kernel.engines.plugin_host.clone().filter(|_| may_run)
    }

    fn plugin(&mut self, kind: PluginType, name: &str) -> Result<Plugin, Error> {
        crate::catalog::load(self.tx, kind, name)
    }

    fn bind_managed_key<'a>(
        &'a mut self,
        selector: Selector<'a>,
    ) -> BoxFuture<'a, Result<ManagedKey, Error>> {
        Box::pin(async move {
            managed_keys::of(self.kernel)?.bind(self.kernel, self.tx, self.mount, selector).await
        })
    }

    fn managed_key(&mut self, binding: &Binding) -> Result<ManagedKey, Error> {
        managed_keys::of(self.kernel)?.open(self.kernel, self.tx, self.mount, binding)
    }

    fn require_feature_level(&self, level: u32, feature: &str) -> Result<(), Error> {
        self.kernel.require_feature_level(level, feature)
    }

    fn commit_on_error(&mut self) {
        self.commits_on_error = true;
    }

    fn identity_value(&mut self, entity_id: &str, selector: &str) -> Result<Option<String>, Error> {
        if self.identity.as_ref().is_none_or(|(id, _)| id != entity_id) {
            let resolved = identity::resolve(self.tx, entity_id)?;
            self.identity = Some((entity_id.to_owned(), resolved.map(Box::new)));
        }
        let entity = self.identity.as_ref().and_then(|(_, entity)| entity.as_ref());
        Ok(entity.and_then(|entity| entity.view.value(selector).map(str::to_owned)))
    }

    fn identity_token<'a>(
        &'a mut self,
        audience: &'a str,
        ttl: Duration,
    ) -> BoxFuture<'a, Result<Zeroizing<String>, Error>> {
        let namespace = self.tx.namespace();
        (self.kernel.workload_token)(self.kernel, namespace, self.mount, audience, ttl)
    }

    fn emulates_vault(&self) -> bool {
        self.kernel.emulates_vault()
    }

    fn is_root_namespace(&self) -> bool {
        self.tx.namespace() == NamespaceId::ROOT
    }

    fn namespace_path(&self) -> String {
        let id = self.tx.namespace();
        if id == NamespaceId::ROOT {
            return String::new();
        }
        // A namespace that was just deleted must not count against the root namespace's limits.
        let table = self.kernel.namespaces.current();
        table.by_id(id).map_or_else(|| "/".to_owned(), |namespace| namespace.path.clone())
    }

    fn login_details(&mut self) -> Option<&mut LoginDetails> {
        Some(&mut self.login)
    }

    fn set_reply(&mut self, data: Bytes) {
        self.reply = Some(data);
    }

    fn will_write(&mut self) -> Result<(), Error> {
        self.wants_write = self.is_read;
        if self.is_read { Err(Error::internal("the request restarts as a write")) } else { Ok(()) }
    }

    fn record_call(&mut self) {
        self.records_call = true;
    }

    fn expect_issue(&mut self, pending: PendingIssue) {
        self.issue = Some(pending);
    }
}
