//! What each claim promises, and what contradicts a `NotApplicable`.

use bytes::Bytes;
use conclave_core::ErrorCode;
use conclave_core::history::Flush;
use conclave_fakes::{SecretStore, Webhook};
use conclave_kernel::testing::finish;
use conclave_mount::effects::Action;
use conclave_mount::internal::{Claim, SyncSource};
use conclave_mount::testing::{Harness, sample_path};
use conclave_mount::{Entry, ListPage, Operation, Router, Storage, StorageError, UndoneChanges};
use serde_json::{Value, json};

use super::hosts::{UNREACHABLE, WEBHOOK};
use super::samples::{Object, Sample};
use super::site::Site;

/// A deleted object is listed in the trash, and reads the same after its restore.
pub(super) fn trash(site: &Site, sample: &Sample, claim: Claim) {
    let applies = hook(claim).is_some();
    assert!(applies || site.subject.engine.trash().is_none(), "it has hooks for the trash");
    for object in &sample.objects {
        let (before, name) = (object.create(site), site.path(object.name));
        site.delete(object.path);
        assert_ne!(site.shown(object.path), before, "{name} was not deleted");
        let entries = &site.query("sys/trash", "prefix", &name)["entries"];
        let is_listed = entries.as_array().unwrap().iter().any(|it| it["path"] == name);
        assert_eq!(is_listed, applies, "whether the trash lists {name}: {entries}");
        if applies {
            site.system(&format!("sys/trash/restore/{name}"), &json!({}));
            assert_eq!(site.shown(object.path), before, "{name}");
        }
    }
}

/// The preview of a restore names each credential that has changed since the backup, and no other.
pub(super) fn restore(site: &Site, sample: &Sample, claim: Claim) {
    if hook(claim).is_none() {
        let outcome =
            site.subject.engine.undone_changes(&mut NoRows, &mut UndoneChanges::default());
        assert!(outcome.is_ok(), "it has a hook");
        assert!(sample.credentials.is_empty(), "its sample has credentials");
        return assert_no_route(site, &["rotate", "static-", "keys", "issuer"]);
    }
    assert!(!sample.credentials.is_empty(), "its sample needs a credential");
    for (object, store) in &sample.credentials {
        store(site, 1);
        site.bench.wait_ms(1000);
        let backup_ms = site.bench.now_ms();
        site.bench.wait_ms(1000);
        assert_eq!(undone(site, backup_ms), [""; 0], "before {object} changed");
        store(site, 2);
        let (names, object) = (undone(site, backup_ms), site.path(object));
        assert!(matches!(&names[..], [name] if name.starts_with(&object)), "{object}: {names:?}");
    }
}

/// What only the old cluster created is repaired or can be restored, and each credential that it
/// changed has a finding. No row is left to the generic finding.
///
/// The jobs that then find the working credential need a real server. The tests in
/// `ops/e2e/tests/e2e/regions/external` run them.
pub(super) fn promotion(old: &Site, sample: &Sample, claim: Claim) {
    let applies = hook(claim).is_some();
    let promoted = old.fork();
    let created = Vec::from_iter(sample.objects.iter().map(|object| object.create(old)));
    assert_specific(&promoted.repair_from(old));
    for (Object { path, name, .. }, expected) in sample.objects.iter().zip(created) {
        let name = old.path(name);
        if promoted.shown(path) != expected {
            let route = format!("sys/lost-writes/restore/{name}");
            let outcome = promoted.bench.write(&route, &json!({}));
            assert_eq!(outcome.is_ok(), applies, "the restore of {name}: {outcome:?}");
        }
        let shown = promoted.shown(path);
        assert_eq!(shown == expected, applies, "{name} shows {shown} for {expected}");
    }
    for (object, store) in &sample.credentials {
        store(old, 1);
        let promoted = old.fork();
        old.bench.wait_ms(1000);
        store(old, 2);
        let findings = promoted.repair_from(old);
        assert_specific(&findings);
        let is_own = |it: &Value| it["object"].as_str().unwrap().starts_with(old.mount);
        assert!(findings.iter().any(is_own), "no finding about {object}: {findings:?}");
    }
}

