//! The forms that configuration files take, and their mistakes.

use super::*;

const AUTH: &str = r#"auto_auth { method "token_file" { config = { token_file_path = "t" } } }"#;

fn parse(texts: &[&str]) -> Result<Config, Error> {
    let source = |text: &&str| Source { name: "a.hcl".into(), text: text.to_string() };
    Config::parse(&texts.iter().map(source).collect::<Vec<_>>(), Mode::Agent)
}

#[test]
fn blocks_take_every_hcl_and_json_form() {
    for text in [
        r#"auto_auth { sink "file" { config = { path = "s", mode = 0600 } } }"#,
        r#"auto_auth { sink { type = "file" config { path = "s" } } }"#,
        r#"{"auto_auth": {"sink": [{"type": "file", "config": {"path": "s", "mode": 384}}]}}"#,
        r#"{"auto_auth": [{"sink": [{"file": [{"config": [{"path": "s"}]}]}]}], "cache": null}"#,
        r#"{"auto_auth": {"sinks": [{"sink": {"type": "file", "config": {"path": "s"}}}]}}"#,
    ] {
        let config = parse(&[AUTH, text]).unwrap();
        assert_eq!((config.auto_auth.unwrap().sinks.len(), config.warnings), (1, vec![]), "{text}");
    }
}

#[test]
fn later_files_override_and_unknown_keys_warn() {
    let first =
        "vault { address = \"a\" }\ntemplate { contents = \"x\" destination = \"d\" perm = 1 }";
    let config = parse(&[AUTH, first, r#"vault { address = "b" }"#]).unwrap();
    assert_eq!(config.connection()[0], ("ADDR", "b".into()));
    assert_eq!(config.warnings, ["a.hcl:2: perm is not supported and has no effect"]);
}

#[test]
fn the_cache_connection_and_telemetry_settings_of_vault_are_read() {
    let text = r#"
        cache {
            persist = { type = "kubernetes" path = "." keep_after_import = true exit_on_err = true }
            cache_static_secrets = true
            static_secret_token_capability_refresh_interval = "1m"
            static_secret_token_capability_refresh_behavior = "pessimistic"
        }
        api_proxy { enforce_consistency = "always" when_inconsistent = "retry" }
        template_config { max_connections_per_host = 2 }
        disable_idle_connections = ["auto-auth", "Templating"]
        telemetry { disable_hostname = true prometheus_retention_time = "0s" circonus_api_app = "a" }"#;
    let config = parse(&[AUTH, text]).unwrap();
    assert_eq!(config.warnings, ["a.hcl:11: circonus_api_app is not supported and has no effect"]);
    assert!(config.proxy.persist.is_some() && !config.keeps_connections);
    assert_eq!(config.telemetry.prometheus(), None);
}

#[test]
fn mistakes_name_their_cause() {
    for (text, expected) in [
        ("", "auto_auth needs a sink"),
        (AUTH, "exactly one method"),
        ("\ntemplate { contents = \"x\" }", "a.hcl:2: template: destination is required"),
        (r#"template { destination = "d" }"#, "either source or contents"),
        (r#"template { destination = "d" contents = "x" perms = 688 }"#, "perms must be an octal"),
        (r#"template { destination = "d" contents = "x" wait = "a:b" }"#, "wait must be"),
        (r#"env_template "A" { contents = "x" }"#, "env_template needs exec"),
        (r#"listener "tcp" {}"#, "or tls_disable"),
        (r#"listener "tcp" { allowed_users = [1] }"#, "need a unix listener"),
        (r#"listener { address = "a" }"#, "needs a label or type"),
        ("template_config { lease_renewal_threshold = 2 }", "between 0 and 1"),
        ("docker_plugin {}", "service block"),
        (r#"cache { persist "disk" { path = "." } }"#, "must be \"kubernetes\""),
        (r#"cache { persist "kubernetes" { path = "absent" } }"#, "an existing directory"),
        (r#"disable_keep_alives = ["all"]"#, "may only list"),
        (r#"api_proxy { when_inconsistent = "wait" }"#, "one of fail, retry, forward"),
        (r#"telemetry { prometheus_retention_time = "long" }"#, "must be a duration"),
        ("vault = 1", "vault must be a block"),
    ] {
        let error = parse(&[AUTH, text]).err().unwrap().0;
        assert!(error.contains(expected), "{text}: {error}");
    }
}
