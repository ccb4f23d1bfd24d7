//! Reads and writes the settings of a disabled mount that still has leases to revoke.

use std::sync::Arc;

use conclave_barrier::Transaction;
use conclave_mount::RouteTable;

use super::origin::Origin;
use super::revoke::Issuer;
use crate::call::Call;
use crate::engine_host::MountHost;
use crate::{Error, Kernel, Response};

impl Origin {
    /// Serves `call` as a request to `path` in this mount, if the engine lists it as repairable. The
    /// caller of this function has authorized it.
    pub async fn repair(
        &self,
        kernel: &Kernel,
        call: &Call<'_>,
        path: &str,
        tx: &mut Transaction,
    ) -> Result<Response, Error> {
        let Issuer { engine, mount } = self.issuer.as_ref().ok_or_else(|| {
            Error::invalid("the mount's settings are unreadable; discard its leases with `conclave lease force`")
        })?;
        let route = engine.routes(&mount.options).find_route(call.request.operation, path);
        if route.is_none() || !engine.is_repairable(path) {
            return Err(Error::invalid(format!(
                "{path:?} is not a setting that the {} engine needs for revocation; use the path \
                 of its configuration, relative to the mount",
                mount.kind
            )));
        }
        let view = Arc::new(mount.view(&kernel.settings));
        let request = conclave_mount::Request { mount: view, ..call.system_request(path) };
        let here = tx.namespace();
        kernel.enter(tx, self.namespace)?;
        let mut host = MountHost::new(kernel, tx, mount, call.now_ms);
        let served = engine.serve(host.context(&request)).await;
        kernel.enter(tx, here)?;
        let conclave_mount::Response { data, mut warnings, .. } = served?;
        warnings.extend(route.and_then(|route| route.warn_of_unknown_fields(&call.request.body)));
        Ok(Response { data, warnings, ..Response::empty() })
    }
}
