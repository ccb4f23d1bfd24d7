//! Streams Vault's audit logs, and has the target judge each request that Vault served.
//!
//! A response record repeats its request and shows Vault's outcome, so only those are judged. Equal
//! requests are collected up to a memory limit, and sent once.

mod log;
mod record;
mod tally;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use conclave_sdk::ErrorCode;
pub use log::AuditLog;
use record::{Kind, Record};
use serde::Deserialize;
use serde_json::value::RawValue;
pub(super) use tally::{Group, Requests};
use tally::{Objection, Tally};

use crate::pass::Pass;
use crate::reader::Query;
use crate::{Error, Status, limits};

pub(super) async fn judge(pass: &Pass<'_>, logs: Vec<AuditLog>) -> Result<Requests, Error> {
    let mut judge = Judge::default();
    for log in logs {
        judge.read(pass, log).await?;
    }
    judge.flush(pass).await?;
    judge.forget_unpaired();
    if judge.unanswered > 0 {
        let message = format!("requests without a response record: {}", judge.unanswered);
        pass.note(LOGS, Status::Manual, &message);
    }
    if !judge.has_judged {
        pass.note(LOGS, Status::Manual, "no request was checked; pass a log of Vault's traffic");
    }
    Ok(judge.tally.complete(judge.counts))
}

#[derive(Default)]
struct Judge {
    /// The requests that await a verdict, with their counts.
    pending: BTreeMap<Pending, u64>,
    pending_bytes: usize,
    /// The request records minus the response records, by the hash of their ID, unless that is 0.
    unpaired: BTreeMap<u64, i64>,
    unanswered: usize,
    has_judged: bool,
    counts: Requests,
    tally: Tally,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Pending {
    application: String,
    /// The operation and the full path.
    request: String,
    json: String,
    /// For a login, the path of its entity.
    entity: Option<String>,
}

impl Judge {
    async fn read(&mut self, pass: &Pass<'_>, mut log: AuditLog) -> Result<(), Error> {
        let (mut line, mut unreadable, mut first) = (Vec::new(), 0_u64, None);
        let name = format!("{LOGS} {}", log.name);
        for number in 1_u64.. {
            let has_line = log.read_line(&mut line).unwrap_or_else(|error| {
                let message = format!("cannot read from line {number} on: {error}");
                pass.note(&name, Status::Failed, &message);
                false
            });
            if !has_line {
                break;
            }
            if !line.trim_ascii().is_empty() && self.add(pass, &line).is_none() {
                (unreadable, first) = (unreadable + 1, first.or(Some(number)));
            }
            if self.pending_bytes > PENDING_BYTES_MAX {
                self.flush(pass).await?;
            }
        }
        if let Some(first) = first {
            let message = format!(
                "lines that are truncated, too large or not JSON audit records in UTF-8: \
                 {unreadable}, from line {first}"
            );
            pass.note(&name, Status::Failed, &message);
        }
        Ok(())
    }

    /// `None` if the line is unreadable, or a part of it.
    fn add(&mut self, pass: &Pass<'_>, line: &[u8]) -> Option<()> {
        let (record, follows_fragment) = Record::find(std::str::from_utf8(line).ok()?)?;
        self.counts.records += 1;
        self.pair(&record);
        if record.kind == Kind::Response {
            let path = [record.namespace(), &record.request.path].concat();
            if record.has_failed() {
                self.counts.failed_in_vault += 1;
            } else if pass.excludes(&path) {
                self.counts.excluded += 1;
            } else {
                let (application, json, entity) = record.probe()?;
                let request = [record.request.operation, " ", &path].concat();
                let bytes = application.len() + request.len() + json.capacity() + ENTRY_BYTES;
                let bytes = bytes + entity.as_ref().map_or(0, String::capacity);
                let count =
                    self.pending.entry(Pending { application, request, json, entity }).or_default();
                self.pending_bytes += if *count == 0 { bytes } else { 0 };
                *count += 1;
            }
        }
        (!follows_fragment).then_some(())
    }

    fn pair(&mut self, record: &Record<'_>) {
        // Vault tests a new device with a record that has no response.
        if record.request.path == "sys/audit/test" {
            return;
        }
        let id = BuildHasherDefault::<DefaultHasher>::default().hash_one(record.request.id);
        let step = if record.kind == Kind::Request { 1 } else { -1 };
        let balance = self.unpaired.remove(&id).unwrap_or(0) + step;
        if balance != 0 {
            self.unpaired.insert(id, balance);
        }
        if self.unpaired.len() > UNPAIRED_MAX {
            self.forget_unpaired();
        }
    }

