//! The system objects whose ordinary read shows what their ordinary write takes.
//!
//! A new one needs only an entry in [`ALL`]. Its lost value is what the read returns with the old
//! cluster's rows in place.

use bytes::Bytes;
use conclave_barrier::Transaction;
use conclave_identity_api::{enforcement_names, method_ids};
use conclave_kernel::endpoint::Context;
use conclave_kernel::leases::LeaseCountQuotas;
use conclave_kernel::quotas::RateQuotas;
use conclave_kernel::transaction::aside;
use conclave_kernel::{Error, ErrorCode, Operation, Response, rows};
use conclave_lost_writes::AreaContext;
use conclave_mount::Storage;
use conclave_mount::lost_value::LostValue;
use conclave_mount::repair::{Fate, Finding, LostRow, Remedy, Severity, Status};
use conclave_routes::trash::Kind;
use serde_json::Value;

use super::offer::{Here, offer};
use super::stored::{parse, storage};
use crate::{cors, ui_headers};

/// One kind of object.
pub(super) struct Declared {
    /// Its kind, as in the trash.
    kind: Kind<'static>,
    /// Its API path, without the name of an object.
    path: &'static str,
    layout: Layout,
    /// The rows that store it, or their directory.
    rows: &'static [&'static str],
    /// The fields that only the read has.
    omitted: &'static [&'static str],
    /// Corrects the fields that the write takes in another form.
    adapt: Adapt,
}

type Adapt = fn(&mut Transaction, &str, &mut Value) -> Result<(), Error>;

#[derive(Clone, Copy)]
enum Layout {
    /// There is always one object, if only with its defaults.
    Single,
    /// Each object has its own row. The repair of access applies their deletions.
    Directory,
    /// The objects with these names share the rows.
    Table(fn(&mut Transaction) -> Result<Vec<String>, Error>),
}

use Layout::{Directory, Single, Table};

const RATE_QUOTAS: &[&str] = &["quotas", "quota-options"];

static ALL: [Declared; 16] = [
    declare(Kind::Quota, "sys/quotas/rate-limit/", Table(rate_quotas), RATE_QUOTAS)
        .without(&["name"])
        .adapted(exact_intervals),
    declare(Kind::Quota, "sys/quotas/lease-count/", Table(lease_quotas), &["lease-quotas"])
        .without(&["counter", "name", "type"]),
    declare(Kind::Configuration, "sys/quotas/config", Single, RATE_QUOTAS),
    declare(Kind::Configuration, "sys/config/access-history", Single, &["access-history"]),
    declare(Kind::Configuration, "sys/config/cors", Single, &["cors"]).adapted(own_headers),
    declare(Kind::Configuration, "sys/rotate/config", Single, &["rotation"]),
    declare(
        Kind::Configuration,
        "sys/storage/raft/autopilot/configuration",
        Single,
        &["autopilot"],
    ),
    declare(
        Kind::Header,
        "sys/config/ui/headers/",
        Table(ui_headers::stored_names),
        &["ui-headers"],
    )
    .adapted(ui_headers::show_all_values),
    declare(Kind::MfaMethod, "identity/mfa/method/totp/", Table(method_ids), &["identity/mfa"])
        .without(&["id", "name", "namespace_id", "namespace_path", "type"])
        .adapted(method_name),
    declare(
        Kind::MfaEnforcement,
        "identity/mfa/login-enforcement/",
        Table(enforcement_names),
        &["identity/mfa"],
    )
    .without(&["id", "name", "namespace_id", "namespace_path"]),
    declare(Kind::Configuration, "identity/oidc/config", Single, &["oidc/config"]),
    declare(Kind::OidcAssignment, "identity/oidc/assignment/", Directory, &["oidc/assignments"]),
    declare(Kind::OidcClient, "identity/oidc/client/", Directory, &["oidc/clients"])
        .without(&["client_id", "client_secret"]),
    declare(Kind::OidcProvider, "identity/oidc/provider/", Directory, &["oidc/providers"])
        .adapted(own_issuer),
    declare(Kind::OidcRole, "identity/oidc/role/", Directory, &["oidc/roles"]),
    declare(Kind::OidcScope, "identity/oidc/scope/", Directory, &["oidc/scopes"]),
];

