//! `sys/rekey` and its aliases: replaces the key shares and the root key.

use std::time::Duration;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_barrier::internal::delete_rekey_response;
use conclave_kernel::ceremony_state::Encryption;
use conclave_kernel::endpoint::Context;
use conclave_kernel::key_ceremonies::{RekeyPlan, RekeyProgress, RekeyStep, Share, ShareSet};
use conclave_kernel::operator::MemberList;
use conclave_kernel::pgp::PgpKey;
use conclave_kernel::{Error, ErrorCode, Operation, Response, errors};
use conclave_mount::fields::{Boolean, Integer};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::kept_response::{KEPT, KeptResponse};
use crate::key_shares::{
    PgpKeys, SubmitBody, charge, charge_if_invalid, may_read_nonce, nonce_to_cancel, secret_json,
};
use crate::rekey_backup;

pub(crate) async fn read_progress(cx: &mut Context<'_>) -> Result<Response, Error> {
    let progress = step(cx, RekeyStep::Look).await?;
    status(cx, &progress)
}

pub(crate) async fn start(cx: &mut Context<'_>, body: StartBody) -> Result<Response, Error> {
    let plan = body.numbers()?;
    charge(cx)?;
    let encryption = body.encryption(plan, cx.kernel.ports.clock.wall_ms())?;
    if cx.route.pattern == FIRST_SHARES && step(cx, RekeyStep::Look).await?.required == 0 {
        // No share holder can approve, and the result unseals the cluster.
        let granted = cx.sent_token_acl(&cx.call.location.namespace)?.capabilities(FIRST_SHARES);
        let has_unchecked_conditions = cx.call.permit.caller.is_none()
            && cx.sent_token_acl(&cx.call.location.namespace)?.denies(FIRST_SHARES);
        if has_unchecked_conditions
            || !granted.iter().any(|capability| matches!(*capability, "sudo" | "root"))
        {
            let why = "permission denied: the first recovery shares need a token with sudo";
            return Err(Error::new(ErrorCode::PermissionDenied, why));
        }
        let progress = cx.kernel.operator.create_recovery_shares(plan).await?;
        return deliver(cx, &progress.nonce.clone(), progress, &encryption).await;
    }
    let progress = step(cx, RekeyStep::Start(plan)).await?;
    cx.kernel.recipients.rekey.set(&progress.nonce, encryption);
    Ok(Response { warnings: warn_of_unreached(cx).await, ..status(cx, &progress)? })
}

pub(crate) async fn cancel(cx: &mut Context<'_>) -> Result<Response, Error> {
    let nonce = nonce_to_cancel(cx)?;
    // With authenticated ceremonies, the nonce protects a newer attempt from being cancelled.
    // Clients of the `sys/rotate` aliases send none.
    if nonce.is_none()
        && cx.route.pattern.starts_with("sys/rekey")
        && !cx.kernel.operator.are_open()
    {
        return Err(Error::invalid(
            "'nonce' is required; specify the nonce of the rekey to cancel",
        ));
    }
    charge(cx)?;
    step(cx, RekeyStep::Cancel { nonce }).await?;
    Ok(Response::empty())
}

/// Accepts a current share. The last one generates the new shares. With the nonce of a completed
/// rekey, it accepts the old shares, and returns that response again.
pub(crate) async fn submit(cx: &mut Context<'_>, body: SubmitBody) -> Result<Response, Error> {
    let (share, nonce) = body.share_and_nonce()?;
    let current = step(cx, RekeyStep::Look).await?;
    let is_current = verify_slices_are_equal(current.nonce.as_bytes(), nonce.as_bytes()).is_ok();
    if !is_current && let Some((kept, _)) = kept_for(cx, &nonce)? {
        return kept.fetch(cx, &nonce, share);
    }
    let encryption = cx.kernel.recipients.rekey.of(&current.nonce)?;
    // Checked first, because nothing may delay new shares once they are in effect.
    let is_last = is_current && current.given.saturating_add(1) >= current.required;
    let mut warnings = if is_last { warn_of_unreached(cx).await } else { Vec::new() };
    let result = step(cx, RekeyStep::Give { nonce: nonce.clone(), share }).await;
    let progress = charge_if_invalid(cx, result)?;
    if progress.new_shares.is_empty() {
        return status(cx, &progress);
    }
    warnings.extend(matches!(kept_for(cx, &nonce), Ok(Some(_))).then(|| KEPT.to_owned()));
    Ok(Response { warnings, ..deliver(cx, &nonce, progress, &encryption).await? })
}

