//! The result of a verification, as JSON and as text.

use std::collections::{BTreeMap, BTreeSet};

use conclave_report::printable;
use serde::Serialize;

use super::audit::{Group, Requests};
use super::compare::EXTRA;
use crate::{Report, Status, abridged};

/// What differs, what would be refused, and what is unknown. It has no secret values.
#[derive(Debug, Serialize)]
pub struct Verification {
    equal: usize,
    differences: BTreeSet<Item>,
    not_judged: BTreeSet<Item>,
    requests: Requests,
    out_of_scope: Vec<String>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Item {
    message: String,
    path: String,
}

impl Verification {
    pub(super) fn new(
        report: Report,
        requests: Requests,
        newer: usize,
        exclude: &[String],
    ) -> Self {
        let (mut differences, mut not_judged) = (BTreeSet::new(), BTreeSet::new());
        for finding in report.findings {
            let item = Item { message: finding.message, path: finding.path };
            match finding.status {
                Status::Conflict => differences.insert(item),
                Status::Extra => differences.insert(Item { message: EXTRA.into(), ..item }),
                Status::Manual | Status::Failed => not_judged.insert(item),
            };
        }
        let mut out_of_scope = Vec::from(OUT_OF_SCOPE.map(String::from));
        out_of_scope.extend(exclude.iter().map(|path| format!("{path} (excluded)")));
        if newer > 0 {
            out_of_scope
                .push(format!("tokens and leases that are newer than the snapshot: {newer}"));
        }
        Self { equal: report.unchanged, differences, not_judged, requests, out_of_scope }
    }

    /// Whether an object differs, or a request would be refused.
    pub fn has_problems(&self) -> bool {
        !self.differences.is_empty() || !self.requests.refused.is_empty()
    }

    /// Whether every object and request in scope was judged.
    pub fn is_complete(&self) -> bool {
        self.not_judged.is_empty() && self.requests.not_judged.is_empty()
    }

    /// The report for people, with at most `lines_max` lines in each list.
    pub fn text(&self, lines_max: usize) -> String {
        let Requests { records, accepted, failed_in_vault, excluded, refused, not_judged } =
            &self.requests;
        let sum = |groups: &[Group]| groups.iter().map(|group| group.count).sum::<u64>();
        let mut text = format!(
            "Objects: {} equal, {} different, {} not judged.\nRequests in {records} audit records: \
             {accepted} accepted, {} refused, {} not judged, {failed_in_vault} failed in Vault, \
             {excluded} excluded.\n",
            self.equal,
            self.differences.len(),
            self.not_judged.len(),
            sum(refused),
            sum(not_judged),
        );
        text += &sections(items("Different", &self.differences), lines_max);
        let by_application = refused.iter().map(|group| {
            let line = format!("{}: {}: {}", group.key.cause, requests(group), group.key.message);
            (format!("Refused for {}:", group.key.application), line)
        });
        text += &sections(by_application, lines_max);
        text += &sections(items("Not judged", &self.not_judged), lines_max);
        let by_message = not_judged.iter().map(|group| {
            let line = format!("{}: {}", group.key.application, requests(group));
            (format!("Not judged: {}", group.key.message), line)
        });
        text += &sections(by_message, lines_max);
        text + "\nOut of scope:\n" + &abridged(self.out_of_scope.iter(), usize::MAX)
    }
}

fn requests(group: &Group) -> String {
    format!("{} like \"{}\"", group.count, group.examples.first().map_or("", String::as_str))
}

fn items(title: &str, items: &BTreeSet<Item>) -> impl Iterator<Item = (String, String)> {
    items.iter().map(move |item| (format!("{title}: {}", item.message), item.path.clone()))
}

/// Prints each heading once, above its lines.
fn sections(lines: impl Iterator<Item = (String, String)>, lines_max: usize) -> String {
    let (mut sections, mut text) = (BTreeMap::<_, Vec<_>>::new(), String::new());
    for (heading, line) in lines {
        sections.entry(heading).or_default().push(line);
    }
    for (heading, lines) in sections {
        text += &format!("\n{}\n{}", printable(&heading), abridged(lines.iter(), lines_max));
    }
    text
}

/// What no run checks. Every report says so.
const OUT_OF_SCOPE: [&str; 5] = [
    "what no API shows: passwords, private keys, TOTP seeds, cubbyholes, batch tokens, deleted KV data",
    "the metadata, remaining uses, expiry and restrictions of secret IDs",
    "the material of transit key versions that may no longer encrypt",
    "what only running a request shows: checks of its values and credentials, quotas, its response",
    "the servers' configuration files and audit devices, except for the lease TTLs",
];
