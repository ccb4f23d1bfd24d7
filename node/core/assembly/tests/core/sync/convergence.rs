//! After any sequence of changes and faults, a destination has the newest values and nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use conclave_fakes::{GitHub, GitLab, KeyVault, SecretManager, SecretStore, Vercel, Webhook};
use conclave_kernel::pause::Pause;
use conclave_kernel::testing::finish;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::json;

use super::{Fault, Site};

#[derive(Debug, Clone)]
enum Step {
    /// A secret, the values of its keys `a` and `b`; 0 leaves a key out.
    Write(u8, [u8; 2]),
    Delete(u8),
    Associate(bool),
    Block(u8, bool),
    /// Somebody changes or deletes a copy.
    Drift(usize, bool),
    /// The fates of the next requests.
    Faults(Vec<Fault>),
    Poll(u8),
    Wait(u64),
    Crash,
    Pause(bool),
}

fn step() -> impl Strategy<Value = Step> {
    let faults = [Fault::Lost, Fault::Unanswered, Fault::Late, Fault::Late];
    let faults = [&faults[..], &[429, 500, 403].map(Fault::Status), &[Fault::None; 6]].concat();
    prop_oneof![
        8 => (0..3_u8, [0..3_u8, 1..3_u8]).prop_map(|(secret, values)| Step::Write(secret, values)),
        2 => (0..3_u8).prop_map(Step::Delete),
        1 => any::<bool>().prop_map(Step::Associate),
        1 => (0..3_u8, any::<bool>()).prop_map(|(secret, is_set)| Step::Block(secret, is_set)),
        1 => (0..6_usize, any::<bool>()).prop_map(|(index, deletes)| Step::Drift(index, deletes)),
        4 => proptest::collection::vec(select(faults), 1..12).prop_map(Step::Faults),
        8 => (1..30_u8).prop_map(Step::Poll),
        4 => (100..6000_u64).prop_map(Step::Wait),
        2 => Just(Step::Crash),
        1 => proptest::bool::weighted(0.3).prop_map(Step::Pause),
    ]
}

struct Run<S> {
    site: Site,
    path: String,
    fake: Arc<Mutex<S>>,
    secrets: BTreeMap<u8, [u8; 2]>,
    blocked: BTreeSet<u8>,
    is_associated: bool,
    /// When the late requests arrive at the latest.
    late_due_ms: u64,
}

impl<S: SecretStore> Run<S> {
    fn new(mut fake: S) -> Self {
        let site = Site::new();
        if fake.kind() != "webhook" {
            fake.put(FOREIGN, "theirs");
        }
        let (path, fake) = site.connect("store", fake);
        let template = "{{ .RelativePath | uppercase }}{{ .SecretKey | uppercase }}";
        let options = json!({"secret_name_template": template, "granularity": "secret-key"});
        site.write(&path, &options).unwrap();
        site.write(&path, &json!({"drift_interval": 40})).unwrap();
        let (secrets, blocked) = Default::default();
        let mut run =
            Self { site, path, fake, secrets, blocked, is_associated: false, late_due_ms: 0 };
        run.apply(&Step::Associate(true));
        run
    }

    fn apply(&mut self, step: &Step) {
        let (site, path) = (&self.site, &self.path);
        match *step {
            Step::Write(secret, values) => {
                let keys = ["a", "b"].into_iter().zip(values).filter(|(_, value)| *value > 0);
                let data = BTreeMap::from_iter(keys.map(|(key, value)| (key, text(value))));
                site.put(&format!("app/s{secret}"), &json!(data));
                self.secrets.insert(secret, values);
            }
            Step::Delete(secret) => {
                site.delete(&format!("secret/data/app/s{secret}")).unwrap();
                self.secrets.remove(&secret);
            }
            Step::Associate(is_set) => {
                let verb = if is_set { "set" } else { "remove" };
                let sent = site
                    .write(&format!("{path}/associations/{verb}"), &json!({"path": "secret/app/"}));
                assert_eq!(sent.is_ok(), is_set || self.is_associated, "{sent:?}");
                self.is_associated = is_set;
            }
            Step::Block(secret, is_set) => {
                let verb = if is_set { "set" } else { "remove" };
                let body = json!({"path": format!("secret/app/s{secret}")});
                let was_set = if is_set {
                    !self.blocked.insert(secret)
                } else {
                    self.blocked.remove(&secret)
                };
                assert_eq!(
                    site.write(&format!("sys/sync/blocks/{verb}"), &body).is_ok(),
                    is_set || was_set
                );
            }
            Step::Drift(index, deletes) => {
                let mut fake = self.fake.lock().unwrap();
                let name = fake
                    .values()
                    .into_keys()
                    .filter(|name| !name.eq_ignore_ascii_case(FOREIGN))
                    .nth(index);
                match name.filter(|_| fake.kind() != "webhook") {
                    // Key Vault shows only a deleted secret's newest version, which has no mark here.
                    Some(name) if fake.kind() == "azure-kv" && fake.values()[&name] == "drift" => {}
                    Some(name) if deletes => fake.remove(&name),
                    // Without a mark or a value, only a change after the last write shows.
                    Some(name) if fake.kind() != "gh" && fake.kind() != "vercel-project" => {
                        fake.put(&name, "drift")
                    }
                    _ => {}
                }
            }
            Step::Faults(ref faults) => {
                let mut faults = faults.clone().into_iter();
                site.net.set_faults(move |_| faults.next().unwrap_or(Fault::None));
            }
            Step::Poll(times) => (0..times).for_each(|_| _ = site.poll()),
            Step::Wait(ms) => self.wait(ms),
            Step::Crash => self.site.crash(),
            Step::Pause(is_paused) => pause(site, is_paused),
        }
    }

