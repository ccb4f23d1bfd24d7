//! `sys/config/trash`: the cluster's retention.

use conclave_kernel::endpoint::Context;
use conclave_kernel::internal::Data;
use conclave_kernel::pause::Pause;
use conclave_kernel::{Error, trash};
use conclave_mount::fields::DurationMs;
use conclave_routes::trash::{Config, ConfigRequest};

use super::index;

const RETENTION_DAYS_MAX: u64 = 3650;
const PAUSED: &str = "the cluster is paused, so expired entries are only hidden until it resumes, \
                      and a longer retention makes them restorable again; to erase them now, \
                      raise the retention and purge them";
const REVIVED: &str =
    "the cluster is paused, so expired entries that were not erased yet may be restorable again";

pub(super) fn read(cx: &mut Context<'_>) -> Result<Data<Config>, Error> {
    Data::new(&Config { retention: trash::retention_ms(cx.tx)? / 1000 })
}

pub(super) fn write(cx: &mut Context<'_>, body: ConfigRequest) -> Result<Data<()>, Error> {
    // An empty duration is usually 0. Here, an unset shell variable would then empty the trash.
    let retention = body.retention.filter(|value| value.as_str().map(str::trim) != Some(""));
    let retention = retention.and_then(|value| serde_json::from_value(value).ok());
    let is_valid = |DurationMs(ms): &DurationMs| {
        ms.is_multiple_of(1000) && *ms <= RETENTION_DAYS_MAX * 86_400_000
    };
    let Some(DurationMs(retention_ms)) = retention.filter(is_valid) else {
        return Err(Error::invalid(format!(
            "'retention' must be a duration in whole seconds of up to {RETENTION_DAYS_MAX}d, or 0"
        )));
    };
    let is_paused = Pause::at(cx.tx)?.is_paused();
    if retention_ms > 0 {
        cx.kernel.require_feature_level(trash::LEVEL, "the trash")?;
        if !is_paused {
            index::settle_expiry(cx.tx, cx.call.now_ms)?;
        }
    }
    let mut warnings = Vec::new();
    if is_paused && retention_ms < trash::retention_ms(cx.tx)? {
        warnings.push(PAUSED.into());
    }
    if is_paused && retention_ms > trash::retention_ms(cx.tx)? {
        warnings.push(REVIVED.into());
    }
    trash::set_retention_ms(cx.tx, retention_ms)?;
    Ok(Data::empty().with_warnings(warnings))
}