/// The history of an object has its deletion.
pub(super) fn history(site: &Site, sample: &Sample, claim: Claim) {
    let (applies, history) = (hook(claim).is_some(), site.bench.core.history());
    let flush = || finish(history.flush(Flush::Now, |batch| history.append("a", batch))).unwrap();
    history.start();
    flush();
    site.bench.wait_ms(1000);
    for object in &sample.objects {
        object.create(site);
        site.delete(object.path);
        flush();
        let entries = &site.query("sys/access/history", "path", &site.path(object.path))["entries"];
        let actions = Vec::from_iter(entries.as_array().unwrap().iter().map(|it| &it["action"]));
        let is_recorded = |action: &str| actions.iter().any(|it| *it == action);
        assert_eq!(is_recorded("delete"), applies, "{}: {entries}", object.path);
        assert_eq!(is_recorded("write"), applies && object.importer.is_none(), "{entries}");
    }
}

/// A sync accepts the claimed source and no other path. `tests/core/sync/sources.rs` of
/// `conclave-core` checks what arrives at the destination.
pub(super) fn sync(site: &Site, sample: &Sample, claim: Claim<SyncSource>) {
    const DESTINATION: &str = "sys/sync/destinations/webhook/out";
    site.system(DESTINATION, &Webhook::default().settings(WEBHOOK));
    let set = format!("{DESTINATION}/associations/set");
    let associate = |path: &str| site.bench.write(&set, &json!({"path": site.path(path)}));
    let (source, facts) = (hook(claim), site.subject.engine.facts());
    assert_eq!(source == Some(SyncSource::Secrets), facts.stores_secrets);
    let mut accepted = None;
    match source {
        Some(SyncSource::Secrets) => {
            for object in &sample.objects {
                object.create(site);
                associate(object.name).unwrap();
            }
            return;
        }
        Some(SyncSource::StaticRoles { roles, credentials }) => {
            sample.store_credentials(site);
            for (start, action) in [(roles, Action::Show), (credentials, Action::Read)] {
                let is_route = |it: &&str| it.strip_prefix(start).is_some_and(|it| !it.is_empty());
                let pattern = reads(site).map(|it| it.0).find(is_route);
                assert!(reads(site).any(|it| Some(it) == pattern.zip(Some(action))), "{start}");
                assert!(site.shown(&format!("{start}app")).is_object(), "{start}app is missing");
            }
            associate(&format!("{credentials}app")).unwrap();
            accepted = Some(credentials);
        }
        None => assert_no_route(site, &["static-cred", "static-role"]),
    }
    for (pattern, action) in reads(site) {
        if accepted.is_none_or(|start| !pattern.starts_with(start)) {
            assert!(action != Action::Read || facts.is_per_token, "{pattern} returns a secret");
            let outcome = associate(&sample_path(pattern)).map_err(|error| error.code);
            assert_eq!(outcome, Err(ErrorCode::InvalidRequest), "a sync of {pattern}");
        }
    }
}

/// The engine has work in an external system, and none of it runs until the cluster is resumed.
///
/// The core holds the revocations of all engines alike, which [`super::webhook`] runs with a lease.
pub(super) fn pause(site: &Site, claim: Claim) {
    let engine = &site.subject.engine;
    let jobs = engine.job_patterns().into_iter().map(sample_path);
    let jobs = Vec::from_iter(jobs.filter(|job| !engine.is_local_job(job)));
    let is_external = !jobs.is_empty() || !engine.revokes_locally();
    assert_eq!(is_external, hook(claim).is_some(), "its external jobs are {jobs:?}");
    if !engine.revokes_locally() {
        assert_names_revocation_inputs(site);
    }
    site.system("sys/pause", &json!({}));
    let calls = site.hosts.calls();
    jobs.iter().for_each(|job| site.schedule(job));
    site.bench.tend_after(2);
    assert_eq!(site.hosts.calls(), calls, "a host was called during the pause");
    jobs.iter().for_each(|job| assert!(site.is_waiting(job), "{job} ran during the pause"));
    site.system("sys/resume", &json!({}));
    (0..2).for_each(|_| site.bench.tend_after(2));
    jobs.iter().for_each(|job| assert!(!site.is_waiting(job), "{job} has not run"));
}