    /// A request is late by less than the time limit of a call.
    fn wait(&mut self, ms: u64) {
        if self.site.now_ms() + ms >= self.late_due_ms {
            self.site.net.deliver_late();
            self.late_due_ms = self.site.now_ms() + 15_000;
        }
        self.site.wait_ms(ms);
    }

    fn expected(&self) -> BTreeMap<String, String> {
        let mut expected = BTreeMap::new();
        let is_synced = |secret: &u8| self.is_associated && !self.blocked.contains(secret);
        for (secret, values) in self.secrets.iter().filter(|(secret, _)| is_synced(secret)) {
            let keys = ["A", "B"].into_iter().zip(values).filter(|(_, value)| **value > 0);
            expected.extend(keys.map(|(key, value)| (format!("S{secret}{key}"), text(*value))));
        }
        if self.fake.lock().unwrap().kind() != "webhook" {
            expected.insert(FOREIGN.into(), "theirs".into());
        }
        expected
    }

    fn check(mut self) {
        self.site.net.heal();
        pause(&self.site, false);
        for _ in 0..45 {
            self.site.run();
            self.wait(3000);
        }
        self.site.run();
        let values = self.fake.lock().unwrap().values().into_iter();
        let values = BTreeMap::from_iter(values.map(|(name, value)| (name.to_uppercase(), value)));
        assert_eq!(values, self.expected(), "{:#?}", self.site.items(&self.path));
        for item in self.site.items(&self.path) {
            let name = item["name"].as_str().unwrap().to_uppercase();
            let is_foreign = values.get(&name).is_some_and(|value| value == "theirs");
            let status = if name.is_empty() {
                "skipped"
            } else if is_foreign {
                "failed"
            } else {
                "synced"
            };
            assert_eq!(item["status"], status, "{item}");
        }
        // Neither time nor a new leader writes anything now.
        let activity = |run: &Self| (run.fake.lock().unwrap().writes(), run.site.commits());
        let before = activity(&self);
        self.site.run_for(90, 10_000);
        self.site.crash();
        self.site.run_for(10, 2000);
        assert_eq!(activity(&self), before);
    }
}

pub(super) fn pause(site: &Site, is_paused: bool) {
    let (ledger, pause) = (site.barrier.ledger(), Pause::default());
    let pause = if is_paused { pause.paused(site.now_ms()) } else { pause };
    finish(pause.store(&**ledger, &*ledger.view())).unwrap();
}

fn text(value: u8) -> String {
    format!("value-number-{value}")
}

fn converges(fake: impl SecretStore, steps: &[Step]) {
    let mut run = Run::new(fake);
    steps.iter().for_each(|step| run.apply(step));
    run.check();
}

macro_rules! properties {
    ($($name:ident: $fake:ty, $cases:expr;)*) => {$(
        proptest! {
            #![proptest_config(ProptestConfig { max_shrink_iters: 200, ..ProptestConfig::with_cases(cases($cases)) })]
            #[test]
            fn $name(steps in proptest::collection::vec(step(), 10..50)) {
                converges(<$fake>::default(), &steps);
            }
        }
    )*};
}

properties! {
    a_store_that_shows_marks_and_values_converges: GitLab, 16;
    a_store_that_shows_neither_converges: GitHub, 8;
    a_receiver_that_cannot_be_queried_converges: Webhook, 16;
    a_store_with_soft_deletion_converges: KeyVault, 4;
    a_store_with_separate_versions_converges: SecretManager, 4;
    a_store_that_addresses_by_id_converges: Vercel, 4;
}

/// `PROPTEST_CASES` asks for a longer search.
fn cases(usual: u32) -> u32 {
    std::env::var("PROPTEST_CASES").map_or(usual, |cases| cases.parse().unwrap())
}

/// The name of the key `a` of the third secret.
const FOREIGN: &str = "S2A";