/// The most objects that one log entry keeps or reports.
const STEP_OBJECTS_MAX: usize = 32;

/// Lists the rows and directories that store the declared objects, each once. [`keep`] is their
/// repair hook.
pub(super) fn stored_at() -> impl Iterator<Item = &'static str> {
    std::collections::BTreeSet::from_iter(ALL.iter().flat_map(|it| it.rows).copied()).into_iter()
}

/// Whether the object at the API path `path` exists. Returns `None` if [`ALL`] has no such path.
pub(super) fn exists(tx: &mut Transaction, path: &str) -> Result<Option<bool>, Error> {
    find(path).map(|(declared, name)| declared.has(tx, name)).transpose()
}

/// Reads the current settings at the API path `path`, without authorization. Returns `null` if the
/// object does not exist, and `None` if [`ALL`] has no such path.
pub(super) async fn current(cx: &mut Context<'_>, path: &str) -> Result<Option<Value>, Error> {
    let Some((declared, name)) = find(path) else { return Ok(None) };
    let step = cx.step(Operation::Read, path, Value::Null);
    let response = cx.act(&step).await;
    declared.body(cx.tx, name, response).map(Some)
}

fn find(path: &str) -> Option<(&'static Declared, &str)> {
    ALL.iter().find_map(|it| Some((it, path.strip_prefix(it.path)?)))
}

/// Keeps the declared objects in a lost row as lost values. A row with many objects takes several
/// log entries.
pub(super) async fn keep(cx: &mut AreaContext<'_>, lost: &mut LostRow<'_>) -> Result<(), Error> {
    let (row, mut budget) = (lost.path, STEP_OBJECTS_MAX);
    let (directory, name) = row.rsplit_once('/').unwrap_or_default();
    for (index, declared) in ALL.iter().enumerate() {
        if matches!(declared.layout, Directory) {
            if declared.rows.contains(&directory) {
                return declared.keep_row(cx, lost, name).await;
            }
        } else if declared.rows.contains(&row) {
            let mut states = declared.states(cx, lost)?;
            for name in declared.names(cx.tx, &mut states.old)? {
                let position = format!("{index:02}{name}");
                if position > lost.cursor && declared.keep_one(cx, lost, &mut states, &name).await?
                {
                    budget -= 1;
                }
                if budget == 0 {
                    lost.again_from(position);
                    return Ok(());
                }
            }
            lost.ignore();
        }
    }
    Ok(())
}

/// Transactions that are never committed.
struct States {
    old: Transaction,
    /// The state at the fork, if it is known.
    base: Option<Transaction>,
}

