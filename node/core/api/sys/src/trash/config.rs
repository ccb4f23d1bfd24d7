//! `sys/config/trash`: the cluster's retention, and what a shorter one erases.

use conclave_kernel::endpoint::Context;
use conclave_kernel::internal::{Data, TrashDelay, safeguards, trash_kept_ms};
use conclave_kernel::namespaces::NamespaceRecord;
use conclave_kernel::pause::Pause;
use conclave_kernel::{Error, ErrorCode, transaction, trash};
use conclave_mount::fields::{Boolean, DurationMs};
use conclave_routes::consequences::{Consequence, Kind};
use conclave_routes::trash::{Config, ConfigRequest, Delay, Erasure};

use super::index::{self, Order};

const RETENTION_DAYS_MAX: u64 = 3650;
/// The most entries that a request counts.
const COUNTED_MAX: usize = 100_000;
const PAUSED: &str = "the cluster is paused, so expired entries are only hidden until it resumes, \
                      and a longer retention makes them restorable again; to erase them now, \
                      raise the retention and purge them";
const REVIVED: &str =
    "the cluster is paused, so expired entries that were not erased yet may be restorable again";

/// Reads the settings. With a `retention`, it is the dry run of [`write()`].
pub(super) async fn read(
    cx: &mut Context<'_>,
    query: ConfigRequest,
) -> Result<Data<Config>, Error> {
    Data::new(&settings(cx, &query).await?)
}

async fn settings(cx: &mut Context<'_>, query: &ConfigRequest) -> Result<Config, Error> {
    let erasure = match query.retention.is_some() || query.delay.is_some() {
        true => Some(Change::of(cx, query)?.erasure(cx).await?),
        false => None,
    };
    let wall = cx.kernel.wall_time(cx.call.now_ms);
    let delay = TrashDelay::at(cx.tx, cx.call.now_ms)?.map(|delay| Delay {
        previous_retention: delay.previous_ms / 1000,
        until: wall.format(delay.ends_ms()),
    });
    Ok(Config { retention: trash::retention_ms(cx.tx)? / 1000, delay, erasure })
}

pub(super) async fn write(
    cx: &mut Context<'_>,
    body: ConfigRequest,
) -> Result<Data<Option<Config>>, Error> {
    let change = Change::of(cx, &body)?;
    if matches!(body.dry_run, Some(Boolean(true))) {
        return Data::new(&Some(settings(cx, &body).await?));
    }
    let Change { retention_ms, delay } = change;
    let erasure = change.erasure(cx).await?;
    let is_paused = Pause::at(cx.tx)?.is_paused();
    if retention_ms > 0 && !is_paused {
        index::settle_expiry(cx.tx, cx.call.now_ms)?;
    }
    let mut warnings = Vec::new();
    if is_paused && retention_ms < trash::retention_ms(cx.tx)? {
        warnings.push(PAUSED.into());
    } else if erasure.is_possible() {
        warnings.push(format!("this retention {erasure}"));
    }
    if cx.is_plan() && erasure.is_possible() {
        cx.state(Consequence::new(Kind::Erased, format!("this retention {erasure}")));
    }
    if is_paused && retention_ms > trash::retention_ms(cx.tx)? {
        warnings.push(REVIVED.into());
    }
    trash::set_retention_ms(cx.tx, retention_ms)?;
    TrashDelay::store(cx.tx, delay)?;
    Ok(Data::empty().with_warnings(warnings))
}

/// The settings that a request would store.
#[derive(Clone, Copy)]
struct Change {
    retention_ms: u64,
    delay: Option<TrashDelay>,
}

impl Change {
    fn of(cx: &mut Context<'_>, request: &ConfigRequest) -> Result<Self, Error> {
        let (retention_ms, now_ms) = (parse_retention(request)?, cx.call.now_ms);
        if retention_ms > 0 {
            cx.kernel.require_feature_level(trash::LEVEL, "the trash")?;
        }
        let (current, previous_ms) =
            (TrashDelay::at(cx.tx, now_ms)?, trash_kept_ms(cx.tx, now_ms)?);
        let is_wanted = match request.delay {
            Some(Boolean(is_wanted)) => is_wanted,
            None => current.is_some() || safeguards::is_on(cx.tx)?,
        };
        if !is_wanted || retention_ms >= previous_ms {
            return Ok(Self { retention_ms, delay: None });
        }
        cx.kernel.require_feature_level(TrashDelay::LEVEL, "'delay'")?;
        // A script that repeats its request must not postpone the erasure forever.
        let is_shorter = retention_ms < trash::retention_ms(cx.tx)?;
        let started_ms = current.filter(|_| !is_shorter).map_or(now_ms, |delay| delay.started_ms);
        Ok(Self { retention_ms, delay: Some(TrashDelay { started_ms, previous_ms }) })
    }

    /// Counts the entries of all namespaces that are kept now, and are older than the new retention.
    async fn erasure(self, cx: &mut Context<'_>) -> Result<Erasure, Error> {
        let (kernel, now_ms, mut erasure) = (cx.kernel, cx.call.now_ms, Erasure::default());
        if self.retention_ms >= trash_kept_ms(cx.tx, now_ms)? {
            return Ok(erasure);
        }
        erasure.delayed_until = self.delay.map(|it| kernel.wall_time(now_ms).format(it.ends_ms()));
        let start = index::first_kept(cx.tx, now_ms)?;
        let end = index::first_within(cx.tx, now_ms, self.retention_ms)?;
        let table = kernel.namespaces.at(cx.tx)?;
        let root = NamespaceRecord::default();
        let all = Vec::from_iter([&root].into_iter().chain(table.all().map(|one| &**one)));
        transaction::read_each(&kernel.barrier, cx.tx, &all, |tx, namespace| {
            match kernel.enter(tx, namespace.id()?) {
                Err(error) if error.code == ErrorCode::Sealed => erasure.sealed_namespaces += 1,
                entered => {
                    entered?;
                    let (range, left) =
                        (start.as_str()..end.as_str(), COUNTED_MAX - erasure.entries);
                    let count =
                        index::ids(tx, index::ENTRIES, range, Order::OldestFirst, left)?.len();
                    erasure.entries += count;
                    erasure.namespaces += usize::from(count > 0);
                }
            }
            Ok(())
        })
        .await?;
        Ok(Erasure { more: erasure.entries == COUNTED_MAX, ..erasure })
    }
}

fn parse_retention(request: &ConfigRequest) -> Result<u64, Error> {
    // An empty duration is usually 0. Here, an unset shell variable would then empty the trash.
    let retention = request.retention.clone().filter(|it| it.as_str().map(str::trim) != Some(""));
    let retention = retention.and_then(|value| serde_json::from_value(value).ok());
    let is_valid = |ms: &u64| ms.is_multiple_of(1000) && *ms <= RETENTION_DAYS_MAX * 86_400_000;
    retention.map(|DurationMs(ms)| ms).filter(is_valid).ok_or_else(|| {
        Error::invalid(format!(
            "'retention' must be a duration in whole seconds of up to {RETENTION_DAYS_MAX}d, or 0"
        ))
    })
}
