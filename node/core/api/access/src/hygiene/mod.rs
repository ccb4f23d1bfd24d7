//! `sys/access/hygiene`: what is unused, too old, too powerful or about to expire.

pub(crate) mod backups;
mod certificates;
pub(crate) mod crls;
pub(crate) mod departures;
mod expiries;
pub(crate) mod gauges;
mod held;
mod identities;
mod lifetimes;
mod mounts;
mod outlived_sources;
pub(crate) mod problems;
mod wide_tokens;

use std::collections::BTreeSet;

use conclave_barrier::NamespaceId;
use conclave_history::LastUses;
use conclave_kernel::endpoint::Context;
use conclave_kernel::wall_time::WallTime;
use conclave_kernel::{Error, Kernel, Response};
use conclave_mount::fields::{DurationMs, Integer, StringList};
use conclave_routes::problems::Finding;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use crate::page::{Page, select};
use crate::reader::Reader;
use crate::syncs::Copied;

pub use expiries::{Expiry, expiries};
pub use gauges::HygieneGauges;

#[derive(Default, Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// Report the secrets and roles that were not used for this long, and the secret IDs without an
    /// expiry that are this old. Defaults to `90d`.
    unused_for: Option<DurationMs>,
    /// Report the certificates and secret IDs that expire within this time. Defaults to `30d`.
    expiring_within: Option<DurationMs>,
    /// The kinds of finding to report, such as `unread_secret`. Defaults to all.
    kinds: Option<StringList>,
    /// The `next` value of the previous page.
    after: Option<String>,
    /// The page size, up to 10,000. Defaults to 1,000.
    limit: Option<Integer>,
}

pub(crate) async fn serve(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let mut report = Report::new(body, cx.kernel.wall_time(cx.call.now_ms))?;
    let reader = &mut Reader::for_request(cx, report.page.memory()).await?;
    (reader.follows_writes, report.collects_history) = (true, true);
    let namespace = reader.tx.namespace();
    let held = report.check_tokens(reader, Some(namespace)).await?.remove(&namespace);
    Box::pin(report.check_namespace(reader, held.unwrap_or_default())).await?;
    report.check_departures(reader.kernel, namespace).await?;
    let window = report.uses.as_ref().map(LastUses::window);
    report.page.into_response("findings", json!({"window": window}))
}

struct Report {
    page: Page,
    wall: WallTime,
    /// A use before this cluster time does not count.
    cutoff_ms: u64,
    expiring_within_ms: u64,
    /// Of the current namespace; `None` if they are not needed or not recorded.
    uses: Option<LastUses>,
    /// Gets every finding about an expiry, if the report is for a notification.
    expiries: Option<expiries::Expiries>,
    /// Of the current namespace. A copy is in use, however long ago it was sent.
    copied: Copied,
    /// The findings that belong in the list of problems.
    problems: problems::Collected,
    /// Whether it first commits the history that the members have pending, which takes a log entry.
    collects_history: bool,
}

impl Report {
    fn new(body: Body, wall: WallTime) -> Result<Self, Error> {
        let or_days = |given: Option<DurationMs>, days: u64| {
            given.map(|DurationMs(ms)| ms).filter(|ms| *ms > 0).unwrap_or(days * DAY_MS)
        };
        Ok(Self {
            page: Page::new(&select("kinds", body.kinds, KINDS)?, body.after, body.limit)?,
            wall,
            cutoff_ms: wall.cluster_ms.saturating_sub(or_days(body.unused_for, 90)),
            expiring_within_ms: or_days(body.expiring_within, EXPIRING_WITHIN_DAYS),
            uses: None,
            expiries: None,
            copied: Copied::default(),
            problems: problems::Collected::default(),
            collects_history: false,
        })
    }

    /// Runs all checks on the reader's namespace, except the checks of tokens. `held` has the
    /// policies of the namespace's tokens, which therefore count as used.
    async fn check_namespace(
        &mut self,
        reader: &mut Reader<'_>,
        held: BTreeSet<String>,
    ) -> Result<(), Error> {
        let table = reader.kernel.mounts.at(&mut reader.tx)?;
        let needs_writes = self.page.wants(OLD_SECRET)
            && table.listed().any(|it| mounts::needs_write_times(reader.kernel, it));
        let needs_history =
            needs_writes || self.page.wants(UNREAD_SECRET) || self.page.wants(UNUSED_ROLE);
        if needs_history || self.page.wants(OLD_SECRET) {
            let (kernel, namespace) = (reader.kernel, reader.tx.namespace());
            self.uses = None;
            let collects = self.collects_history;
            let uses = LastUses::load_within(kernel, namespace, collects, &reader.memory).await?;
            if needs_history {
                self.warn_of_gaps(&uses);
                self.copied = Copied::load(reader).await?;
            }
            self.uses = Some(uses).filter(|uses| uses.since_ms().is_some());
        }
        for mount in Vec::from_iter(table.mounts()) {
            self.check_mount(reader, mount).await?;
        }
        self.check_token_roles(reader, table.of_tokens())?;
        self.check_held(reader).await?;
        if self.page.wants(UNUSED_POLICY) {
            self.check_policies(reader, held).await?;
        }
        if self.page.wants(NO_BACKUP) && reader.tx.namespace() == NamespaceId::ROOT {
            self.check_backups(reader.kernel)?;
        }
        Ok(())
    }