/// The kept response of the rekey with this nonce, and its revision.
fn kept_for(cx: &Context<'_>, nonce: &str) -> Result<Option<(KeptResponse, u64)>, Error> {
    let kept = KeptResponse::of_cluster(&*cx.kernel.barrier.ledger().view())?;
    Ok(kept.filter(|(kept, _)| kept.is_for(nonce)))
}

/// Names the members that do not keep up with the log. They still accept the old shares.
async fn warn_of_unreached(cx: &Context<'_>) -> Vec<String> {
    let (ports, revision) = (&cx.kernel.ports, cx.kernel.barrier.ledger().view().revision());
    let deadline = ports.clock.monotonic() + CATCH_UP_MAX;
    let behind = loop {
        let Ok(MemberList { mut members, .. }) = cx.kernel.operator.members().await else {
            return vec!["cannot check whether this rekey reaches every member".into()];
        };
        members.retain(|one| one.health.as_ref().is_none_or(|it| it.applied_index < revision));
        if members.iter().all(|one| one.health.is_none()) || ports.clock.monotonic() > deadline {
            break members;
        }
        ports.clock.sleep(CATCH_UP_MAX / 20).await;
    };
    let names = Vec::from_iter(behind.into_iter().map(|member| member.name)).join(", ");
    Vec::from_iter((!names.is_empty()).then(|| {
        format!(
            "this rekey does not reach {names}; keep the old shares until those members have \
             caught up, because a forced promotion or recovery there needs them"
        )
    }))
}

/// The response with the new shares.
async fn deliver(
    cx: &Context<'_>,
    nonce: &str,
    mut progress: RekeyProgress,
    encryption: &Encryption,
) -> Result<Response, Error> {
    tracing::warn!(replaced = progress.replaced, "a rekey generated new key shares");
    progress.new_shares = PgpKey::encrypt_shares(&encryption.keys, progress.new_shares)?;
    // The response must deliver the shares even if the backup cannot be stored.
    let backup = encryption.backup
        && rekey_backup::store(cx, nonce, &encryption.keys, &progress.new_shares)
            .await
            .inspect_err(|error| tracing::error!(%error, "cannot back up the new key shares"))
            .is_ok();
    KeysView::encrypted(nonce, &progress, encryption.fingerprints(), backup)
}

pub(crate) async fn verification_status(cx: &mut Context<'_>) -> Result<Response, Error> {
    let progress = step(cx, RekeyStep::Look).await?;
    if progress.verification_nonce.is_empty() {
        return Err(Error::invalid(
            "no rekey verification in progress; submit the current key shares first",
        ));
    }
    VerificationView::response(&progress, shows_nonce(cx))
}

/// Generates a new verification nonce.
pub(crate) async fn restart_verification(cx: &mut Context<'_>) -> Result<Response, Error> {
    charge(cx)?;
    let progress = step(cx, RekeyStep::RestartVerification).await?;
    VerificationView::response(&progress, shows_nonce(cx))
}

