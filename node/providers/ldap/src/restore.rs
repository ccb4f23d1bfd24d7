//! Restores lost settings, and keeps the current password. See [`conclave_provider::restore`].

use conclave_mount::repair::LostRow;
use conclave_mount::{Context, EngineError};
use conclave_provider::restore;

use crate::root::{MountConfig, Root};

pub(crate) fn root<C: MountConfig>(
    cx: &mut Context<'_>,
    lost: &mut LostRow<'_>,
) -> Result<(), EngineError> {
    restore::root::<Root<C>, C>(cx, lost, |config| config.schedule())
}
