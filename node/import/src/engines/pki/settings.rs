//! The settings of URLs, CRLs and tidy, and the CRL numbers.

use std::collections::BTreeMap;

use conclave_mount::format_duration;
use conclave_pki::import;

use crate::{Mount, Result, Rule};

pub(super) fn import(mount: &Mount) -> Result {
    let source = &mount.source;
    for (key, path, rules) in [
        ("config/cluster", "config/cluster", CLUSTER),
        ("urls", "config/urls", URLS),
        ("config/crl", "config/crl", CRL),
    ] {
        source.one(key, |config| {
            source.report_as(path);
            mount.write(path, &config.body(rules)?)
        })?;
    }
    source.one("config/auto-tidy", |config| {
        let mut body = config.body(TIDY)?;
        // A duration of 0 is one that the release which wrote the record did not have.
        body.as_object_mut().into_iter().for_each(|body| body.retain(|_, value| *value != 0));
        body["pause_duration"] = format_duration(config.duration_ms("pause_duration")?).into();
        mount.write("config/auto-tidy", &body)
    })?;
    for key in ["crls/config", "unified-crls/config"] {
        source.one(key, |state| {
            state.ignore_all();
            let numbers: BTreeMap<String, u64> = state.get("crl_number_map")?;
            let highest = numbers.into_values().max().unwrap_or(0).min(i64::MAX as u64);
            mount.store(move |cx| import::skip_crl_numbers(cx, highest))
        })?;
    }
    for key in ["crl", "delta-crl", "crls/", "unified-crls/", "delta-wal/", "unified-delta-wal/"] {
        source.discard(key, "CRLs, which are signed again");
    }
    source.discard("config/auto-tidy-last-run", "times of the last tidy run");
    Ok(())
}

const CLUSTER: &[Rule] = &[Rule::Same(&["path", "aia_path"])];

pub(super) const URL_LISTS: Rule = Rule::Lists(&[
    "issuing_certificates",
    "crl_distribution_points",
    "delta_crl_distribution_points",
    "ocsp_servers",
]);

const URLS: &[Rule] = &[URL_LISTS, Rule::Flags(&["enable_templating"])];

const CRL: &[Rule] = &[
    Rule::Same(&["expiry", "ocsp_expiry", "auto_rebuild_grace_period", "delta_rebuild_interval"]),
    Rule::Flags(&["disable", "ocsp_disable", "auto_rebuild", "enable_delta"]),
    Rule::NonZero(&["max_crl_entries"]),
    Rule::Ignored(&["version"]),
];

const TIDY: &[Rule] = &[
    Rule::Flags(&[
        "enabled",
        "maintain_stored_certificate_counts",
        "publish_stored_certificate_count_metrics",
        "tidy_acme",
        "tidy_cert_metadata",
        "tidy_cert_store",
        "tidy_cmpv2_nonce_store",
        "tidy_cross_cluster_revoked_certs",
        "tidy_expired_issuers",
        "tidy_move_legacy_ca_bundle",
        "tidy_revocation_queue",
        "tidy_revoked_cert_issuer_associations",
        "tidy_revoked_certs",
    ]),
    Rule::Nanoseconds(&[
        "acme_account_safety_buffer",
        "interval_duration",
        "issuer_safety_buffer",
        "max_startup_backoff_duration",
        "min_startup_backoff_duration",
        "revocation_queue_safety_buffer",
        "safety_buffer",
    ]),
    Rule::Ignored(&["page_size"]),
];
