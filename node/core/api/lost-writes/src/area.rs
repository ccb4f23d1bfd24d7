//! The hooks through which parts of the core repair their rows.

use conclave_barrier::ledger::BoxFuture;
use conclave_barrier::{MountId, NamespaceId, Path, Transaction};
use conclave_kernel::mounts::{MountRecord, MountTable};
use conclave_kernel::pipeline::Pipeline;
use conclave_kernel::transaction::aside;
use conclave_kernel::{Error, Kernel};
use conclave_mount::repair::{Finding, LostRow};

use crate::layout::Part;
use crate::offers;
use crate::old_rows::OldRows;

/// A hook, and the lost rows that it gets. Every matching area runs, in order.
#[must_use]
pub struct Area {
    pub(crate) scope: Scope<'static>,
    hook: Hook,
    effect: Effect,
}

/// Determines the passes in which a hook runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    Keeps,
    /// It repeats removals of access, which a restore only offers.
    RemovesAccess,
    /// It repeats removals that a restore applies too, if it knows that they were made.
    StopsSync,
}

/// Marks hooks as ones that repeat removals of access. A restore only offers those.
pub fn removing_access(areas: impl IntoIterator<Item = Area>) -> Vec<Area> {
    areas.into_iter().map(|area| Area { effect: Effect::RemovesAccess, ..area }).collect()
}

/// Marks a hook as one that repeats what has stopped a secret from leaving the cluster.
pub fn stopping_sync(area: Area) -> Area {
    Area { effect: Effect::StopsSync, ..area }
}

/// Whether a hook may repeat the removal of `object`. Only a hook whose row holds many objects, such
/// as a mount table, needs to ask: an operator may have chosen some of them.
pub fn may_remove(cx: &AreaContext<'_>, object: &str) -> bool {
    match cx.pass {
        Pass::Remove(chosen) => chosen.iter().any(|it| it == object),
        Pass::All | Pass::Keep | Pass::Offer => true,
    }
}

