//! Regions, zones and tiebreakers.

use super::*;

fn read(storage: &str, rest: &str, overrides: &Overrides) -> Result<Labels, ConfigError> {
    let text = format!(
        r#"listener "tcp" {{}} storage "raft" {{ path = "d" node_id = "n" {storage} }} {rest}"#
    );
    let sources = vec![Source::parse("c", &text, Path::new(""))?];
    NodeConfig::read(crate::root_of(sources, "c"), overrides).map(|config| config.labels)
}

#[test]
fn a_variable_overrides_either_name_of_the_zone() {
    let overrides =
        Overrides::from_variables(|name| (name == "CONCLAVE_RAFT_ZONE").then(|| "b".to_owned()));
    for storage in [r#"zone = "a""#, r#"autopilot_redundancy_zone = "a""#] {
        assert_eq!(read(storage, "", &Overrides::default()).expect("it is valid").zone, "a");
        assert_eq!(read(storage, "", &overrides).expect("it is valid").zone, "b");
    }
}

#[test]
fn an_invalid_label_or_a_tiebreaker_with_a_key_is_an_error() {
    let long = format!("region = {:?}", "r".repeat(129));
    for (storage, rest, cause) in [
        (long.as_str(), "", "128 bytes"),
        (r#"zone = "a\nb""#, "", "control characters"),
        (r#"zone = "a" autopilot_redundancy_zone = "b""#, "", "alias"),
        ("tiebreaker = true retry_join_as_non_voter = true", "", "retry_join_as_non_voter"),
        ("tiebreaker = true", r#"seal "awskms" {}"#, "never has a key"),
        ("", "tiebreaker = true", "in the `storage` block"),
        ("", "peer_unseal { Tie_Breaker = true }", "in the `storage` block"),
        ("tiebreaker = true", "peer_unseal { allow = true }", "never has a key"),
    ] {
        let error = read(storage, rest, &Overrides::default()).expect_err(cause).to_string();
        assert!(error.contains(cause), "{error}");
    }
}