#[test]
fn a_write_that_arrives_after_a_newer_one_is_overwritten() {
    let site = Site::new();
    let (path, fake) = site.connect("hook", Webhook::default());
    site.put("app", &json!({"k": "old"}));
    site.associate(&path, "secret/app");
    site.net.set_faults(|_| Fault::Late);
    site.run();
    site.net.heal();
    site.put("app", &json!({"k": "new"}));
    site.run_for(2, 500);
    site.net.deliver_late();
    assert_eq!(fake.lock().unwrap().values()["app"], r#"{"k":"old"}"#);
    site.run_for(31, 1000);
    assert_eq!(fake.lock().unwrap().values()["app"], r#"{"k":"new"}"#);
}

#[test]
fn a_destination_that_hangs_delays_no_other() {
    let site = Site::new();
    let [(dead, _), (alive, fake)] = ["dead", "live"].map(|it| site.connect(it, GitLab::default()));
    site.net.set_faults(|it| {
        if it.uri().host() == Some("dead.test") { Fault::Hangs } else { Fault::None }
    });
    for value in ["one", "two"] {
        site.put("app", &json!({"k": value}));
        [&dead, &alive].iter().for_each(|path| site.associate(path, "secret/app"));
        site.run();
        assert_eq!(fake.lock().unwrap().values()["K"], value);
    }
    assert_eq!(site.statuses(&dead)["K"], "pending");
}

#[test]
fn an_outage_is_reported_without_the_value_and_probed_slowly() {
    let site = Site::new();
    let (path, fake) = site.connect("store", GitLab::default());
    site.put("app", &json!(BTreeMap::from_iter((0..40).map(|key| (format!("k{key}"), "hunter2")))));
    site.net.set_faults(|it| if it.method() == "GET" { Fault::None } else { Fault::Status(503) });
    site.associate(&path, "secret/app");
    site.run_for(60, 250);
    let shown =
        site.read("sys/sync/status").unwrap().to_string() + &json!(site.items(&path)).to_string();
    assert!(shown.contains("503") && !shown.contains("hunter2"), "{shown}");
    assert!(site.net.requests() < 60, "{}", site.net.requests());
    site.net.heal();
    site.run_for(16, 250);
    assert_eq!(fake.lock().unwrap().values().len(), 40);
}

#[test]
fn a_pause_or_the_switch_stops_even_a_batch_that_has_begun() {
    let holds: [fn(&Site, bool); 2] = [pause, |site, is_on| {
        site.write("sys/sync/config", &json!({"disabled": is_on})).unwrap();
    }];
    for hold in holds {
        let site = Site::new();
        let (path, fake) = site.connect("store", GitLab::default());
        site.put("app", &json!({"k": "v"}));
        site.associate(&path, "secret/app");
        let before = site.net.requests();
        while site.net.requests() == before {
            site.poll();
        }
        hold(&site, true);
        site.run_for(700, 50_000);
        assert_eq!((site.net.requests(), fake.lock().unwrap().writes()), (before + 1, 0));
        assert!(site.read(&format!("{path}/items")).unwrap()["held"].is_string());
        hold(&site, false);
        site.run_for(1, 500);
        assert_eq!(site.statuses(&path)["K"], "synced");
    }
}

#[test]
fn a_secret_stays_owned_if_its_write_is_throttled_after_it_took_effect() {
    let site = Site::new();
    let (path, _) = site.connect("store", GitHub::default());
    site.put("app", &json!({"k": "v"}));
    let mut has_written = false;
    site.net.set_faults(move |request| {
        let follows_write = std::mem::replace(&mut has_written, request.method() == "PUT");
        if follows_write { Fault::Status(429) } else { Fault::None }
    });
    site.associate(&path, "secret/app");
    site.run();
    site.net.heal();
    site.run_for(65, 5000);
    assert_eq!(site.items(&path)[0]["status"], "synced");
}

#[test]
fn a_restored_record_is_not_trusted_where_the_value_cannot_be_read() {
    let site = Site::new();
    let (path, fake) = site.connect("hook", Webhook::default());
    site.put("app", &json!({"k": "old"}));
    site.associate(&path, "secret/app");
    site.run();
    let restore = site.ledger.back_up();
    site.put("app", &json!({"k": "new"}));
    site.run();
    restore();
    assert_eq!(site.statuses(&path)["app"], "pending");
    site.run();
    assert_eq!(site.statuses(&path)["app"], "held");
    site.write(&format!("{path}/reconcile"), &json!({"release_held": true})).unwrap();
    site.run();
    assert_eq!(fake.lock().unwrap().values()["app"], r#"{"k":"old"}"#);
}

#[test]
fn a_destination_that_is_created_again_inherits_no_source() {
    let site = Site::new();
    let (path, _) = site.connect("hook", Webhook::default());
    site.associate(&path, "secret/first/");
    site.run();
    let purge = json!({"purge": true});
    site.call(conclave_kernel::Operation::Delete, &path, &purge).unwrap();
    let (_, fake) = site.connect("hook", Webhook::default());
    site.associate(&path, "secret/second/");
    site.put("first/a", &json!({"k": "v"}));
    site.put("second/b", &json!({"k": "v"}));
    site.run();
    assert_eq!(Vec::from_iter(fake.lock().unwrap().values().into_keys()), ["b"]);
}