impl Declared {
    const fn without(self, omitted: &'static [&'static str]) -> Self {
        Self { omitted, ..self }
    }

    const fn adapted(self, adapt: Adapt) -> Self {
        Self { adapt, ..self }
    }

    fn has(&self, tx: &mut Transaction, name: &str) -> Result<bool, Error> {
        Ok(match self.layout {
            Single => true,
            Directory => storage(tx, None).contains(&format!("{}/{name}", self.rows[0]))?,
            Table(names) => names(tx)?.iter().any(|it| it == name),
        })
    }

    /// Lists the names of the objects that this cluster or the old one has, sorted. A single object
    /// has the empty name.
    fn names(&self, own: &mut Transaction, old: &mut Transaction) -> Result<Vec<String>, Error> {
        let Table(names) = self.layout else { return Ok(vec![String::new()]) };
        let mut all = [names(own)?, names(old)?].concat();
        all.sort_unstable();
        all.dedup();
        Ok(all)
    }

    /// Builds scratch transactions in which the objects' rows have the values of the old cluster,
    /// and of the fork.
    fn states(&self, cx: &mut AreaContext<'_>, lost: &mut LostRow<'_>) -> Result<States, Error> {
        let [mut old, mut base] = [(); 2].map(|()| aside(&cx.kernel.barrier, cx.tx));
        let mut has_base = true;
        for row in self.rows {
            let (theirs, shared) = (lost.old.get(row)?.map(|it| it.value), lost.old.base(row)?);
            has_base &= shared.is_some() || lost.old.fate(row)? == Fate::Absent;
            for (tx, value) in [(&mut old, theirs), (&mut base, shared)] {
                match value {
                    Some(value) => storage(tx, None).put(row, value)?,
                    None => storage(tx, None).delete(row)?,
                }
            }
        }
        Ok(States { old, base: has_base.then_some(base) })
    }

    /// Compares one of the objects that share a row. If the old cluster changed it, this keeps it
    /// as a lost value; if it deleted it, this reports that. Returns whether it did either.
    async fn keep_one(
        &self,
        cx: &mut AreaContext<'_>,
        lost: &mut LostRow<'_>,
        states: &mut States,
        name: &str,
    ) -> Result<bool, Error> {
        let (reader, path) = (Reader::of(cx), [self.path, name].concat());
        let old = reader.read(self, &mut states.old, name).await?;
        let own = reader.read(self, cx.tx, name).await?;
        let base = match &mut states.base {
            Some(tx) => Some(reader.read(self, tx, name).await?),
            None => None,
        };
        if old == own || base.as_ref() == Some(&old) {
            return Ok(false);
        }
        if old.is_null() {
            if lost.findings().iter().all(|it| it.object != path) {
                lost.report(self.deletion(&path, base.as_ref(), &own));
            }
            return Ok(true);
        }
        let (exists, fork) = (self.has(cx.tx, name)?, base.unwrap_or_default());
        let fate = match exists {
            _ if fork.is_null() => Fate::Absent,
            true if fork == own || lost.fate == Fate::Unchanged => Fate::Unchanged,
            true => Fate::Rewritten,
            false => Fate::Deleted,
        };
        let value = LostValue::settings(self.kind.name(), "", old.to_string());
        offer(cx, lost, &path, value, &Here { exists, fate, fork, current: own }).map(|()| true)
    }

    /// Keeps an object that has its own row as a lost value, unless the old cluster deleted it or
    /// this cluster has the same.
    async fn keep_row(
        &self,
        cx: &mut AreaContext<'_>,
        lost: &mut LostRow<'_>,
        name: &str,
    ) -> Result<(), Error> {
        let own = storage(cx.tx, None).get(lost.path)?.map(|it| it.value);
        let Some(record) = lost.value.clone().filter(|it| Some(it) != own.as_ref()) else {
            return Ok(());
        };
        let (reader, exists) = (Reader::of(cx), own.is_some());
        let records = [lost.old.fork_settings(lost.path)?, Some(record), own];
        let mut bodies = [Value::Null, Value::Null, Value::Null];
        for (body, record) in bodies.iter_mut().zip(records) {
            let Some(record) = record else { continue };
            let scratch = &mut aside(&cx.kernel.barrier, cx.tx);
            storage(scratch, None).put(lost.path, record)?;
            *body = reader.read(self, scratch, name).await?;
        }
        let [fork, old, current] = bodies;
        let value = LostValue::settings(self.kind.name(), "", old.to_string());
        let here = Here { exists, fate: lost.fate, fork, current };
        offer(cx, lost, &[self.path, name].concat(), value, &here)
    }

    /// Builds the finding for an object that the old cluster lacks. It advises a deletion only if
    /// this cluster has not changed the object.
    fn deletion(&self, path: &str, base: Option<&Value>, own: &Value) -> Finding {
        let verb = if base.is_some() { "deleted" } else { "deleted or never had" };
        let text = format!("The old cluster {verb} this {}, but it applies here.", self.kind);
        let remedy = if base == Some(own) { Remedy::Delete } else { Remedy::Read };
        Finding::new(Severity::Warning, Status::NeedsOperator, "deletion", path, text)
            .remedy(remedy(path.into()))
            .until_deleted()
    }

    /// Converts the response of an object's read to the body that would write it again. Returns
    /// `null` if the object does not exist.
    fn body(
        &self,
        tx: &mut Transaction,
        name: &str,
        response: Result<Response, Error>,
    ) -> Result<Value, Error> {
        let mut body = match response {
            Err(error) if error.code == ErrorCode::NotFound => return Ok(Value::Null),
            shown => parse(&shown?.data.unwrap_or_default())?,
        };
        (self.adapt)(tx, name, &mut body)?;
        if let Some(fields) = body.as_object_mut() {
            fields.retain(|field, _| !self.omitted.contains(&field.as_str()));
        }
        Ok(body)
    }
}

