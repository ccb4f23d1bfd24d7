//! Restores lost settings, and keeps the current key. See [`conclave_provider::restore`].

use conclave_mount::repair::LostRow;
use conclave_mount::{Context, EngineError};
use conclave_provider::restore;

use crate::access::Config;
use crate::root::RootKey;

pub(crate) fn root<C: Config>(
    cx: &mut Context<'_>,
    lost: &mut LostRow<'_>,
) -> Result<(), EngineError> {
    restore::root::<RootKey<C>, C>(cx, lost, |config| &config.access().schedule)
}
