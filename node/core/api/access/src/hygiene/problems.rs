//! The findings that belong in the list of problems. What is merely unused does not.
//!
//! The functions run **without authorization**. They yield after each time slice and never wait for
//! another node, so a caller can drop them when its time is up.

use std::collections::BTreeMap;

use conclave_barrier::{NamespaceId, Owner, Path};
use conclave_budget::Charge;
use conclave_kernel::mounts::MountRecord;
use conclave_kernel::tokens::TokenRecord;
use conclave_kernel::transaction::READ_BATCH;
use conclave_kernel::{Error, Kernel, errors};
use conclave_mount::fields::{Integer, StringList};
use conclave_routes::problems::{Finding, Kind, Remedy};

use super::certificates::ExpiringPages;
use super::{Body, DAY_MS, EXPIRING_WITHIN_DAYS, OLD_SECRET, OUTLIVING_TOKEN, ROOT_TOKEN, Report};
use crate::reader::Reader;

/// Findings, each with its namespace.
pub(super) type Found = Vec<(NamespaceId, Finding)>;

/// What a report has found so far.
#[derive(Default)]
pub(super) struct Collected {
    tokens: BTreeMap<(NamespaceId, Kind), Tokens>,
    /// The number of old secrets in each mount of the current namespace.
    old_secrets: BTreeMap<String, u64>,
}

#[derive(Default)]
struct Tokens {
    /// The findings with the lowest accessors, so that each scan names the same ones.
    named: BTreeMap<String, Finding>,
    others: u64,
}

/// Finds the root tokens without an end, and the tokens of deleted users and roles, in all
/// namespaces. A finding about one token has its accessor as the subject.
pub async fn risky_tokens(kernel: &Kernel, now_ms: u64) -> Result<Found, Error> {
    let mut report = report_of(kernel, &[ROOT_TOKEN, OUTLIVING_TOKEN], now_ms)?;
    let reader = &mut reader_in(kernel, NamespaceId::ROOT, now_ms)?;
    report.check_tokens(reader, None).await?;
    Ok(report.problems.take_tokens())
}

/// Finds the mounts of a namespace that have secrets beyond their maximum age. It reads the metadata
/// of every secret.
pub async fn old_secrets(
    kernel: &Kernel,
    namespace: NamespaceId,
    now_ms: u64,
) -> Result<Found, Error> {
    let mut report = report_of(kernel, &[OLD_SECRET], now_ms)?;
    let reader = &mut reader_in(kernel, namespace, now_ms)?;
    let table = kernel.mounts.at(&mut reader.tx)?;
    let mounts = table.mounts().filter(|mount| kernel.engines.facts(mount).stores_secrets);
    let mounts = Vec::from_iter(mounts.filter(|mount| !mount.is_built_in()));
    for mount in &mounts {
        walk(reader, mount).await?;
    }
    if !mounts.is_empty() {
        Box::pin(report.check_namespace(reader, Default::default())).await?;
    }
    Ok(report.problems.take_old_secrets(namespace))
}

/// Finds the CAs of a namespace that are in use, and expire soon or have expired. It reads no other
/// certificate.
pub async fn expiring_issuers(
    kernel: &Kernel,
    namespace: NamespaceId,
    now_ms: u64,
) -> Result<Found, Error> {
    let (reader, mut found) = (&mut reader_in(kernel, namespace, now_ms)?, Found::new());
    let (table, wall_ms) = (kernel.mounts.at(&mut reader.tx)?, kernel.wall_time(now_ms).of(now_ms));
    let mounts = table.mounts().filter(|mount| kernel.engines.facts(mount).lists_certificates);
    let mounts = Vec::from_iter(mounts);
    for mount in mounts {
        let mut pages = ExpiringPages::new(mount, EXPIRING_WITHIN_DAYS * DAY_MS, true);
        while let Some(page) = pages.next(reader).await? {
            for issuer in page {
                let since_ms = Some(issuer.expiry_ms()).filter(|ms| *ms < wall_ms);
                let (kind, verb) = match since_ms {
                    Some(_) => (Kind::IssuerExpired, "expired"),
                    None => (Kind::IssuerExpiring, "expires"),
                };
                let path = format!("{}issuer/{}", mount.path, issuer.issuer_id);
                let detail = format!("the CA {:?} {verb} at {}", issuer.name(), issuer.not_after);
                let finding =
                    Finding::new(kind, path.clone(), detail, Remedy::ReplaceIssuer { path });
                found.push((namespace, Finding { since_ms, ..finding }));
            }
        }
    }
    Ok(found)
}

