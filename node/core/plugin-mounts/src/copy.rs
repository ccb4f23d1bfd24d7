//! Plugins on a paused copy of another cluster, such as a restored or imported one.
//!
//! A plugin can rotate the original's credentials as soon as it starts, so each mount must opt in.
//! A drill or rehearsal runs none.

use conclave_barrier::Transaction;
use conclave_kernel::Error;
use conclave_kernel::mounts::MountRecord;
use conclave_kernel::pause::{Pause, Trigger};
use conclave_mount::{ErrorCode, Lease};

use crate::scope::Scope;

/// The mount option that opts in. Its value is the start of the pause, so no later copy inherits it.
pub(crate) const OPTION: &str = "run_on_copy";

/// Checks that the mount's plugin may run.
pub(crate) fn check_mount(tx: &Transaction, mount: &MountRecord) -> Result<(), Error> {
    let pause = Pause::at(tx)?;
    pause.refuse_on_drill()?;
    let Some(since_ms) = pause.paused_since_ms().filter(|_| pause.is_copy()) else { return Ok(()) };
    if mount.options.get(OPTION) == Some(&since_ms.to_string()) {
        return Ok(());
    }
    Err(Error::new(
        ErrorCode::Unavailable,
        format!(
            "this cluster is a paused copy of another cluster, whose external accounts a plugin could \
         change; if the original is gone, run `conclave operator resume`; to test only this mount, \
         tune it with -options={OPTION}={since_ms}"
        ),
    ))
}

/// Refuses a root rotation during the trial period. Plugins share only the name of that route.
pub(crate) fn check_path(scope: &Scope, path: &str) -> Result<(), Error> {
    if !path.split('/').any(|segment| segment == "rotate-root") {
        return Ok(());
    }
    Pause::at(&scope.kernel()?.transaction())?.refuse_in_trial()
}

/// Refuses to renew a lease of the original cluster.
pub(crate) fn check_renewal(scope: &Scope, lease: &Lease) -> Result<(), Error> {
    let kernel = scope.kernel()?;
    let (pause, engine) = (Pause::at(&kernel.transaction())?, kernel.engines.of(&scope.mount)?);
    let is_held = pause.holds_lease(&**engine, lease.issued_ms, Trigger::Request);
    if is_held { Err(Pause::renewal_refusal()) } else { Ok(()) }
}
