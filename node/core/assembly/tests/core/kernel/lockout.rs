//! User lockout after failed logins.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use conclave_core::testing::{Bench, assert_invalid, code, parsed};
use conclave_kernel::settings::UserLockout;
use conclave_kernel::testing::finish;
use conclave_kernel::{Error, ErrorCode, Operation, Settings};
use conclave_mount::{
    Class, Engine, EngineError, Login, MountOptions, Request, Response, Route, Storage,
};
use futures::FutureExt;
use futures::future::BoxFuture;
use serde_json::{Value, json};

/// An auth method with the users `bob` and `anna`, whose password is `right`.
#[derive(Default)]
struct PasswordAuth {
    hashes: AtomicU64,
}

impl PasswordAuth {
    fn log_in(&self, request: &Request) -> Result<Response, EngineError> {
        self.hashes.fetch_add(1, Ordering::Relaxed);
        let name = request.path.strip_prefix("login/").unwrap_or_default().to_lowercase();
        let body: Value = request.parse()?;
        match body["password"].as_str() {
            None => Err(EngineError::invalid("missing password")),
            Some("right") if ["bob", "anna"].contains(&name.as_str()) => Ok(Response {
                login: Some(Box::new(Login { alias: name, ..Login::default() })),
                ..Response::default()
            }),
            Some(_) => Err(EngineError::new(ErrorCode::PermissionDenied, "wrong")),
        }
    }
}

impl Engine for PasswordAuth {
    fn kind(&self) -> &'static str {
        "password"
    }

    fn class(&self) -> Class {
        Class::Auth
    }

    fn routes(&self, _: &MountOptions) -> &'static [Route] {
        const ROUTES: &[Route] =
            &[Route::new("login/:name", &[Operation::Write], "Logs in.").public().concurrent()];
        ROUTES
    }

    fn login_name<'a>(&self, request: &'a Request) -> Option<Cow<'a, str>> {
        request.path.strip_prefix("login/").map(Cow::Borrowed)
    }

    fn handle<'a>(
        &'a self,
        request: &'a Request,
        _: &'a mut dyn Storage,
    ) -> BoxFuture<'a, Result<Response, EngineError>> {
        Box::pin(async move { self.log_in(request) })
    }
}

fn bench() -> Bench {
    bench_with(Arc::default())
}

fn bench_with(method: Arc<PasswordAuth>) -> Bench {
    let bench = Bench::new().with_engine(method);
    bench.write("sys/auth/password", &json!({"type": "password"})).unwrap();
    bench
}

/// Whether the login yields a token.
fn log_in(bench: &Bench, name: &str, password: &str) -> Result<bool, Error> {
    let (path, body) = (format!("auth/password/login/{name}"), json!({ "password": password }));
    Ok(bench.send(&bench.request_as(None, Operation::Write, &path, &body))?.auth.is_some())
}

fn fail_login(bench: &Bench, name: &str) {
    let error = log_in(bench, name, "wrong").unwrap_err();
    assert_eq!(
        (error.code, error.message.as_str()),
        (ErrorCode::InvalidRequest, "invalid username or password")
    );
    assert!(error.data.is_none() && error.internal.is_none());
}

/// Creates these namespaces, each with one locked user.
fn lock_out_in_new(bench: &Bench, namespaces: &[&str]) {
    for namespace in namespaces {
        bench.write(&format!("sys/namespaces/{namespace}"), &json!({})).unwrap();
        let mount = format!("{namespace}/sys/auth/password");
        bench.write(&mount, &json!({"type": "password"})).unwrap();
        let login = format!("{namespace}/auth/password/login/eve");
        for _ in 0..5 {
            let _ = bench.write(&login, &json!({"password": "wrong"}));
        }
    }
}

fn locked_users(bench: &Bench) -> Value {
    bench.read("sys/locked-users").unwrap()
}

/// CVE-2025-6004.
#[test]
fn name_variants_and_nodes_share_one_failure_counter() {
    let mut bench = bench();
    for (index, name) in ["bob", "BOB", " bob", "bob ", "Bob"].iter().enumerate() {
        fail_login(&bench, name);
        if index == 2 {
            bench.fail_over();
        }
    }
    bench.fail_over();
    for name in ["bob", "BOB"] {
        assert_eq!(code(log_in(&bench, name, "right")), ErrorCode::InvalidRequest, "{name}");
    }
    assert!(log_in(&bench, "anna", "right").unwrap(), "other users are not locked out");
    bench.advance_clock_s(15 * 60);
    assert!(log_in(&bench, "bob", "right").unwrap());
}

