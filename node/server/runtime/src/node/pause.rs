//! Reports the pause state, which a sealed node can read too.

use conclave_barrier::ledger::Ledger as _;
use conclave_core::Pause;

use super::Node;

impl Node {
    /// The state that this node has applied; `None` if it has none or cannot read it.
    pub(super) fn pause_state(&self) -> Option<Pause> {
        Pause::load(self.phase().running()?.ledger.view().as_ref()).ok()
    }

    /// Sets the gauge, and logs the cause if it differs from the one that was `logged`.
    pub(super) fn report_pause(&self, logged: &mut Option<&'static str>) {
        let Some(pause) = self.pause_state() else { return };
        metrics::gauge!("conclave_core_paused").set(f64::from(u8::from(pause.is_paused())));
        match pause.cause() {
            cause if cause == *logged => {}
            Some(cause) => tracing::warn!(
                cause,
                "the cluster is paused: revocations, rotations and scheduled backups wait for \
                 `conclave operator resume`"
            ),
            None => tracing::info!("the cluster has resumed"),
        }
        *logged = pause.cause();
    }
}