/// Runs the ordinary read in any transaction.
struct Reader<'a> {
    pipeline: &'a conclave_kernel::pipeline::Pipeline,
    now_ms: u64,
}

impl<'a> Reader<'a> {
    fn of(cx: &AreaContext<'a>) -> Self {
        Self { pipeline: cx.pipeline, now_ms: cx.now_ms }
    }

    /// Reads an object in `tx`, and converts the response to the body that would write it again.
    /// Returns `null` if the object does not exist.
    async fn read(&self, of: &Declared, tx: &mut Transaction, name: &str) -> Result<Value, Error> {
        let path = [of.path, name].concat();
        let read = self.pipeline.act(tx, Operation::Read, &path, Bytes::new(), self.now_ms);
        let response = Box::pin(read).await;
        of.body(tx, name, response)
    }
}

const fn declare(
    kind: Kind<'static>,
    path: &'static str,
    layout: Layout,
    rows: &'static [&'static str],
) -> Declared {
    Declared { kind, path, layout, rows, omitted: &[], adapt: |_, _, _| Ok(()) }
}

fn rate_quotas(tx: &mut Transaction) -> Result<Vec<String>, Error> {
    Ok(RateQuotas::load(tx)?.quotas.iter().map(|it| it.name.clone()).collect())
}

fn lease_quotas(tx: &mut Transaction) -> Result<Vec<String>, Error> {
    Ok(LeaseCountQuotas::load(tx)?.quotas.iter().map(|it| it.name.clone()).collect())
}

/// Puts a rate limit's exact intervals into `body`, because the read rounds them down to seconds.
fn exact_intervals(tx: &mut Transaction, name: &str, body: &mut Value) -> Result<(), Error> {
    for quota in RateQuotas::load(tx)?.quotas.iter().filter(|it| it.name == name) {
        for (field, ms) in [("interval", quota.interval_ms), ("block_interval", quota.block_ms)] {
            if !ms.is_multiple_of(1000) {
                body[field] = format!("{ms}ms").into();
            }
        }
    }
    Ok(())
}

/// Removes the CORS headers that are always allowed from `body`, because the read adds them to the
/// configured ones.
#[expect(clippy::unnecessary_wraps, reason = "it is an `Adapt`")]
fn own_headers(_: &mut Transaction, _: &str, body: &mut Value) -> Result<(), Error> {
    if let Some(Value::Array(headers)) = body.get_mut("allowed_headers") {
        headers.drain(..cors::REPORTED_HEADERS.min(headers.len()));
    }
    Ok(())
}

#[expect(clippy::unnecessary_wraps, reason = "it is an `Adapt`")]
fn method_name(_: &mut Transaction, _: &str, body: &mut Value) -> Result<(), Error> {
    body["method_name"] = body["name"].clone();
    Ok(())
}

/// Puts an OIDC provider's configured issuer into `body`, because the read shows a whole URL even
/// if the provider uses the default origin.
fn own_issuer(tx: &mut Transaction, name: &str, body: &mut Value) -> Result<(), Error> {
    // The record has the issuer as its first field, as does Protobuf's wrapper for strings.
    let issuer = rows::read::<String>(tx, &rows::oidc(&["providers", name]))?;
    body["issuer"] = issuer.unwrap_or_default().into();
    Ok(())
}