/// CVE-2025-6010 and CVE-2020-35177. Errors, log entries and password hashing are the same for an
/// unknown user, and for a locked user with the right or a wrong password.
#[test]
fn a_lockout_reveals_neither_the_user_nor_the_password() {
    let method = Arc::new(PasswordAuth::default());
    let bench = bench_with(method.clone());
    let mut seen = Vec::new();
    for (name, last) in [("bob", "right"), ("bob", "wrong"), ("nobody", "right")] {
        bench.advance_clock_s(30 * 60);
        let (entries, hashes) = (bench.commits(), method.hashes.load(Ordering::Relaxed));
        let tries: Vec<_> = (0..8)
            .map(|index| {
                let error =
                    log_in(&bench, name, if index < 5 { "wrong" } else { last }).unwrap_err();
                (error.code, error.message, bench.commits() - entries)
            })
            .collect();
        assert_eq!(method.hashes.load(Ordering::Relaxed) - hashes, 8);
        seen.push(tries);
    }
    assert!(seen.iter().all(|tries| *tries == seen[0]));
    assert_eq!(seen[0].last().unwrap().2, 5, "only counted failures write a log entry");
}

/// CVE-2026-46405.
#[test]
fn a_failed_login_stores_no_token() {
    let bench = bench();
    let accessors = || bench.list("auth/token/accessors").unwrap();
    let before = accessors();
    for index in 0..40 {
        fail_login(&bench, &format!("user{}", index % 3));
        let _ = log_in(&bench, "bob", "wrong");
    }
    assert!(log_in(&bench, "bob", "right").is_err());
    assert_eq!(accessors(), before);
}

#[test]
fn a_login_resets_the_counter_and_malformed_requests_do_not_count() {
    let bench = bench();
    for _ in 0..3 {
        (0..4).for_each(|_| fail_login(&bench, "bob"));
        assert!(log_in(&bench, "bob", "right").unwrap());
    }
    for _ in 0..10 {
        let malformed = bench.write("auth/password/login/bob", &json!({}));
        assert_invalid(malformed);
    }
    assert!(log_in(&bench, "bob", "right").unwrap());
    (0..4).for_each(|_| fail_login(&bench, "bob"));
    bench.advance_clock_s(16 * 60);
    (0..4).for_each(|_| fail_login(&bench, "bob"));
    assert!(log_in(&bench, "bob", "right").unwrap(), "old failures do not add up");
}

/// Clients send their current token with every request, including logins.
#[test]
fn a_failed_login_with_a_token_counts_once_on_the_leader() {
    let method = Arc::new(PasswordAuth::default());
    let bench = bench_with(method.clone());
    bench.ledger.leads.store(true, Ordering::Relaxed);
    for _ in 0..4 {
        assert_invalid(bench.write("auth/password/login/bob", &json!({"password": "wrong"})));
    }
    assert_eq!(method.hashes.load(Ordering::Relaxed), 4);
    assert!(log_in(&bench, "bob", "right").unwrap(), "a fifth failure would lock bob out");
}

#[test]
fn locked_users_are_listed_and_unlocked() {
    let bench = bench();
    assert_eq!(locked_users(&bench), json!({"by_namespace": [], "total": 0}));
    (0..5).for_each(|_| fail_login(&bench, "BOB"));
    (0..5).for_each(|_| fail_login(&bench, "nobody"));
    fail_login(&bench, "anna");
    let accessor = bench.auth_accessor("password");
    assert_eq!(
        locked_users(&bench),
        json!({
            "by_namespace": [{
                "namespace_id": "root", "namespace_path": "", "counts": 2,
                "mount_accessors": [{
                    "mount_accessor": accessor, "counts": 2, "alias_identifiers": ["bob", "nobody"],
                }],
            }],
            "total": 2,
        })
    );
    let unlock = |accessor: &str, name: &str| {
        bench.write(&format!("sys/locked-users/{accessor}/unlock/{name}"), &json!({}))
    };
    assert_invalid(unlock("auth_none_1", "bob"));
    assert_eq!(
        unlock(&accessor, "stranger").unwrap(),
        Value::Null,
        "the same as for a locked user"
    );
    assert_eq!(unlock(&accessor, "Bob").unwrap(), Value::Null);
    assert_eq!(locked_users(&bench)["total"], 1);
    assert!(log_in(&bench, "bob", "right").unwrap());
}

