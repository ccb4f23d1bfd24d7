//! The `cert` auth method.

use std::collections::BTreeMap;

use conclave_cert::import;
use conclave_x509::Serial;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::token_fields::{repeat_legacy_names, role_body};
use crate::{Error, Fields, Kind, Mount, Result, Rule};

pub(super) const KIND: Kind = Kind::new(import);

fn import(mount: &Mount) -> Result {
    let source = &mount.source;
    source.one("config", |config| mount.write("config", &config.body(CONFIG)?))?;
    let mut missing_crls = source.keys("crls/").count();
    source.each("crls/", |name, crl| import_crl(mount, name, crl).map(|()| missing_crls -= 1))?;
    source.each("cert/", |name, role| {
        let path = format!("certs/{name}");
        source.report_as(&path);
        if missing_crls > 0 {
            return Err(Error::manual(
                "not imported, because revoked certificates could log in; write the missing CRL, \
                 and then this role",
            ));
        }
        let mut body = role_body(role, ROLE)?;
        ["Allowed", "Required"].iter().try_for_each(|prefix| role.refuse_unread(prefix))?;
        repeat_legacy_names(role, &mut body);
        mount.write(&path, &body)
    })
}

/// Vault keeps only a CRL's serial numbers, in decimal, and its URL.
fn import_crl(mount: &Mount, name: &str, crl: &Fields) -> Result {
    let serials: BTreeMap<String, IgnoredAny> = crl.get("serials")?;
    let serials: Option<Vec<_>> = serials.keys().map(|text| Serial::from_decimal(text)).collect();
    let serials = serials.ok_or_else(|| crl.malformed("serials"))?;
    let origin = crl.object("cdp")?;
    let url = origin.text("url")?;
    let next_update = Some(origin.time_ms("valid_until")? / 1000).filter(|seconds| *seconds > 0);
    let store =
        move |cx: &mut conclave_mount::Context<'_>| import::crl(cx, &serials, &url, next_update);
    mount.store_with(&format!("crls/{name}"), &Value::Null, store)
}

const CONFIG: &[Rule] = &[
    Rule::Flags(&[
        "disable_binding",
        "enable_identity_alias_metadata",
        "enable_metadata_on_failures",
    ]),
    Rule::NonZero(&["ocsp_cache_size", "role_cache_size"]),
];

const ROLE: &[Rule] = &[
    Rule::Same(&[
        "AllowedCommonNames -> allowed_common_names",
        "AllowedDNSSANs -> allowed_dns_sans",
        "AllowedEmailSANs -> allowed_email_sans",
        "AllowedMetadataExtensions -> allowed_metadata_extensions",
        "AllowedNames -> allowed_names",
        "AllowedOrganizationalUnits -> allowed_organizational_units",
        "AllowedOrganizations -> allowed_organizations",
        "AllowedURISANs -> allowed_uri_sans",
        "Certificate -> certificate",
        "DisplayName -> display_name",
        "OcspCaCertificates -> ocsp_ca_certificates",
        "OcspEnabled -> ocsp_enabled",
        "OcspFailOpen -> ocsp_fail_open",
        "OcspMaxRetries -> ocsp_max_retries",
        "OcspQueryAllServers -> ocsp_query_all_servers",
        "OcspServersOverride -> ocsp_servers_override",
        "RequiredExtensions -> required_extensions",
    ]),
    Rule::Nanoseconds(&["OcspThisUpdateMaxAge -> ocsp_this_update_max_age"]),
    Rule::Ignored(&["Name"]),
];