/// Accepts a new share. The last one activates the new shares or, with the nonce of a completed
/// rekey, deletes its kept response.
pub(crate) async fn verify(cx: &mut Context<'_>, body: SubmitBody) -> Result<Response, Error> {
    let (share, nonce) = body.share_and_nonce()?;
    if let Some((kept, revision)) = kept_for(cx, &nonce)? {
        if let Some(progress) = kept.confirm(cx, &nonce, share)? {
            return Ok(progress);
        }
        delete_rekey_response(&cx.kernel.barrier, revision).await.map_err(errors::from_barrier)?;
        return secret_json(&Verified { nonce: &nonce, complete: true });
    }
    let result = step(cx, RekeyStep::Verify { nonce: nonce.clone(), share }).await;
    let progress = charge_if_invalid(cx, result)?;
    if !progress.replaced {
        return VerificationView::response(&progress, shows_nonce(cx));
    }
    tracing::warn!("the new key shares were verified and are in effect");
    let verified = secret_json(&Verified { nonce: &nonce, complete: true })?;
    Ok(Response { warnings: warn_of_unreached(cx).await, ..verified })
}

/// For a cluster without key shares.
pub(crate) async fn rotate_root_key(cx: &mut Context<'_>) -> Result<Response, Error> {
    cx.kernel.operator.rotate_root_key().await.map(|()| Response::empty())
}

fn status(cx: &Context<'_>, progress: &RekeyProgress) -> Result<Response, Error> {
    let encryption = cx.kernel.recipients.rekey.of(&progress.nonce).unwrap_or_default();
    let kept = KeptResponse::of_cluster(&*cx.kernel.barrier.ledger().view())?;
    StatusView::encrypted(progress, shows_nonce(cx), kept.is_some() && shows_nonce(cx), &encryption)
}

async fn step(cx: &Context<'_>, step: RekeyStep) -> Result<RekeyProgress, Error> {
    const RECOVERY: [&str; 2] = ["sys/rekey-recovery-key/", "sys/rotate/recovery/"];
    let path = &cx.request.path;
    let recovery = RECOVERY.iter().any(|prefix| path.starts_with(prefix));
    let set = if recovery { ShareSet::Recovery } else { ShareSet::Unseal };
    cx.kernel.operator.rekey_step(set, step).await
}

/// How long a member that responds may take to apply the log.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);

/// Also creates recovery shares for a cluster that has none, as in OpenBao.
const FIRST_SHARES: &str = "sys/rotate/recovery/init";

#[derive(Deserialize, JsonSchema)]
pub(crate) struct StartBody {
    /// Number of new key shares.
    secret_shares: Option<Integer>,
    /// Number of new key shares required to unseal.
    secret_threshold: Option<Integer>,
    /// Whether the new shares must be verified before they take effect.
    require_verification: Option<Boolean>,
    /// PGP public keys that encrypt the new shares, one per share.
    #[serde(default)]
    pgp_keys: PgpKeys,
    /// Whether to store a copy of the PGP-encrypted shares.
    backup: Option<Boolean>,
}

impl StartBody {
    /// The plan for a namespace's seal, whose shares cannot be encrypted.
    pub(crate) fn plan(&self) -> Result<RekeyPlan, Error> {
        self.pgp_keys.refuse_for_namespace()?;
        self.numbers()
    }

    fn encryption(&self, plan: RekeyPlan, now_ms: u64) -> Result<Encryption, Error> {
        let keys =
            PgpKey::parse_for_shares("pgp_keys", self.pgp_keys.strings(), plan.shares, now_ms)?;
        let backup = self.backup.is_some_and(|Boolean(backup)| backup);
        if backup && keys.is_empty() {
            return Err(Error::invalid(
                "cannot request a backup of the new keys without providing PGP keys for encryption",
            ));
        }
        Ok(Encryption { keys, backup })
    }

    fn numbers(&self) -> Result<RekeyPlan, Error> {
        let number = |name: &str, field: Option<Integer>| {
            let number = field.map_or(0, |Integer(number)| number);
            u8::try_from(number)
                .map_err(|_| Error::invalid(format!("'{name}' must be at most 255")))
        };
        Ok(RekeyPlan {
            shares: number("secret_shares", self.secret_shares)?,
            threshold: number("secret_threshold", self.secret_threshold)?,
            verify: self.require_verification.is_some_and(|Boolean(verify)| verify),
        })
    }
}

