//! Restores lost settings, and keeps the current secret. See [`conclave_provider::restore`].

use conclave_mount::repair::LostRow;
use conclave_mount::{Context, EngineError};
use conclave_provider::restore;

use crate::access::Config;
use crate::root::RootSecret;

pub(crate) fn root<C: Config>(
    cx: &mut Context<'_>,
    lost: &mut LostRow<'_>,
) -> Result<(), EngineError> {
    restore::root::<RootSecret<C>, C>(cx, lost, |config| &config.access().schedule)
}
