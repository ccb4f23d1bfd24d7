//! Which member should change, and to what.

use super::*;

/// A member's region and settings. The region `replica` makes it a read replica.
type Declared<'a> = (&'a str, &'a str);

/// For each member `n0`, `n1` and so on: its corrections, one on each line.
fn corrections<const N: usize>(declared: [Declared<'_>; N]) -> [String; N] {
    found(declared).map(|differences| {
        let corrections = differences.into_iter().filter_map(|it| it.correction);
        let text = |it: Result<Setting, Obstacle>| {
            it.map_or_else(|obstacle| obstacle.to_string(), |setting| setting.to_line())
        };
        Vec::from_iter(corrections.map(text)).join("\n")
    })
}

fn found<const N: usize>(declared: [Declared<'_>; N]) -> [Vec<Difference>; N] {
    let names: [_; N] = std::array::from_fn(|at| format!("n{at}"));
    let settings: [_; N] = std::array::from_fn(|at| shared_in(&format!("/n{at}"), declared[at].1));
    let member = |at: usize| Member {
        id: at as u64,
        name: &names[at],
        region: declared[at].0,
        may_lead: declared[at].0 != "replica",
        shared: &settings[at],
    };
    std::array::from_fn(|own| {
        differences(&member(own), &Vec::from_iter((0..N).filter(|at| *at != own).map(member)))
    })
}

fn bucket(name: &str, rest: &str) -> String {
    format!(
        r#"backup "a" {{ interval = "1h" {rest} storage_type = "aws-s3" aws_s3_bucket = "{name}" }}"#
    )
}

#[test]
fn a_value_outweighs_its_absence_and_then_the_majority_or_the_oldest_wins() {
    let (short, long) = (r#"max_lease_ttl = "8h""#, r#"max_lease_ttl = "9h""#);
    assert_eq!(corrections([("", ""), ("", ""), ("", short)]), [short, short, ""]);
    assert_eq!(corrections([("", long), ("", short), ("", short)]), [short, "", ""]);
    let even = [("", long), ("", short), ("", short), ("", long)];
    assert_eq!(corrections(even), ["", long, long, ""]);
    let unsafe_first = [("", r#"compat = "vault""#), ("", ""), ("", "")];
    assert_eq!(corrections(unsafe_first), [r#"compat = """#, "", ""]);
}

#[test]
fn a_difference_names_the_key_the_nodes_and_their_values() {
    let (usual, odd) = (bucket("b", ""), bucket("b", "retain = 2") + r#" max_lease_ttl = "8h""#);
    let [first, _, third] = found([("", &usual), ("", &usual), ("", &odd)]);
    let details = Vec::from_iter(third.iter().map(|it| it.detail.as_str()));
    let expected = [
        r#"`backup "a"` is { retain = 2 } on n2, but { retain = 7 } on n0, n1"#,
        r#"`max_lease_ttl` is "8h" on n2, but not set on n0, n1"#,
    ];
    assert_eq!(details, expected);
    assert_eq!(first[1].detail, r#"`max_lease_ttl` is not set on n0, but "8h" on n2"#);
}

#[test]
fn regions_may_have_their_own_buckets_and_replicas_need_none() {
    let [east, west] = ["east", "west"].map(|name| bucket(name, "retain = 7"));
    let agreeing = [("e", east.as_str()), ("w", &west), ("replica", "")];
    assert!(found(agreeing).iter().all(Vec::is_empty));
    let typo = bucket("wets", "");
    assert_eq!(corrections([("e", &east), ("w", &west), ("w", &typo)]), ["", "", west.as_str()]);
    let fewer = bucket("west", "retain = 1");
    assert_eq!(corrections([("e", &east), ("w", &fewer)]), ["", west.as_str()]);
}

#[test]
fn a_correction_keeps_the_nodes_own_paths_and_never_drops_a_credential() {
    let local = |retain: u8, path: &str| {
        format!(
            r#"backup "a" {{ interval = "1h" retain = {retain} storage_type = "local" path_prefix = "{path}" }}"#
        )
    };
    assert!(found([("", &local(1, "/a")), ("", &local(1, "/b"))]).iter().all(Vec::is_empty));
    assert_eq!(corrections([("", &local(1, "/a")), ("", &local(2, "/b"))])[1], local(1, "/b"));
    assert_eq!(corrections([("", &local(1, "b")), ("", "")])[1], local(1, "/n1/b"));
    let unknown = "`path_prefix` names /a on the other machine";
    assert_eq!(corrections([("", &local(1, "/a")), ("", "")])[1], unknown);

    let google = |rest: &str| {
        format!(r#"backup "a" {{ storage_type = "google-gcs" google_gcs_bucket = "b" {rest} }}"#)
    };
    let with_key = google(r#"interval = 1 google_service_account_key = "hunter2""#);
    assert!(found([("", &google("interval = 1")), ("", &with_key)]).iter().all(Vec::is_empty));
    let refusal = "`google_service_account_key` may hold a credential";
    assert_eq!(corrections([("", &google("interval = 2")), ("", &with_key)])[1], refusal);
}
