//! A new release is complete, and an existing one keeps its settings.

use std::path::Path;
use std::process::Command;

use conclave_e2e::{repository, run};
use conclave_testkit::{ApiServer, program};
use serde_json::{Value, json};

use super::chart::Release;
use crate::deploy::{items, manual, text, wait_for_backups_and_audit};

pub(super) fn a_new_release_is_complete(release: &Release) {
    let Release { admin, kubelet, kube, pods, .. } = release;
    let volumes = kubelet.pod(kube, pods[0].clone()).root.join("vault/local");
    wait_for_backups_and_audit(&volumes.join("backups"), &volumes.join("audit"));
    assert_eq!(admin.get("sys/config/safeguards")["data"]["enabled"], true);
    let examples = manual::blocks("operate/kubernetes", "sh").concat();
    let shares = examples.lines().find(|line| line.contains("recovery/init")).unwrap();
    assert!(run(release.shell().args(["-ec", shares])).contains("keys"));
    admin.retrying(&[503]).wait_for("sys/seal-status", |status| status["n"] == 5);
}

#[test]
#[ignore = "needs etcd, git, helm, kube-apiserver, openssl"]
fn an_existing_release_keeps_its_volumes_and_settings_until_it_chooses_a_profile() {
    let kube = ApiServer::start();
    let (archive, chart) = (kube.file("earlier.tar"), repository(CHART));
    let mut git = Command::new(program("git"));
    git.current_dir(repository("")).args(["-c", "safe.directory=*", "archive", "-o"]);
    run(git.arg(&archive).args([LAST_WITHOUT_PROFILES, CHART]));
    run(Command::new("tar").current_dir(kube.file("")).arg("-xf").arg(archive));
    let helm = |verb: &str, chart: &Path, flags: &str| {
        let mut helm = kube.helm();
        helm.args([verb, "conclave"]).arg(chart).args(flags.split_whitespace());
        helm.arg("--set=image.repository=conclave,injector.enabled=false");
        helm
    };
    let uninstall = || run(kube.helm().args(["uninstall", "conclave"]));
    let claim = |name: &str| {
        let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        let path = "/api/v1/namespaces/default/persistentvolumeclaims";
        kube.create(path, json!({"metadata": {"name": name}, "spec": spec}));
    };

    run(&mut helm("install", &kube.file(CHART), ""));
    let (claims, config) = settings(&kube);
    let minimal = (claims, config.replacen('\n', &format!("\n{TOKEN_LINE}"), 1));
    for flags in ["--reuse-values", "--reset-values", "--set=profile=minimal"] {
        run(&mut helm("upgrade", &chart, flags));
        assert_eq!(settings(&kube), minimal, "{flags}");
    }
    let rendered = run(&mut helm("template", &chart, ""));
    assert!(rendered.contains("name: data") && !rendered.contains("local-"), "{rendered}");
    let by_hand = run(&mut helm("template", &chart, "--set=initialize.enabled=false"));
    assert!(!by_hand.contains("init-token") && !by_hand.contains("init_safeguards"));
    let complete = run(&mut helm("template", &chart, COMPLETE));
    assert!(complete.contains("local-backups"));
    assert!(complete.contains("rotate_bytes     = 100000000\n"), "{complete}");
    for (size, bytes) in [("2Gi", 100_000_000), ("0.5Gi", 25_000_000), ("100M", 4_656_612)] {
        let rendered = run(&mut helm("template", &chart, &format!("{COMPLETE},audit.size={size}")));
        assert!(rendered.contains(&format!("rotate_bytes     = {bytes}\n")), "{size}");
    }
    for (key, value) in
        [("audit.size", "1Mi"), ("audit.size", "big"), ("initialize.safeguards", "no")]
    {
        let refusal =
            helm("template", &chart, &format!("{COMPLETE},{key}={value}")).output().unwrap();
        assert!(
            String::from_utf8_lossy(&refusal.stderr).contains(&format!("{key} must be")),
            "{refusal:?}"
        );
    }

    uninstall();
    claim("data-conclave-0");
    run(&mut helm("install", &chart, ""));
    assert_eq!(settings(&kube), minimal, "a reinstallation on the old volumes");

    // `--reuse-values` passes the earlier chart's defaults, which lack the new values.
    uninstall();
    run(&mut helm("install", &kube.file(CHART), ""));
    let switch = format!("--reuse-values {COMPLETE}");
    let refusal = helm("upgrade", &chart, &switch).output().unwrap();
    assert!(String::from_utf8_lossy(&refusal.stderr).contains("--cascade=orphan"), "{refusal:?}");
    for name in ["conclave", "conclave-replica"] {
        kube.ok("DELETE", &format!("{SETS}/{name}"), Value::Null);
    }
    run(&mut helm("upgrade", &chart, &switch));
    let complete = settings(&kube);
    let names = Vec::from_iter(items(&complete.0).iter().map(|it| text(&it["metadata"]["name"])));
    assert_eq!(names, ["data", "local-audit", "local-backups"]);
    run(&mut helm("upgrade", &chart, "--reset-values"));
    assert_eq!(settings(&kube), complete);
    uninstall();
    claim("local-backups-conclave-0");
    run(&mut helm("install", &chart, ""));
    assert_eq!(settings(&kube), complete, "a reinstallation on the old volumes");
}

/// The voters' volume claims and the nodes' configuration.
fn settings(kube: &ApiServer) -> (Value, String) {
    let claims = kube.get(&format!("{SETS}/conclave"))["spec"]["volumeClaimTemplates"].take();
    let map = kube.get("/api/v1/namespaces/default/configmaps/conclave");
    (claims, text(&map["data"]["conclave.hcl"]).to_owned())
}

const CHART: &str = "ops/helm/conclave";
/// Release 0.3.0.
const LAST_WITHOUT_PROFILES: &str = "cc813b6d";
const COMPLETE: &str = "--set=profile=complete";
/// The only addition to an existing release. Its `initialize` blocks have always disabled `sys/init`.
const TOKEN_LINE: &str = "init_token_file = \"/home/vault/init-token\"\n";
const SETS: &str = "/apis/apps/v1/namespaces/default/statefulsets";
