//! Taking away what ended secret ids and deleted roles have left. Nothing of it opens anything.

use conclave_mount::{Context, EngineError, Response, SWEEP_ROWS_MAX, Storage};

use super::record::GONE;
use super::secret_id::{COUNTED, ENDS, HOUR_MS, SECRET_IDS, SecretIdRecord};

/// `tidy/secret-id`: runs one sweep now. The leader continues in the background.
pub(super) async fn tidy(mut cx: Context<'_>) -> Result<Response, EngineError> {
    sweep(cx.request.now_ms, cx.storage())?;
    let warnings = vec![
        "Tidy operation successfully started. Any information from the operation will be printed \
         to Vault's server logs."
            .to_owned(),
    ];
    Ok(Response { warnings, ..Response::empty() })
}

/// Takes away some rows, if there are any: those of one deleted role, then those of one hour or epoch that
/// is over.
pub(super) fn sweep(now_ms: u64, storage: &mut dyn Storage) -> Result<(), EngineError> {
    if let Some(place) = first(GONE, storage)? {
        return sweep_role(&place, storage);
    }
    for (directory, now) in [(ENDS, now_ms / HOUR_MS), (COUNTED, storage.epoch())] {
        let Some(name) = first(directory, storage)? else { continue };
        let number = u64::from_str_radix(&name, 16).map_err(|_| {
            EngineError::internal("the secret ID expiry index holds an invalid entry")
        })?;
        if number < now {
            return sweep_ended(&format!("{directory}/{name}"), storage);
        }
    }
    Ok(())
}

fn sweep_ended(directory: &str, storage: &mut dyn Storage) -> Result<(), EngineError> {
    for name in storage.list(directory, None, SWEEP_ROWS_MAX)?.names {
        if let Some((place, accessor)) = name.split_once('.') {
            storage.delete(&format!("{SECRET_IDS}/{place}/{accessor}"))?;
        }
        storage.delete(&format!("{directory}/{name}"))?;
    }
    Ok(())
}

fn sweep_role(place: &str, storage: &mut dyn Storage) -> Result<(), EngineError> {
    let page = storage.list(&format!("{SECRET_IDS}/{place}"), None, SWEEP_ROWS_MAX)?;
    for accessor in &page.names {
        if let Some(record) = SecretIdRecord::load_any(storage, place, accessor)? {
            record.remove(storage, place, accessor)?;
        }
    }
    if !page.more {
        storage.delete(&format!("{GONE}/{place}"))?;
    }
    Ok(())
}

fn first(directory: &str, storage: &mut dyn Storage) -> Result<Option<String>, EngineError> {
    let page = storage.list(directory, None, 1)?;
    Ok(page.names.into_iter().next().map(|name| name.trim_end_matches('/').to_owned()))
}
