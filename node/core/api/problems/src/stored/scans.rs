//! Runs the checks, and keeps their last results for requests that run out of time.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use conclave_access::HygieneGauges;
use conclave_access::internal::{Scanned, refresh_hygiene};
use conclave_barrier::NamespaceId;
use conclave_kernel::internal::attachment;
use conclave_kernel::{Error, Kernel, tokens, transaction};
use conclave_mount::format_time;
use conclave_routes::problems::{Finding, Remedy};

use super::budget::{BUDGET, Budget};
use super::check::{Check, Outcome, Part};

/// The leader's memory of its runs.
#[derive(Default)]
struct Scans(Mutex<BTreeMap<(Check, Part), LastRun>>);

#[derive(Default)]
struct LastRun {
    result: Option<Stored>,
    /// When a request last started it, on the monotonic clock.
    attempted: Option<Duration>,
    /// Until then, requests do not start it, because it is too large for their budget.
    skipped_until: Duration,
}

#[derive(Clone)]
struct Stored {
    outcome: Outcome,
    epoch: u64,
    wall_ms: u64,
}

/// Runs the parts of a check within one budget, and returns a result for each: a current one, the
/// last one, or the reason why there is none. The part that has waited longest runs first, so
/// successive requests cover any number of namespaces.
pub(super) async fn run(
    kernel: &Kernel,
    check: Check,
    mut parts: Vec<Part>,
    now_ms: u64,
) -> Vec<(Part, Result<Outcome, String>)> {
    let (scans, clock, epoch) = (attachment::<Scans>(kernel), &*kernel.ports.clock, epoch(kernel));
    {
        let runs = scans.lock();
        parts.sort_by_cached_key(|part| runs.get(&(check, *part)).and_then(|it| it.attempted));
    }
    let (mut budget, mut results) = (Budget::new(clock), Vec::new());
    for part in parts {
        let (key, before, mut current) = ((check, part), budget.spent, None);
        if !budget.is_spent() && scans.begin(key, clock.monotonic()) {
            let work = async {
                conclave_ports::yield_once().await;
                check.run(kernel, part, now_ms).await
            };
            current = budget.run(work).await;
            if current.is_none() && budget.spent.saturating_sub(before) >= BUDGET / 2 {
                scans.lock().entry(key).or_default().skipped_until = clock.monotonic() + SKIP_TIME;
            }
        }
        let result = match current {
            Some(Ok(outcome)) => {
                scans.store(kernel, key, epoch, outcome.clone());
                Ok(outcome)
            }
            Some(Err(error)) => Err(error.message),
            None => scans.last(kernel, key, now_ms).ok_or_else(|| NOT_SCANNED.to_owned()),
        };
        results.push((part, result));
    }
    results
}

/// Runs every check without a time limit, and publishes the hygiene metrics from the same scan of
/// tokens and secrets. The leader calls it periodically.
///
/// # Errors
/// The tokens or the list of namespaces cannot be read.
pub async fn refresh_scans(kernel: &Kernel, gauges: &mut HygieneGauges) -> Result<(), Error> {
    let (scans, clock, epoch) = (attachment::<Scans>(kernel), &*kernel.ports.clock, epoch(kernel));
    let (mut tx, now_ms) = transaction::begin(&kernel.barrier).await?;
    let table = kernel.namespaces.at(&mut tx)?;
    drop(tx);
    let mut namespaces = vec![NamespaceId::ROOT];
    for namespace in table.all() {
        namespaces.push(namespace.id()?);
    }
    let exists = |id: NamespaceId| id == NamespaceId::ROOT || table.path_of(id).is_some();
    scans.lock().retain(|(_, part), _| part.is_none_or(exists));
    let mut rested = clock.monotonic();
    for check in Check::ALL {
        if matches!(check, Check::Tokens | Check::Secrets) {
            continue;
        }
        for part in check.parts(&namespaces) {
            // A request reports the error, which may only be that a namespace is sealed.
            if let Ok(outcome) = check.run(kernel, part, now_ms).await {
                scans.store(kernel, (check, part), epoch, outcome);
            }
            let worked = clock.monotonic().saturating_sub(rested);
            if worked >= SLICE {
                clock.sleep((worked * REST_FACTOR).min(REST_MAX)).await;
                rested = clock.monotonic();
            }
        }
    }
    let receive = |scanned: Scanned, findings: Vec<(NamespaceId, Finding)>| {
        let key = match scanned {
            Scanned::Tokens => (Check::Tokens, None),
            Scanned::Secrets(namespace) => (Check::Secrets, Some(namespace)),
        };
        scans.store(kernel, key, epoch, Outcome { findings, gaps: Vec::new() });
    };
    Box::pin(refresh_hygiene(gauges, kernel, now_ms, &receive)).await
}

/// Drops all results, because this node no longer leads.
pub fn forget_scans(kernel: &Kernel) {
    attachment::<Scans>(kernel).lock().clear();
}

impl Scans {
    /// Notes a request's attempt. Returns false if the request must skip this part.
    fn begin(&self, key: (Check, Part), now: Duration) -> bool {
        let mut runs = self.lock();
        let run = runs.entry(key).or_default();
        run.attempted = Some(now);
        run.skipped_until <= now
    }

    fn store(&self, kernel: &Kernel, key: (Check, Part), epoch: u64, outcome: Outcome) {
        let stored = Stored { outcome, epoch, wall_ms: kernel.wall_ms() };
        self.lock().entry(key).or_default().result = Some(stored);
    }

    /// Returns the last result, unless the state was replaced since. Its findings state their age,
    /// and those of revoked tokens are dropped.
    fn last(&self, kernel: &Kernel, key: (Check, Part), now_ms: u64) -> Option<Outcome> {
        let stored = self.lock().get(&key)?.result.clone();
        let Stored { mut outcome, wall_ms, .. } = stored.filter(|it| it.epoch == epoch(kernel))?;
        outcome
            .findings
            .retain(|(_, finding)| !is_revoked(kernel, finding, now_ms).unwrap_or(false));
        for (_, finding) in &mut outcome.findings {
            finding.detail = format!("{} (as of {})", finding.detail, format_time(wall_ms));
        }
        Some(outcome)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<(Check, Part), LastRun>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a finding is about a token that is no longer valid.
fn is_revoked(kernel: &Kernel, finding: &Finding, now_ms: u64) -> Result<bool, Error> {
    let Remedy::RevokeToken { accessor } = &finding.remedy else { return Ok(false) };
    let tx = &mut kernel.transaction();
    match tokens::find_by_accessor(&kernel.barrier, tx, accessor)? {
        Some((_, token)) => Ok(!tokens::is_valid(tx, &token, now_ms)?),
        None => Ok(true),
    }
}

fn epoch(kernel: &Kernel) -> u64 {
    kernel.barrier.ledger().view().epoch()
}

const NOT_SCANNED: &str =
    "there are too many for one request, and the leader's periodic scan has not reached them yet";
const SKIP_TIME: Duration = Duration::from_secs(5 * 60);

/// The periodic runs rest like the hygiene scan, and so use about 5% of a core.
const SLICE: Duration = Duration::from_millis(2);
const REST_FACTOR: u32 = 19;
const REST_MAX: Duration = Duration::from_secs(10);
