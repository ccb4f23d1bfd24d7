//! Lists what a revoked credential obtained here after the fork.
//!
//! It is not revoked: after a routine rotation, it belongs to the clients that failed over.

use conclave_history::{Source, count_obtained};
use conclave_kernel::tokens::{self, TokenRecord};
use conclave_kernel::wall_time::WallTime;
use conclave_kernel::{Error, ErrorCode};
use conclave_lost_writes::AreaContext;
use conclave_mount::internal::{CHANGED_PASSWORD, REPLACED_CREDENTIAL};
use conclave_mount::repair::{Finding, Leaked, LostRow, Remedy, Severity, Status};

use crate::findings;
use crate::requests::scratch;

/// The metadata in which logins name their user or role.
const NAMES: [&str; 4] = ["username", "role_name", "role", "cert_name"];
/// More tokens of one user or role share a finding.
const LISTED_MAX: usize = 50;

/// Reports the credentials that a token obtained here after the fork, although the old cluster had
/// revoked it.
pub(crate) async fn with_token(
    cx: &mut AreaContext<'_>,
    lost: &mut LostRow<'_>,
    hash: &[u8; 32],
    token: &TokenRecord,
) -> Result<(), Error> {
    let (tx, namespace) = (&mut scratch(cx), token.namespace()?);
    match cx.kernel.enter(tx, namespace) {
        // The token's own revocation must not wait for its namespace.
        Err(Error { code: ErrorCode::NotFound | ErrorCode::Sealed, .. }) => return Ok(()),
        entered => entered?,
    }
    let count = count_obtained(cx.kernel, tx, Source::Token(hash), lost.fork.fork_ms).await?;
    if count > 0 {
        let object = format!("auth/token/accessors/{}", token.accessor);
        let remedy = revoke_leak(cx, lost, Leaked::Token(token.accessor.clone()));
        lost.report(finding(&object, count, remedy).in_namespace(namespace.0));
    }
    Ok(())
}

/// Reports the credentials that a secret ID obtained here after the fork, if the lost row is its
/// deletion. Such a row is named after the secret ID's accessor; for any other row, the history
/// finds nothing.
pub(crate) async fn with_secret_id(
    cx: &mut AreaContext<'_>,
    lost: &mut LostRow<'_>,
) -> Result<(), Error> {
    let Some((_, accessor)) = lost.path.rsplit_once('/').filter(|_| lost.is_removal()) else {
        return Ok(());
    };
    let (tx, source) = (&mut scratch(cx), Source::SecretId(accessor));
    let count = count_obtained(cx.kernel, tx, source, lost.fork.fork_ms).await?;
    if count > 0 {
        let remedy = revoke_leak(cx, lost, Leaked::SecretId(accessor.into()));
        lost.report(finding(&format!("login (secret ID {accessor})"), count, remedy));
    }
    Ok(())
}

/// Runs after an auth method has invalidated a password or role ID that the old cluster replaced,
/// and reports the tokens that logins obtained with it here. It also adds a finding with the status
/// `repaired`, because only those are audited.
pub(crate) async fn with_replaced_credential(
    cx: &mut AreaContext<'_>,
    lost: &mut LostRow<'_>,
) -> Result<(), Error> {
    if lost.findings().iter().any(|it| matches!(&*it.kind, CHANGED_PASSWORD | REPLACED_CREDENTIAL))
    {
        lost.report(findings::restricted(
            &object(lost),
            "The credential that the old cluster replaced is refused here too.",
        ));
        by_logins(cx, lost).await?;
        lost.decline();
    }
    Ok(())
}

/// Reports the service tokens that the lost row's user or role obtained here by logging in after
/// the fork.
pub(crate) async fn by_logins(
    cx: &mut AreaContext<'_>,
    lost: &mut LostRow<'_>,
) -> Result<(), Error> {
    let name = object(lost);
    by_logins_of(cx, lost, &name).await
}

/// Reports the service tokens that a user or role obtained here by logging in after the fork. `row`
/// is its path in the mount.
pub(crate) async fn by_logins_of(
    cx: &mut AreaContext<'_>,
    lost: &mut LostRow<'_>,
    row: &str,
) -> Result<(), Error> {
    let fork_ms = lost.fork.fork_ms;
    let Some((mount, (_, name))) = cx.mount.filter(|it| it.is_auth()).zip(row.rsplit_once('/'))
    else {
        return Ok(());
    };
    let (tx, home) = (&mut scratch(cx), cx.namespace);
    let (mut listed, mut count) = (Vec::new(), 0);
    tokens::visit_all(&cx.kernel.barrier, tx, cx.now_ms, |_, _, token| {
        let mut names = NAMES.iter().filter_map(|key| token.metadata.get(*key));
        if token.created_ms > fork_ms
            && token.path.starts_with(&mount.path)
            && token.namespace().is_ok_and(|it| it == home)
            && names.any(|it| it.eq_ignore_ascii_case(name))
        {
            count += 1;
            listed.extend((count <= LISTED_MAX).then_some(token));
        }
    })
    .await?;
    if count > LISTED_MAX {
        let path = listed[0].path[mount.path.len()..].into();
        let mut all = finding(row, count, Remedy::RevokePrefix(path));
        all.consequence.push_str(" The command revokes all tokens of that login path.");
        lost.report(all);
        return Ok(());
    }
    for TokenRecord { accessor, .. } in listed {
        let remedy = Remedy::RevokeToken(accessor.clone());
        lost.report(finding(&format!("{row} (token {accessor})"), 1, remedy));
    }
    Ok(())
}

fn object(lost: &LostRow<'_>) -> String {
    lost.path.replacen("roles/", "role/", 1)
}

fn revoke_leak(cx: &AreaContext<'_>, lost: &LostRow<'_>, leaked: Leaked) -> Remedy {
    let since = WallTime::new(cx.now_ms, cx.kernel.wall_ms()).format(lost.fork.fork_ms);
    Remedy::RevokeLeak(leaked, since)
}

fn finding(object: &str, count: usize, remedy: Remedy) -> Finding {
    let noun = if count == 1 { "credential" } else { "credentials" };
    let consequence = format!(
        "The old cluster ended this access, but it obtained {count} {noun} here, which may still be valid."
    );
    Finding::new(Severity::Critical, Status::NeedsOperator, "obtained", object, consequence)
        .remedy(remedy)
}