impl Collected {
    /// Adds a finding about a token. `since_ms` is a wall time.
    pub(super) fn add_token(
        &mut self,
        kind: Kind,
        token: &TokenRecord,
        detail: String,
        since_ms: Option<u64>,
    ) -> Result<(), Error> {
        let tokens = self.tokens.entry((token.namespace()?, kind)).or_default();
        let remedy = Remedy::RevokeToken { accessor: token.accessor.clone() };
        let finding = Finding { since_ms, ..Finding::new(kind, &token.accessor, detail, remedy) };
        tokens.named.insert(token.accessor.clone(), finding);
        if tokens.named.len() > NAMED_TOKENS_MAX {
            tokens.named.pop_last();
            tokens.others += 1;
        }
        Ok(())
    }

    pub(super) fn add_old_secret(&mut self, mount_path: &str) {
        *self.old_secrets.entry(mount_path.to_owned()).or_default() += 1;
    }

    pub(super) fn take_tokens(&mut self) -> Found {
        let mut found = Found::new();
        for ((namespace, kind), Tokens { named, others }) in std::mem::take(&mut self.tokens) {
            let detail = format!("further tokens, which `conclave access hygiene` lists: {others}");
            let rest = (others > 0).then(|| Finding::new(kind, "", detail, Remedy::ResolveListed));
            found.extend(named.into_values().chain(rest).map(|finding| (namespace, finding)));
        }
        found
    }

    pub(super) fn take_old_secrets(&mut self, namespace: NamespaceId) -> Found {
        let finding = |(mount, count): (String, u64)| {
            let detail = format!("secrets that do not meet their max_age: {count}");
            (namespace, Finding::new(Kind::OldSecret, mount, detail, Remedy::RotateSecrets))
        };
        std::mem::take(&mut self.old_secrets).into_iter().map(finding).collect()
    }
}

/// Reads the names of a mount's rows in short steps. An engine sorts a whole folder in one step, which
/// takes seconds if that is huge. The caller's time is then up during this walk.
async fn walk(reader: &mut Reader<'_>, mount: &MountRecord) -> Result<(), Error> {
    let mut open = vec![Vec::new()];
    while let Some(segments) = open.pop() {
        let directory = Path { owner: Owner::Namespace, mount: mount.id(), segments, flat: false };
        let mut cursor = None;
        loop {
            reader.step().await?;
            let page = reader.tx.scan_page(&directory, cursor.as_ref(), READ_BATCH);
            let (names, next) = page.map_err(errors::from_barrier)?;
            for name in names.iter().filter_map(|name| name.strip_suffix('/')) {
                open.push([&directory.segments[..], &[name.to_owned()]].concat());
            }
            let Some(next) = next else { break };
            cursor = Some(next);
        }
    }
    Ok(())
}

fn report_of(kernel: &Kernel, kinds: &[&str], now_ms: u64) -> Result<Report, Error> {
    let kinds = Some(StringList(kinds.iter().copied().map(String::from).collect()));
    Report::new(
        Body { kinds, limit: Some(Integer(1)), ..Body::default() },
        kernel.wall_time(now_ms),
    )
}

pub(super) fn reader_in(
    kernel: &Kernel,
    namespace: NamespaceId,
    now_ms: u64,
) -> Result<Reader<'_>, Error> {
    let mut reader = Reader::new(kernel, kernel.transaction(), now_ms, Charge::for_report());
    reader.follows_writes = true;
    kernel.enter(&mut reader.tx, namespace).map(|()| reader)
}

/// The most tokens of one kind and namespace that get a finding of their own.
const NAMED_TOKENS_MAX: usize = 5;