    fn check_backups(&mut self, kernel: &Kernel) -> Result<(), Error> {
        for Finding { subject, detail, .. } in backups::missing_backups(kernel)? {
            let name = if subject.is_empty() { "cluster" } else { &subject };
            self.add(NO_BACKUP, name, None, &detail)?;
        }
        Ok(())
    }

    fn warn_of_gaps(&mut self, uses: &LastUses) {
        match uses.since_ms() {
            None => self.warn(
                "the access history is off, so unread secrets and unused roles are not reported"
                    .into(),
            ),
            Some(since_ms) if since_ms > self.cutoff_ms => {
                self.warn(format!(
                    "the access history starts at {}; earlier use is unknown",
                    self.wall.format(since_ms)
                ));
            }
            Some(_) if !uses.window().is_complete() => self.warn(
                "the access history has gaps, in which use is unknown; 'window' lists them".into(),
            ),
            Some(_) => {}
        }
    }

    /// Adds a finding to the page, if its `kind` was requested. `time` is the time that the finding
    /// refers to, such as a last use or an expiry.
    fn add(
        &mut self,
        kind: &str,
        name: &str,
        time: Option<String>,
        detail: &str,
    ) -> Result<(), Error> {
        self.page.add(
            kind,
            &[name],
            || json!({"kind": kind, "name": name, "time": time, "detail": detail}),
        )
    }

    /// Adds a finding about something that expires at `time`, and counts it for a notification.
    fn add_expiry(
        &mut self,
        kind: &str,
        name: &str,
        time: String,
        detail: &str,
        is_authority: bool,
    ) -> Result<(), Error> {
        if let Some(expiries) = &mut self.expiries {
            expiries.add(name, &time, detail, is_authority);
        }
        self.add(kind, name, Some(time), detail)
    }

    fn warn(&mut self, warning: String) {
        if self.page.warnings.len() < WARNINGS_MAX {
            self.page.warnings.push(warning);
        }
    }
}

const UNREAD_SECRET: &str = "unread_secret";
const OLD_SECRET: &str = "old_secret";
const UNUSED_ROLE: &str = "unused_role";
const UNUSED_POLICY: &str = "unused_policy";
const HELD_CREDENTIAL: &str = "held_credential";
const ROOT_TOKEN: &str = "root_token";
const WIDE_TOKEN: &str = "wide_token";
const NON_EXPIRING_TOKEN: &str = "non_expiring_token";
const EXPIRING_CERTIFICATE: &str = "expiring_certificate";
const OUTLIVING_TOKEN: &str = "outliving_token";
const EXPIRING_SECRET_ID: &str = "expiring_secret_id";
const NO_BACKUP: &str = "no_backup";
const OLD_SECRET_ID: &str = "old_secret_id";
const NO_MAX_TTL: &str = "no_max_ttl";
const SHORT_HISTORY: &str = "short_history";
const DEPARTURE_UNFINISHED: &str = "departure_unfinished";
const KINDS: &[&str] = &[
    DEPARTURE_UNFINISHED,
    OLD_SECRET_ID,
    NO_MAX_TTL,
    SHORT_HISTORY,
    UNREAD_SECRET,
    OLD_SECRET,
    UNUSED_ROLE,
    UNUSED_POLICY,
    HELD_CREDENTIAL,
    ROOT_TOKEN,
    WIDE_TOKEN,
    NON_EXPIRING_TOKEN,
    EXPIRING_CERTIFICATE,
    OUTLIVING_TOKEN,
    EXPIRING_SECRET_ID,
    NO_BACKUP,
];

const EXPIRING_WITHIN_DAYS: u64 = 30;
const DAY_MS: u64 = 24 * 60 * 60 * 1000;
const WARNINGS_MAX: usize = 100;
