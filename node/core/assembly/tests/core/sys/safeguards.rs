//! `sys/config/safeguards`.

use conclave_core::testing::{Bench, assert_invalid, code};
use conclave_kernel::ErrorCode;
use conclave_kernel::internal::safeguards;
use serde_json::{Value, json};

const PATH: &str = "sys/config/safeguards";

fn is_on(bench: &Bench) -> bool {
    let is_on = safeguards::is_on(&mut bench.transaction()).unwrap();
    assert_eq!(bench.read(PATH).unwrap()["enabled"], is_on);
    is_on
}

#[test]
fn the_setting_is_off_until_a_request_changes_it() {
    let bench = Bench::new();
    assert!(!is_on(&bench));
    for enabled in [true, false] {
        bench.write(PATH, &json!({"enabled": enabled, "dry_run": true})).unwrap();
        for invalid in [json!({}), json!({"enabled": "maybe"}), json!({"enabled": ""})] {
            assert_invalid(bench.write(PATH, &invalid));
        }
        assert_eq!(is_on(&bench), !enabled);
        bench.write(PATH, &json!({"enabled": enabled})).unwrap();
        assert_eq!(is_on(&bench), enabled);
    }
}

#[test]
fn a_change_needs_sudo_the_root_namespace_and_upgraded_members() {
    let (bench, on) = (Bench::new(), json!({"enabled": true}));
    bench.write_policy("no-sudo", r#"path "sys/*" { capabilities = ["update"] }"#);
    let token = bench.create_token(&json!({"policies": ["no-sudo"]}));
    assert_eq!(code(bench.post_as(&token, PATH, &on)), ErrorCode::PermissionDenied);
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    assert!(bench.write(&format!("team/{PATH}"), &on).is_err());
    bench.set_feature_level(6);
    assert_invalid(bench.write(PATH, &on));
    assert_invalid(bench.write(PATH, &json!({"enabled": true, "dry_run": true})));
    assert!(!is_on(&bench));
}

#[test]
fn the_manual_lists_exactly_the_servers_effects() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/operate/safeguards.md");
    let (page, state) = (std::fs::read_to_string(page).unwrap(), Bench::new().read(PATH).unwrap());
    let row = |effect: &Value| {
        let [name, when, off, on] =
            ["name", "when", "off", "on"].map(|field| effect[field].as_str().unwrap());
        format!("| `{name}` | {when} | {off} | {on} |\n")
    };
    let rows = String::from_iter(state["effects"].as_array().unwrap().iter().map(row));
    let table = format!("| Name | When | Off | On |\n|---|---|---|---|\n{rows}\n");
    assert!(page.contains(&table), "docs/operate/safeguards.md must have this table:\n{table}");
}
