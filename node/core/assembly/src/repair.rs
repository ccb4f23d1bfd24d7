//! The repair of the writes that a forced promotion lost.

use conclave_kernel::Error;
use conclave_lost_writes::Area;

use crate::Core;

impl Core {
    /// Runs one round of the leader's repair of lost writes. Returns whether more work is due.
    pub async fn repair_lost_writes(&self) -> Result<bool, Error> {
        if Box::pin(conclave_lost_writes::repair(&self.pipeline, &areas())).await? {
            return Ok(true);
        }
        Box::pin(self.recheck.run(&self.pipeline)).await.map(|()| false)
    }
}

/// The owners of the core's rows.
pub(crate) fn areas() -> Vec<Area> {
    let tables = [
        conclave_lost_writes::lease_repairs(),
        conclave_lost_writes::trash_repairs(),
        conclave_lost_access::repairs(),
        conclave_oidc::key_repairs(),
    ];
    tables.into_iter().flatten().chain(conclave_sys_api::keep_lost_values()).collect()
}
