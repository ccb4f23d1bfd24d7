//! Quotas in the trash, and those of a mount in the trash.

use super::*;

const QUOTAS: [&str; 2] = ["sys/quotas/rate-limit/q", "sys/quotas/lease-count/q"];

fn limit(bench: &Bench, quota: &str, path: &str, limit: u64) {
    post(
        bench,
        quota,
        json!({"path": path, "rate": limit, "max_leases": limit, "block_interval": "1h"}),
    );
}

#[test]
fn a_mounts_restore_undoes_no_later_change_of_quotas() {
    for (quota, change) in
        QUOTAS.iter().flat_map(|quota| (0..3).map(move |change| (*quota, change)))
    {
        let (bench, wider) = (bench(), format!("{quota}2"));
        limit(&bench, &wider, "", 5);
        limit(&bench, quota, "old/", 10_000);
        bench.delete("sys/mounts/old").unwrap();
        match change {
            1 => drop(bench.delete(quota).unwrap()),
            2 => limit(&bench, &wider, "", 1),
            _ => {}
        }
        let warnings = bench.post("sys/trash/restore/old", &json!({})).unwrap().warnings;
        assert_eq!(
            [bench.read(quota).is_ok(), warnings.is_empty()],
            [change == 0; 2],
            "{quota} {change}"
        );
    }
}

#[test]
fn only_an_operator_ends_a_block() {
    let bench = bench();
    let is_allowed =
        |path| bench.core.within_quota(path, None, &|| None, &|| true).is_none_or(|it| it.allowed);
    limit(&bench, QUOTAS[0], "old/", 1);
    assert_eq!(["old/a"; 2].map(is_allowed), [true, false]);
    bench.delete("sys/mounts/old").unwrap();
    assert!(is_allowed("old/a"));
    post(&bench, "sys/trash/restore/old", json!({"to": "new"}));
    assert!(!is_allowed("new/a"));
    bench.delete(QUOTAS[0]).unwrap();
    assert!(is_allowed("new/a"));
    limit(&bench, QUOTAS[0], "new/", 1);
    assert!(is_allowed("new/a"));
}

#[test]
fn a_deleted_quota_is_named_and_returns_after_its_mount() {
    let bench = bench();
    for quota in QUOTAS {
        limit(&bench, quota, "old/", 5);
        let before = bench.read(quota).unwrap();
        bench.delete(quota).unwrap();
        bench.delete("sys/mounts/old").unwrap();
        assert_invalid(restore(&bench, quota));
        assert_eq!(
            column(
                &post(&bench, "sys/trash/restore/old", json!({"allow_wider_access": true}))["missing"],
                "path"
            ),
            [quota]
        );
        restore(&bench, quota).unwrap();
        assert_eq!(bench.read(quota).unwrap(), before);
    }
}
