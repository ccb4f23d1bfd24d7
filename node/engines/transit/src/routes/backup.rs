//! Plaintext backups of single keys.

use conclave_mount::effects::Detail;
use conclave_mount::{Context, EngineError, ErrorCode, Hint, Reply, Response};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::{existing, first_of};
use crate::key::backup::{self, Restored};
use crate::key::{Event, managed, numbering, store};
use crate::text;

#[derive(Serialize, JsonSchema)]
pub(crate) struct Backup {
    /// The key's settings and all of its versions, in base64. It is not encrypted.
    backup: String,
}

pub(crate) async fn create(mut cx: Context<'_>) -> Result<Reply<Backup>, EngineError> {
    let name = cx.param("name");
    let mut key = existing(&mut cx, &format!("key \"{name}\" not found"))?;
    if key.settings.is_managed() {
        return Err(managed::stays_on_device("a backup"));
    }
    if !key.settings.exportable {
        return Err(refusal("exporting is disallowed on the policy".into()));
    }
    if !key.settings.allow_plaintext_backup {
        return Err(refusal("plaintext backup is disallowed on the policy".into()));
    }
    key.settings.backed_up = Some(Event { time_ms: cx.wall_time_ms(), version: key.latest.number });
    store::save(&mut cx, name, &key)?;
    let versions = store::versions(&mut cx, name, &key, key.settings.oldest())?;
    let backup = text::encode(&backup::write(name, &key, &versions)?);
    let warning = (backup.len() > RESTORE_BYTES_MAX).then(|| {
        "this backup is too large for a restore request; trim the key and back it up again".into()
    });
    let gaps = backup::consecutive_from(&key).map(|first| {
        format!(
            "Vault cannot restore this backup, because the key has skipped version numbers; to \
             move it there, rewrap its data and trim it to version {first}"
        )
    });
    let twins = numbering::twins_warning(&key.settings, "this backup lacks", |_| true);
    Ok(Reply::new(&Backup { backup })?.with_warnings([warning, gaps, twins].into_iter().flatten()))
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct RestoreRequest {
    /// A backup from Conclave or Vault.
    #[schemars(transform = Hint::Secret)]
    backup: Option<String>,
    /// Replace an existing key of the same name, with all of its versions.
    force: Option<bool>,
}

pub(crate) async fn restore(
    mut cx: Context<'_>,
    body: RestoreRequest,
) -> Result<Response, EngineError> {
    let encoded = first_of([body.backup.as_deref()])
        .ok_or_else(|| EngineError::invalid("'backup' must be supplied"))?;
    let json = Zeroizing::new(text::decode("backup", Some(encoded))?);
    let reading = cx.blocking(move || {
        backup::read(&json).map_err(|error| EngineError {
            message: format!("cannot restore the backup: {}", error.message),
            ..error
        })
    });
    let Restored { name, mut key, older } = reading.await?;
    let name = first_of([Some(cx.param("name"))]).unwrap_or(&name);
    store::check_name(name)?;
    cx.storage().note(Detail::Object(format!("keys/{name}")));
    let mut response = Response::empty();
    if let Some(replaced) = store::load(&mut cx, name)? {
        if body.force != Some(true) {
            return Err(refusal(format!("key \"{name}\" already exists")));
        }
        cx.refuse_in_trial()?;
        store::delete(&mut cx, name, &replaced)?;
        let effect = "only the replaced key, which is in the trash if that is on, has";
        response.warnings.extend(numbering::twins_warning(&replaced.settings, effect, |_| true));
    }
    cx.admit_new_key()?;
    key.settings.restored = Some(Event { time_ms: cx.wall_time_ms(), version: key.latest.number });
    store::create(&mut cx, name, &key, older)?;
    Ok(response)
}

/// Vault sends these errors with status 500, and hvac's users catch them by that status.
fn refusal(message: String) -> EngineError {
    EngineError::new(ErrorCode::Internal, message)
}

/// The request size limit, less room for the other fields.
const RESTORE_BYTES_MAX: usize = (1280 << 10) - 64;
