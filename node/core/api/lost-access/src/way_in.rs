//! Announces a repair after which no administrator is signed in. Only a valid token proves a way in:
//! a login may depend on a password or second factor that the repair has ended.

use conclave_kernel::namespaces::NamespaceRecord;
use conclave_kernel::{Error, authorization, tokens};
use conclave_lost_writes::AreaContext;
use conclave_mount::repair::{LostRow, Remedy};
use conclave_policy::{AccessRequest, Capability};

use crate::findings;
use crate::requests::scratch;
use crate::restrictions::policy_path;

/// Reports and logs how to recover if, after the repair, no valid token of the root namespace can
/// write policies.
pub(crate) async fn check(cx: &mut AreaContext<'_>, lost: &mut LostRow<'_>) -> Result<(), Error> {
    let (kernel, now_ms, mut is_open) = (cx.kernel, cx.now_ms, false);
    let (root, path) = (NamespaceRecord::default(), policy_path("default"));
    tokens::visit_all(&kernel.barrier, &mut scratch(cx), now_ms, |tx, _, token| {
        if !is_open && token.namespace.is_empty() {
            let tx = &mut kernel.barrier.transaction(tx.view().clone());
            let acl = authorization::token_acl(kernel, &token, &root, now_ms, tx);
            let request = AccessRequest::new(&path, Capability::Update);
            is_open = acl.is_ok_and(|acl| acl.permission(&request, &[]).is_some());
        }
    })
    .await?;
    if !is_open {
        // Nobody may be able to read the report.
        tracing::error!("{CLOSED} `{}`", Remedy::RecoverAdmin.command());
        lost.report(findings::unapplied("sys/generate-root", CLOSED).remedy(Remedy::RecoverAdmin));
    }
    Ok(())
}

const CLOSED: &str = "After the old cluster's revocations, no administrator has a valid token; if none can log in, run this command on the leader.";
