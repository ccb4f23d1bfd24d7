//! A stub of the operator API behind `sys/`. The fault injectors act on the nodes directly instead.

use conclave_core::key_ceremonies::{
    KeyCeremonies, RekeyProgress, RekeyStep, RootProgress, RootStep, Share, ShareSet,
};
use conclave_core::{Error, ErrorCode, MemberList, Operator};
use futures::FutureExt;
use futures::future::BoxFuture;

/// Rejects every operation.
pub(crate) struct SimOperator;

fn rejected<T: Send + 'static>() -> BoxFuture<'static, Result<T, Error>> {
    std::future::ready(Err(unsupported())).boxed()
}

fn unsupported() -> Error {
    let message = "a simulated node has no operator API";
    Error::new(ErrorCode::UnsupportedOperation, message)
}

impl KeyCeremonies for SimOperator {
    fn are_open(&self) -> bool {
        false
    }

    fn split(&self, _: &[u8], _: u8, _: u8) -> Result<Vec<Share>, Error> {
        Err(unsupported())
    }

    fn combine(&self, _: &[Share]) -> Result<Share, Error> {
        Err(unsupported())
    }

    fn root_step(&self, _step: RootStep) -> Result<RootProgress, Error> {
        Err(unsupported())
    }

    fn rotate_root_key(&self) -> BoxFuture<'_, Result<(), Error>> {
        rejected()
    }

    fn rekey_step(
        &self,
        _set: ShareSet,
        _step: RekeyStep,
    ) -> BoxFuture<'_, Result<RekeyProgress, Error>> {
        rejected()
    }
}

impl Operator for SimOperator {
    fn seal(&self) -> BoxFuture<'_, Result<(), Error>> {
        rejected()
    }

    fn step_down(&self) -> BoxFuture<'_, Result<(), Error>> {
        rejected()
    }

    fn members(&self) -> BoxFuture<'_, Result<MemberList, Error>> {
        rejected()
    }

    fn api_addr(&self) -> String {
        String::new()
    }

    fn remove_member(&self, _server_id: String) -> BoxFuture<'_, Result<(), Error>> {
        rejected()
    }

    fn promote_member(&self, _server_id: String) -> BoxFuture<'_, Result<(), Error>> {
        rejected()
    }

    fn demote_member(&self, _server_id: String) -> BoxFuture<'_, Result<(), Error>> {
        rejected()
    }

    fn metrics(&self) -> String {
        String::new()
    }
}
