//! Roles, including the fields that old releases stored in other forms.

use conclave_mount::parse_duration;
use serde_json::{Value, json};

use crate::{Fields, Mount, Result, Rule};

pub(super) fn import(mount: &Mount) -> Result {
    mount.source.each("role/", |name, role| {
        let path = format!("roles/{name}");
        mount.source.report_as(&path);
        mount.write(&path, &body(role)?)
    })
}

fn body(role: &Fields) -> Result<Value> {
    let mut body = role.body(ROLE)?;
    // Vault does not limit `not_after`.
    let bound = role.text("not_after_bound")?;
    body["not_after_bound"] = json!(if bound.is_empty() { "permit" } else { &bound });
    body["ttl"] = seconds(role, ["ttl_duration", "ttl", "lease"])?;
    body["max_ttl"] = seconds(role, ["max_ttl_duration", "max_ttl", "lease_max"])?;
    for name in ["key_usage", "ou", "organization"] {
        body[name] = list(role, name)?.into();
    }
    let (mut domains, base) = (list(role, "allowed_domains")?, role.text("allowed_base_domain")?);
    if !base.is_empty() && !domains.contains(&base) {
        domains.push(base);
    }
    body["allowed_domains"] = domains.into();
    let bare = role.either(&["allow_bare_domains", "allow_base_domain"]);
    body["allow_bare_domains"] = role.flag(bare)?.into();
    // Every certificate had a lease before this field existed.
    let has_lease = role.optional("generate_lease")?.unwrap_or(true);
    body["generate_lease"] = json!(has_lease && body["no_store"] == false);
    body["allowed_ip_sans_cidr"] = networks(role)?.into();
    Ok(body)
}

/// A Go duration, or else one of the two strings that preceded it.
fn seconds(role: &Fields, names: [&str; 3]) -> Result<Value> {
    let name = role.either(&names);
    if name == names[0] {
        return Ok(role.seconds(name)?.into());
    }
    let text = role.text(name)?;
    Ok(parse_duration(&text).map_or(text.into(), |ms| ms.div_ceil(1000).into()))
}

/// The list `NAME_list`, unless the record still has the comma-separated `NAME`.
fn list(role: &Fields, name: &str) -> Result<Vec<String>> {
    let (current, old) = (role.get(&format!("{name}_list"))?, role.text(name)?);
    Ok(if old.is_empty() { current } else { old.split(',').map(Into::into).collect() })
}

/// OpenBao stores each network as an address and a mask.
fn networks(role: &Fields) -> Result<Vec<String>> {
    let network = |network: &Fields| {
        let length: u32 = network.bytes("Mask")?.iter().map(|byte| byte.count_ones()).sum();
        Ok(format!("{}/{length}", network.text("IP")?))
    };
    role.objects("allowed_ip_sans_cidr")?.iter().map(network).collect()
}

const ROLE: &[Rule] = &[
    // Without an Enterprise license, Vault stores true and never returns it.
    Rule::Ignored(&["no_store_metadata"]),
    Rule::Flags(&[
        "allow_any_name",
        "allow_glob_domains",
        "allow_ip_sans",
        "allow_localhost",
        "allow_subdomains",
        "allow_token_displayname",
        "allowed_domains_template",
        "allowed_uri_sans_template",
        "basic_constraints_valid_for_non_ca",
        "client_flag",
        "code_signing_flag",
        "email_protection_flag",
        "enforce_hostnames",
        "no_store",
        "require_cn",
        "server_flag",
        "use_csr_common_name",
        "use_csr_sans",
        "use_pss",
    ]),
    Rule::Lists(&[
        "allowed_other_sans",
        "allowed_serial_numbers",
        "allowed_uri_sans",
        "allowed_user_ids",
        "cn_validations",
        "country",
        "ext_key_usage_oids",
        "extended_key_usage_list -> ext_key_usage",
        "locality",
        "policy_identifiers",
        "postal_code",
        "province",
        "street_address",
    ]),
    Rule::Same(&["allow_wildcard_certificates", "key_type", "key_bits", "signature_bits"]),
    Rule::Same(&["issuer -> issuer_ref", "not_after", "serial_number_source"]),
    Rule::Nanoseconds(&["not_before_duration"]),
    // A request cannot set `not_before`, which satisfies every bound.
    Rule::Ignored(&["not_before_bound"]),
];