#[test]
fn locked_users_are_listed_in_their_namespace_and_its_ancestors() {
    let bench = bench();
    let id = bench.write("sys/namespaces/t", &json!({})).unwrap()["id"].clone();
    bench.write("t/sys/auth/password", &json!({"type": "password"})).unwrap();
    for _ in 0..5 {
        let _ = bench.write("t/auth/password/login/eve", &json!({"password": "wrong"}));
    }
    let locked = bench.read("t/sys/locked-users").unwrap();
    let namespace = &locked["by_namespace"][0];
    assert_eq!((&namespace["namespace_id"], &namespace["namespace_path"]), (&id, &json!("t/")));
    assert_eq!(locked_users(&bench), locked);
    (0..5).for_each(|_| fail_login(&bench, "bob"));
    assert_eq!(locked_users(&bench)["total"], 2);
    let below = bench.read("t/sys/locked-users").unwrap();
    assert_eq!(below, locked, "the parent's users are not listed");
    let accessor = locked["by_namespace"][0]["mount_accessors"][0]["mount_accessor"].as_str();
    let unlock = format!("sys/locked-users/{}/unlock/eve", accessor.unwrap());
    assert_invalid(bench.write(&unlock, &json!({})));
    bench.write(&format!("t/{unlock}"), &json!({})).unwrap();
    assert_eq!(locked_users(&bench)["total"], 1);
}