/// Which of a row's hooks take effect.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pass<'a> {
    /// After a promotion.
    All,
    /// In a restore: those that remove no access. The others yield offers.
    Keep,
    /// In a restore: none. Those that remove something yield offers.
    Offer,
    /// After an operator has accepted the offers for these objects: those that remove access.
    Remove(&'a [String]),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope<'a> {
    Core(&'a str),
    Mounted,
    Unmounted,
    Fallback,
    Last,
}

enum Hook {
    Blocking(BlockingHook),
    Asynchronous(AsyncHook),
}

type BlockingHook = fn(&mut AreaContext<'_>, &mut LostRow<'_>) -> Result<(), Error>;
type AsyncHook =
    for<'a> fn(&'a mut AreaContext<'_>, &'a mut LostRow<'_>) -> BoxFuture<'a, Result<(), Error>>;

impl Area {
    /// Registers a hook for the core's rows at and below a path, such as `policies`. The rows of
    /// secrets sync are below `sync`.
    pub fn new(path: &'static str, hook: BlockingHook) -> Self {
        Self { scope: Scope::Core(path), hook: Hook::Blocking(hook), effect: Effect::Keeps }
    }

    /// Like [`Self::new`], for an asynchronous hook.
    pub fn asynchronous(path: &'static str, hook: AsyncHook) -> Self {
        Self { scope: Scope::Core(path), hook: Hook::Asynchronous(hook), effect: Effect::Keeps }
    }

    /// Registers a hook for the rows of every mount that this cluster has, even in the trash. It
    /// runs before the mount's engine gets the row.
    pub fn mounted(hook: AsyncHook) -> Self {
        Self { scope: Scope::Mounted, hook: Hook::Asynchronous(hook), effect: Effect::Keeps }
    }

    /// Registers a hook for the rows whose mount or namespace this cluster lacks. No other kind of
    /// hook gets them.
    pub fn unmounted(hook: AsyncHook) -> Self {
        Self { scope: Scope::Unmounted, hook: Hook::Asynchronous(hook), effect: Effect::Keeps }
    }

    /// Registers a hook for the rows that no other hook has claimed.
    pub fn fallback(hook: AsyncHook) -> Self {
        Self { scope: Scope::Fallback, hook: Hook::Asynchronous(hook), effect: Effect::Keeps }
    }

    /// Registers a hook that runs once after all rows of an upload, in the root namespace and with
    /// an empty row.
    pub fn last(hook: AsyncHook) -> Self {
        Self { scope: Scope::Last, hook: Hook::Asynchronous(hook), effect: Effect::Keeps }
    }

    /// Calls the hooks that match `scope`.
    pub(crate) async fn run(
        areas: &[Self],
        scope: Scope<'_>,
        cx: &mut AreaContext<'_>,
        lost: &mut LostRow<'_>,
    ) -> Result<(), Error> {
        let namespace = cx.tx.namespace();
        for area in areas {
            if area.matches(scope) {
                area.apply(cx, lost).await?;
                cx.kernel.enter(cx.tx, namespace)?;
            }
        }
        Ok(())
    }

    /// Wraps the call of a mount's engine. An auth method's hook may remove access.
    pub(crate) fn of_engine(mount: &MountRecord, hook: BlockingHook) -> Self {
        let effect = if mount.is_auth() { Effect::RemovesAccess } else { Effect::Keeps };
        Self { scope: Scope::Mounted, hook: Hook::Blocking(hook), effect }
    }

    /// Calls the hook if it belongs to the pass.
    pub(crate) async fn apply(
        &self,
        cx: &mut AreaContext<'_>,
        lost: &mut LostRow<'_>,
    ) -> Result<(), Error> {
        let is_due = match cx.pass {
            Pass::All => true,
            Pass::Keep => self.effect != Effect::RemovesAccess || !self.offer(cx, lost).await?,
            Pass::Offer if self.effect == Effect::Keeps => false,
            Pass::Offer => self.offer(cx, lost).await.map(|_| false)?,
            Pass::Remove(_) => self.effect != Effect::Keeps,
        };
        if is_due { self.call(cx, lost).await } else { Ok(()) }
    }

    /// Runs the hook in a transaction that is never committed. If it would remove access, its
    /// findings become offers. Returns whether the hook must therefore not run.
    async fn offer(&self, cx: &mut AreaContext<'_>, lost: &mut LostRow<'_>) -> Result<bool, Error> {
        let (tx, is_claimed) = (&mut aside(&cx.kernel.barrier, cx.tx), lost.is_claimed());
        let mut trial = AreaContext { tx, offered: Vec::new(), ..*cx };
        let (mut found, mut cursor) = (Vec::<Finding>::new(), String::new());
        let claims = loop {
            let mut row = LostRow::new(lost.path, &mut *lost.old);
            (row.value, row.base) = (lost.value.clone(), lost.base.clone());
            (row.revision, row.fate, row.fork) = (lost.revision, lost.fate, lost.fork);
            row.is_restore = lost.is_restore;
            row.cursor.clone_from(&cursor);
            if is_claimed {
                row.ignore();
            }
            self.call(&mut trial, &mut row).await?;
            let new = Vec::from_iter(row.findings().iter().filter(|it| !found.contains(it)));
            // A scan does not see the trial's writes, so a hook could request calls for ever.
            let is_stuck = new.is_empty() && row.cursor == cursor;
            found.extend(new.into_iter().cloned());
            if !row.is_unfinished() || is_stuck {
                break row.is_claimed();
            }
            cursor.clone_from(&row.cursor);
        };
        found.retain(offers::is_removal);
        // A deletion that has no finding is of something that has expired, which the sweeps erase.
        if trial.tx.is_empty() || found.is_empty() && lost.value.is_some() {
            return Ok(false);
        }
        cx.offered.extend(found);
        if claims {
            lost.ignore();
        } else {
            lost.decline();
        }
        Ok(true)
    }

    async fn call(&self, cx: &mut AreaContext<'_>, lost: &mut LostRow<'_>) -> Result<(), Error> {
        match self.hook {
            Hook::Blocking(hook) => hook(cx, lost),
            Hook::Asynchronous(hook) => hook(cx, lost).await,
        }
    }

    fn matches(&self, scope: Scope<'_>) -> bool {
        let (Scope::Core(own), Scope::Core(row)) = (self.scope, scope) else {
            return self.scope == scope;
        };
        row.strip_prefix(own).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

/// An area's access to the current state.
pub struct AreaContext<'a> {
    /// The leader's kernel.
    pub kernel: &'a Kernel,
    /// Runs the handlers of routes.
    pub pipeline: &'a Pipeline,
    /// In the row's namespace, or in its nearest ancestor if only the old cluster has it.
    pub tx: &'a mut Transaction,
    /// The cluster time.
    pub now_ms: u64,
    /// The lost row.
    pub row: &'a Path,
    /// Its namespace; the root for a cluster-wide row.
    pub namespace: NamespaceId,
    /// Its mount in this cluster, to which findings are relative.
    pub mount: Option<&'a MountRecord>,
    /// If that mount is in the trash: the table through which [`Pipeline::act_on`] reaches it.
    pub trashed: Option<&'a MountTable>,
    /// Its mount in the old cluster.
    pub old_mount_record: Option<&'a MountRecord>,
    pub(crate) branch: &'a str,
    pub(crate) shared: u64,
    /// How far the old cluster has set back the dates from the time of the fork.
    pub(crate) set_back_ms: u64,
    pub(crate) pass: Pass<'a>,
    /// The findings of the removals that [`Pass::Keep`] has not applied.
    pub(crate) offered: Vec<Finding>,
}

impl AreaContext<'_> {
    /// Opens a read-only view of the old cluster's rows in any mount, or in [`MountId::CORE`].
    ///
    /// # Errors
    /// The namespace is sealed.
    pub fn old_mount(&self, namespace: NamespaceId, mount: MountId) -> Result<OldRows, Error> {
        let part = Part { branch: self.branch.to_owned(), namespace };
        OldRows::open(self.kernel, self.tx, part, mount, self.shared)
    }
}
