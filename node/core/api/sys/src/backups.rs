//! Running a backup schedule, and `sys/storage/proofs`. The node does the work.

use conclave_kernel::endpoint::{Context, Endpoint};
use conclave_kernel::internal::{Data, typed};
use conclave_kernel::{Error, Kernel};
use conclave_mount::effects::CHANGES;
use conclave_routes::backups::{
    BackupProof, BackupProofRequest, KeyProof, KeyProofRequest, PROVE_BACKUP, PROVE_KEY, RUN, Ran,
};
use zeroize::Zeroizing;

use crate::key_notices::of_backup;
use crate::recoverability::{Recoverability, recoverability};

pub(crate) fn routes() -> Vec<Endpoint> {
    let routes = [
        typed(RUN, "Take a schedule's next backup now.", run).does(CHANGES),
        typed(PROVE_BACKUP, "Prove that a backup has a copy on another machine.", prove_backup)
            .does(CHANGES),
        typed(PROVE_KEY, "Prove that the seal key or the shares have a copy.", prove_key)
            .does(CHANGES.secret(&["key"])),
    ];
    routes.map(|route| route.controls().cluster_action().sudo()).into()
}

async fn run(cx: &mut Context<'_>) -> Result<Data<Ran>, Error> {
    let (kernel, name) = (cx.kernel, cx.name().to_ascii_lowercase());
    let backup = node(kernel)?.run_schedule(&name);
    match kernel.ports.within(cx.call.request.time_limit / 2, backup).await {
        Ok(ran) => Ok(Data::new(&ran?)?.with_warnings(of_backup(kernel))),
        Err(_) => Ok(Data::new(&Ran::default())?.with_warnings([format!(
            "the backup has not finished; see sys/storage/raft/snapshot-auto/status/{name}"
        )])),
    }
}

async fn prove_backup(
    cx: &mut Context<'_>,
    body: BackupProofRequest,
) -> Result<Data<BackupProof>, Error> {
    let sha256 = decode(&body.sha256.unwrap_or_default())
        .ok_or_else(|| Error::invalid("'sha256' is required: 64 hexadecimal digits"))?;
    let boot_id = body.boot_id.map(|id| {
        decode(&id.replace('-', "")).ok_or_else(|| Error::invalid("'boot_id' must be a UUID"))
    });
    let proof = node(cx.kernel)?.prove_backup(sha256, boot_id.transpose()?).await?;
    Ok(Data::new(&proof)?.with_warnings(of_backup(cx.kernel)))
}

async fn prove_key(cx: &mut Context<'_>, body: KeyProofRequest) -> Result<Data<KeyProof>, Error> {
    let key = body.key.map(Zeroizing::new).filter(|key| !key.is_empty());
    let key = key.ok_or_else(|| Error::invalid("'key' is required: the static key or a share"))?;
    Data::new(&node(cx.kernel)?.prove_key(&key).await?)
}

fn node(kernel: &Kernel) -> Result<&dyn Recoverability, Error> {
    recoverability(kernel).ok_or_else(Error::not_found)
}

fn decode<const N: usize>(text: &str) -> Option<[u8; N]> {
    hex::decode(text.trim()).ok()?.try_into().ok()
}