#[test]
fn locked_users_of_a_denied_namespace_are_not_listed() {
    let bench = bench();
    let guard = r#"path "t/*" { capabilities = ["deny"] }
        path "v/w/sys/locked-users" { capabilities = ["deny"] }"#;
    bench.write_policy("guard", guard);
    lock_out_in_new(&bench, &["t", "t/u", "v", "v/w"]);
    bench.write_policy("all", r#"path "*" { capabilities = ["read"] }"#);
    bench.write("auth/token/create", &json!({"policies": ["all", "guard"], "id": "mine"})).unwrap();
    assert_eq!(locked_users(&bench)["total"], 4);
    for path in ["sys/locked-users", "v/sys/locked-users"] {
        let locked = parsed(bench.get_as("mine", path).unwrap().data);
        assert_eq!(locked["total"], 1, "{path}");
        assert_eq!(locked["by_namespace"][0]["namespace_path"], "v/", "{path}");
    }
}

#[test]
fn locked_users_of_a_locked_namespace_are_not_listed() {
    let bench = bench();
    lock_out_in_new(&bench, &["t", "t/u", "v"]);
    bench.write("sys/namespaces/api-lock/lock/t", &json!({})).unwrap();
    let locked = locked_users(&bench);
    assert_eq!(locked["total"], 1);
    assert_eq!(locked["by_namespace"][0]["namespace_path"], "v/");
    bench.write("sys/namespaces/api-lock/unlock/t", &json!({})).unwrap();
    assert_eq!(locked_users(&bench)["total"], 3);
}

#[test]
fn lockout_is_tuned_per_mount() {
    let bench = bench();
    let tune = |config: Value| {
        bench.write("sys/auth/password/tune", &json!({ "user_lockout_config": config }))
    };
    tune(json!({"lockout_threshold": "2", "lockout_duration": "1m"})).unwrap();
    let read = bench.read("sys/auth/password/tune").unwrap();
    assert_eq!(
        (&read["user_lockout_threshold"], &read["user_lockout_duration"]),
        (&json!(2), &json!(60))
    );
    assert_eq!(read["user_lockout_counter_reset_duration"], 900);
    let shown = bench.read("sys/auth").unwrap();
    assert_eq!(shown["password/"]["config"]["user_lockout_config"]["user_lockout_threshold"], 2);
    (0..2).for_each(|_| fail_login(&bench, "bob"));
    assert!(log_in(&bench, "bob", "right").is_err());
    bench.advance_clock_s(60);
    assert!(log_in(&bench, "bob", "right").unwrap());
    (0..2).for_each(|_| fail_login(&bench, "bob"));
    tune(json!({"lockout_disable": true})).unwrap();
    assert!(log_in(&bench, "bob", "right").unwrap(), "the lockout ends immediately");
    (0..9).for_each(|_| fail_login(&bench, "bob"));
    assert!(log_in(&bench, "bob", "right").unwrap());
    assert_eq!(locked_users(&bench)["total"], 0);
    for bad in [json!({"lockout_threshold": 10_001}), json!({"lockout_duration": "31d"}), json!([])]
    {
        assert_invalid(tune(bad));
    }
    let kv = bench
        .write("sys/mounts/secret/tune", &json!({"user_lockout_config": {"lockout_threshold": 3}}));
    assert_invalid(kv);
}

#[test]
fn a_login_that_races_with_the_last_failure_is_refused() {
    let bench = bench();
    (0..4).for_each(|_| fail_login(&bench, "bob"));
    let (peer, body) = (bench.peer(), json!({"password": "wrong"}));
    let mut once = Some(bench.request_as(None, Operation::Write, "auth/password/login/BOB", &body));
    bench.before_commit(move || {
        if let Some(wrong) = once.take() {
            assert!(finish(peer.execute(&wrong)).is_err());
        }
    });
    assert_invalid(log_in(&bench, "bob", "right"));
}

/// The quota is checked before the password.
#[test]
fn concurrent_logins_wait_only_until_a_failure_of_their_user_is_counted() {
    for (password, waits) in [("right", false), ("wrong", true)] {
        let method = Arc::<PasswordAuth>::default();
        let bench = bench_with(method.clone());
        let requests = [password, "right"].map(|password| {
            let body = json!({"password": password});
            bench.request_as(None, Operation::Write, "auth/password/login/bob", &body)
        });
        let [mut first, mut second] =
            requests.each_ref().map(|it| Box::pin(bench.core.execute(it)));
        bench.ledger.faults.lock().unwrap().hang_commit = true;
        assert!(first.as_mut().now_or_never().is_none());
        assert_eq!(second.as_mut().now_or_never().is_none(), waits);
        assert_eq!(method.hashes.load(Ordering::Relaxed), 2);
        assert!(log_in(&bench, "anna", "right").unwrap());
    }
}

#[test]
fn a_rate_quota_can_apply_to_one_login_name() {
    let bench = bench();
    let quota = json!({"rate": 1, "interval": "1m", "path": "auth/password", "role": "bob"});
    bench.write("sys/quotas/rate-limit/q", &quota).unwrap();
    let client = Some("10.0.0.1".parse().unwrap());
    let charge = |path: &str| {
        bench.core.within_quota(path, client, &|| None, &|| true).map(|status| status.allowed)
    };
    assert_eq!(charge("auth/password/login/bob"), Some(true));
    assert_eq!(charge("auth/password/login/BOB"), Some(false));
    assert_eq!(charge("auth/password/login/anna"), None);
}

#[test]
fn the_configuration_sets_the_threshold_and_a_mount_overrides_it() {
    let mut bench = bench();
    let configure = |bench: &mut Bench, all, password| {
        let user_lockout = [("all".to_owned(), all), ("password".to_owned(), password)].into();
        bench.settings = Settings { user_lockout, ..Settings::default() };
        bench.fail_over();
    };
    let one_minute = Some(Duration::from_secs(60));
    let all = UserLockout { threshold: Some(9), duration: one_minute, ..UserLockout::default() };
    configure(&mut bench, all, UserLockout { threshold: Some(1), ..UserLockout::default() });
    fail_login(&bench, "bob");
    assert!(log_in(&bench, "bob", "right").is_err());
    assert_eq!(locked_users(&bench)["total"], 1);
    bench.advance_clock_s(60);
    assert!(log_in(&bench, "bob", "right").unwrap());

    let disabled = UserLockout { threshold: Some(1), disabled: Some(true), ..all };
    configure(&mut bench, disabled, UserLockout::default());
    fail_login(&bench, "bob");
    assert!(log_in(&bench, "bob", "right").unwrap());
    let tuning = json!({"user_lockout_config": {"lockout_disable": false}});
    bench.write("sys/auth/password/tune", &tuning).unwrap();
    fail_login(&bench, "bob");
    assert!(log_in(&bench, "bob", "right").is_err());
}