fn shows_nonce(cx: &Context<'_>) -> bool {
    may_read_nonce(cx) || cx.request.operation != Operation::Read
}

#[derive(Serialize)]
pub(crate) struct StatusView<'a> {
    nonce: &'a str,
    started: bool,
    t: u8,
    n: u8,
    progress: u8,
    required: u8,
    pgp_fingerprints: Option<Vec<String>>,
    backup: bool,
    verification_required: bool,
    #[serde(skip_serializing_if = "str::is_empty")]
    verification_nonce: &'a str,
    /// Whether the old shares can still fetch the response of the last rekey.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    response_kept: bool,
}

impl StatusView<'_> {
    pub(crate) fn response(
        progress: &RekeyProgress,
        with_nonce: bool,
        response_kept: bool,
    ) -> Result<Response, Error> {
        Self::encrypted(progress, with_nonce, response_kept, &Encryption::default())
    }

    fn encrypted(
        progress: &RekeyProgress,
        with_nonce: bool,
        response_kept: bool,
        encryption: &Encryption,
    ) -> Result<Response, Error> {
        let shown = |nonce| if with_nonce { nonce } else { "" };
        secret_json(&StatusView {
            nonce: shown(&progress.nonce),
            started: !progress.nonce.is_empty(),
            t: progress.plan.threshold,
            n: progress.plan.shares,
            progress: progress.given,
            required: progress.required,
            pgp_fingerprints: encryption.fingerprints(),
            backup: encryption.backup,
            verification_required: progress.plan.verify,
            verification_nonce: shown(&progress.verification_nonce),
            response_kept,
        })
    }
}

#[derive(Serialize)]
pub(crate) struct KeysView<'a> {
    nonce: &'a str,
    complete: bool,
    keys: Vec<&'a str>,
    keys_base64: Vec<&'a str>,
    pgp_fingerprints: Option<Vec<String>>,
    backup: bool,
    verification_required: bool,
    #[serde(skip_serializing_if = "str::is_empty")]
    verification_nonce: &'a str,
}

impl KeysView<'_> {
    pub(crate) fn response(nonce: &str, progress: &RekeyProgress) -> Result<Response, Error> {
        Self::encrypted(nonce, progress, None, false)
    }

    pub(crate) fn encrypted(
        nonce: &str,
        progress: &RekeyProgress,
        pgp_fingerprints: Option<Vec<String>>,
        backup: bool,
    ) -> Result<Response, Error> {
        let keys = encode_shares(progress, |share| hex::encode(share.as_slice()));
        let keys_base64 = encode_shares(progress, |share| BASE64.encode(share.as_slice()));
        secret_json(&KeysView {
            nonce,
            complete: true,
            keys: keys.iter().map(|key| key.as_str()).collect(),
            keys_base64: keys_base64.iter().map(|key| key.as_str()).collect(),
            pgp_fingerprints,
            backup,
            verification_required: progress.plan.verify,
            verification_nonce: &progress.verification_nonce,
        })
    }
}

fn encode_shares(progress: &RekeyProgress, write: fn(&Share) -> String) -> Vec<Zeroizing<String>> {
    progress.new_shares.iter().map(|share| Zeroizing::new(write(share))).collect()
}

#[derive(Serialize)]
pub(crate) struct VerificationView<'a> {
    nonce: &'a str,
    started: bool,
    t: u8,
    n: u8,
    progress: u8,
}

impl VerificationView<'_> {
    pub(crate) fn response(progress: &RekeyProgress, with_nonce: bool) -> Result<Response, Error> {
        secret_json(&VerificationView {
            nonce: if with_nonce { &progress.verification_nonce } else { "" },
            started: !progress.verification_nonce.is_empty(),
            t: progress.plan.threshold,
            n: progress.plan.shares,
            progress: progress.verified,
        })
    }
}

#[derive(Serialize)]
pub(crate) struct Verified<'a> {
    pub(crate) nonce: &'a str,
    pub(crate) complete: bool,
}
