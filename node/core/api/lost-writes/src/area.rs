//! The hooks through which parts of the core repair their rows.

use conclave_barrier::ledger::BoxFuture;
use conclave_barrier::{MountId, NamespaceId, Path, Transaction};
use conclave_kernel::mounts::{MountRecord, MountTable};
use conclave_kernel::pipeline::Pipeline;
use conclave_kernel::{Error, Kernel};
use conclave_mount::repair::LostRow;

use crate::layout::Part;
use crate::old_rows::OldRows;

/// A hook, and the lost rows that it gets. Every matching area runs, in order.
#[must_use]
pub struct Area {
    pub(crate) scope: Scope<'static>,
    hook: Hook,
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
        Self { scope: Scope::Core(path), hook: Hook::Blocking(hook) }
    }

    /// Like [`Self::new`], for an asynchronous hook.
    pub fn asynchronous(path: &'static str, hook: AsyncHook) -> Self {
        Self { scope: Scope::Core(path), hook: Hook::Asynchronous(hook) }
    }

    /// Registers a hook for the rows of every mount that this cluster has, even in the trash. It
    /// runs before the mount's engine gets the row.
    pub fn mounted(hook: AsyncHook) -> Self {
        Self { scope: Scope::Mounted, hook: Hook::Asynchronous(hook) }
    }

    /// Registers a hook for the rows whose mount or namespace this cluster lacks. No other kind of
    /// hook gets them.
    pub fn unmounted(hook: AsyncHook) -> Self {
        Self { scope: Scope::Unmounted, hook: Hook::Asynchronous(hook) }
    }

    /// Registers a hook for the rows that no other hook has claimed.
    pub fn fallback(hook: AsyncHook) -> Self {
        Self { scope: Scope::Fallback, hook: Hook::Asynchronous(hook) }
    }

    /// Registers a hook that runs once after all rows of an upload, in the root namespace and with
    /// an empty row.
    pub fn last(hook: AsyncHook) -> Self {
        Self { scope: Scope::Last, hook: Hook::Asynchronous(hook) }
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
            match area.hook {
                _ if !area.matches(scope) => continue,
                Hook::Blocking(hook) => hook(cx, lost)?,
                Hook::Asynchronous(hook) => hook(cx, lost).await?,
            }
            cx.kernel.enter(cx.tx, namespace)?;
        }
        Ok(())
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