/// The checks before a resume try each kind of password, and fail because its server is unreachable.
/// The tests in `ops/e2e/tests/e2e/migrate/takeover` pass them with real servers.
pub(super) fn password_check(site: &Site, sample: &Sample, claim: Claim) {
    sample.store_credentials(site);
    let checks = site.system("sys/resume-check", &json!({}));
    let [failed, unchecked] = ["failed", "unchecked"].map(|outcome| {
        let results = checks[outcome].as_object().unwrap().iter();
        let own = results.filter(|(path, _)| path.starts_with(site.mount));
        Vec::from_iter(own.map(|(_, cause)| cause.as_str().unwrap()))
    });
    let rows = site.subject.engine.password_rows();
    assert_eq!(!rows.is_empty(), claim == Claim::HOOK, "it checks the rows {rows:?}");
    assert_eq!(failed.len(), rows.len(), "the sample needs one of each of {rows:?}: {checks}");
    assert!(failed.iter().all(|cause| cause.contains(UNREACHABLE)), "{failed:?}");
    match claim {
        Claim::Manual(advice) => return assert_eq!(unchecked, [advice]),
        Claim::NotApplicable(_) => {
            assert_no_route(site, &["rotate-root", "rotate-role", "static-"])
        }
        Claim::Hook(()) => {}
    }
    assert_eq!(unchecked, [""; 0]);
}

/// The data of a hook, or `None` if the feature does not apply.
pub(super) fn hook<T>(claim: Claim<T>) -> Option<T> {
    match claim {
        Claim::Hook(data) => Some(data),
        Claim::NotApplicable(_) => None,
        Claim::Manual(_) => panic!("nothing shows this feature's `Manual` advice to an operator"),
    }
}

/// The names of all changes that a restore of a backup from this time would undo.
fn undone(site: &Site, backup_ms: u64) -> Vec<String> {
    let (changes, warnings) = site.bench.core.undone_since(backup_ms);
    assert_eq!(warnings, [""; 0]);
    let changes = json!(changes);
    let names =
        changes.as_object().unwrap().values().flat_map(|it| it["names"].as_array().unwrap());
    names.map(|name| name.as_str().unwrap().to_owned()).collect()
}

/// Checks that no finding is the one for a row which nothing has claimed.
fn assert_specific(findings: &[Value]) {
    let generic = findings.iter().filter(|it| it["kind"] == "record").map(|it| &it["object"]);
    assert_eq!(Vec::from_iter(generic), [""; 0], "these rows need a `repairs` hook");
}

/// Checks that a lease can be revoked after a promotion has lost its mount. The lease is made up, so
/// an error also shows that the hook exists.
fn assert_names_revocation_inputs(site: &Site) {
    let lease = Harness::new(Router::secrets("any")).lease("", Bytes::new(), Default::default());
    let inputs = site.subject.engine.revocation_inputs(&lease, &mut NoRows);
    assert!(!inputs.is_ok_and(|it| it.rows.is_empty()), "it needs `with_revocation_inputs`");
}

/// Checks that no segment of a route starts with one of these signs that the feature applies.
fn assert_no_route(site: &Site, signs: &[&str]) {
    for route in site.subject.routes() {
        let is_sign =
            route.pattern.split('/').any(|it| signs.iter().any(|sign| it.starts_with(sign)));
        assert!(!is_sign, "the route {} contradicts `NotApplicable`", route.pattern);
    }
}

/// The pattern and the declared action of each GET route.
fn reads(site: &Site) -> impl Iterator<Item = (&'static str, Action)> {
    let subject = &site.subject;
    subject.routes().iter().filter(|it| it.operations.contains(&Operation::Read)).map(|route| {
        let effects = subject.engine.effects(&subject.options, Operation::Read, route.pattern);
        (route.pattern, effects.unwrap().action)
    })
}

/// Storage that fails every access, which reveals whether an engine has a hook that reads.
struct NoRows;

impl Storage for NoRows {
    fn epoch(&self) -> u64 {
        0
    }

    fn get(&mut self, _: &str) -> Result<Option<Entry>, StorageError> {
        Err(StorageError::Busy)
    }

    fn put(&mut self, _: &str, _: Bytes) -> Result<(), StorageError> {
        Err(StorageError::Busy)
    }

    fn delete(&mut self, _: &str) -> Result<(), StorageError> {
        Err(StorageError::Busy)
    }

    fn list(&mut self, _: &str, _: Option<&str>, _: usize) -> Result<ListPage, StorageError> {
        Err(StorageError::Busy)
    }
}