    fn forget_unpaired(&mut self) {
        let balances = std::mem::take(&mut self.unpaired).into_values();
        self.unanswered += balances.filter(|balance| *balance > 0).count();
    }

    /// Sends the pending requests in batches, and halves a batch that exceeds a listener's limits.
    async fn flush(&mut self, pass: &Pass<'_>) -> Result<(), Error> {
        let pending = Vec::from_iter(std::mem::take(&mut self.pending));
        self.pending_bytes = 0;
        let mut batches = Vec::from_iter(pending.chunks(BATCH_MAX).rev());
        let mut disabled = BTreeMap::new();
        while let Some(batch) = batches.pop() {
            let verdicts = match (send(pass, batch).await, batch) {
                (Ok(verdicts), _) => verdicts,
                (Err(error), _) if !exceeds_limit(&error) => return Err(error),
                (Err(error), [(one, _)]) => vec![Some(oversized(one, &error))],
                (Err(_), _) => {
                    batches.extend(batch.chunks(batch.len().div_ceil(2)));
                    continue;
                }
            };
            self.has_judged = true;
            for ((one, count), mut verdict) in batch.iter().zip(verdicts) {
                if let Some(entity) = &one.entity
                    && verdict.as_ref().is_none_or(|it| !it.refused)
                {
                    verdict = judge_login(pass, entity, &mut disabled).await?.or(verdict);
                }
                match verdict {
                    Some(it) => self.tally.add(&one.application, &one.request, it, *count),
                    None => self.counts.accepted += count,
                }
            }
        }
        Ok(())
    }
}

/// A login fails after its handler if its entity is disabled. `disabled` caches the reads.
async fn judge_login<'a>(
    pass: &Pass<'_>,
    entity: &'a str,
    disabled: &mut BTreeMap<&'a str, bool>,
) -> Result<Option<Objection>, Error> {
    let is_disabled = match disabled.get(entity) {
        Some(known) => *known,
        None => pass
            .tolerate(entity, pass.target.object(entity).await)?
            .flatten()
            .is_some_and(|it| it["disabled"] == true),
    };
    disabled.insert(entity, is_disabled);
    Ok(is_disabled.then(|| Objection {
        refused: true,
        cause: "permission".into(),
        message: "the login's entity is disabled".into(),
        route: None,
    }))
}

async fn send(pass: &Pass<'_>, batch: &[(Pending, u64)]) -> Result<Vec<Option<Objection>>, Error> {
    #[derive(Deserialize)]
    struct Verdicts {
        verdicts: Vec<Option<Objection>>,
    }
    let bytes = batch.iter().map(|(one, _)| one.json.len()).sum();
    limits::at_most(bytes, BATCH_BYTES_MAX, "bytes in one check").map_err(Error::Limit)?;
    let probes = batch.iter().filter_map(|(one, _)| serde_json::from_str(&one.json).ok());
    let body = BTreeMap::from([("requests", probes.collect::<Vec<&RawValue>>())]);
    let response = pass.target.query("", Query::Preflight, &body).await?;
    let verdicts = response.and_then(|data| Verdicts::deserialize(data).ok()).map(|it| it.verdicts);
    verdicts.filter(|verdicts| verdicts.len() == batch.len()).ok_or(Error::NoPreflight)
}

fn exceeds_limit(error: &Error) -> bool {
    use ErrorCode::{InvalidRequest, TooLarge};
    match error {
        Error::Target(cause) => matches!(cause.code(), Some(InvalidRequest | TooLarge)),
        other => matches!(other, Error::Limit(_)),
    }
}

/// The verdict on a request that the target's listener refuses to parse. The fields around its data
/// count there too, so the refusal is certain only if the data alone exceeds a limit.
fn oversized(request: &Pending, error: &Error) -> Objection {
    let fields =
        serde_json::from_str::<BTreeMap<&str, &RawValue>>(&request.json).unwrap_or_default();
    let excess = fields.get("data").and_then(|data| limits::check_body(data.get()).err());
    let excess = excess.filter(|_| matches!(error, Error::Target(_)));
    Objection {
        refused: excess.is_some(),
        cause: "size".into(),
        message: excess.unwrap_or_else(|| format!("the request could not be submitted: {error}")),
        route: None,
    }
}

/// The path of findings about the logs themselves.
const LOGS: &str = "audit log";
const BATCH_MAX: usize = 500;
const BATCH_BYTES_MAX: usize = 1 << 20;
const PENDING_BYTES_MAX: usize = 48 << 20;
/// The memory of a pending request beyond its text.
const ENTRY_BYTES: usize = 256;
const UNPAIRED_MAX: usize = 200_000;
