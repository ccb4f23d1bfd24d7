//! Running a request that was held for approval.

use futures::future::BoxFuture;

use crate::call::Progress;
use crate::control_group::HeldRequest;
use crate::{Core, Error, Request, Response};

impl Core {
    /// Sends `held` through the whole pipeline, after `unwrap` has committed its removal.
    pub(super) fn run_approved<'a>(
        &'a self,
        held: &'a HeldRequest,
        unwrap: &'a Request,
        progress: &Progress,
    ) -> BoxFuture<'a, Result<Response, Error>> {
        progress.begin();
        Box::pin(async move { self.handle_with(&held.request(unwrap)?, &held.factors).await })
    }
}
