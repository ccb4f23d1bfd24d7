//! ACME settings, accounts and binding keys. A client whose order was in progress starts another.

use std::collections::BTreeMap;

use conclave_pki::import::{self, AcmeAccount};
use conclave_x509::Serial;

use crate::{Error, Fields, Mount, Result, Rule, View};

/// The ID of the account that ordered each certificate, and so may revoke it.
pub(super) type Owners = BTreeMap<Serial, String>;

pub(super) fn import(mount: &Mount) -> Result<Owners> {
    let (source, mut owners) = (&mount.source, Owners::new());
    source.one("config/acme", |config| {
        let mut body = config.body(CONFIG)?;
        if body["max_ttl"] == 0 {
            body["max_ttl"].take();
        }
        mount.store_object("config/acme", &body, import::acme_config)
    })?;
    source.each("acme/eab/", |id, binding| {
        source.report_as(&format!("eab/{id}"));
        binding.ignore(&["key-id", "key-type"]);
        let (id, directory) = (id.to_owned(), directory(binding)?);
        let (key, created_at) = (binding.bytes("private-bytes")?, seconds(binding, "created-on")?);
        mount.store(move |cx| import::acme_binding(cx, &id, &directory, &key, created_at))
    })?;
    for id in source.list("acme/accounts/").into_iter().filter(|name| !name.ends_with('/')) {
        let own = source.below(&format!("acme/accounts/{id}/"));
        source.one(&format!("acme/accounts/{id}"), |record| {
            source.report_as(&format!("acme/mgmt/account/keyid/{id}"));
            let account = account(id, record, &own)?;
            mount.store(move |cx| account.store(cx))
        })?;
        own.scan("certs/", |serial, _| {
            owners.extend(Serial::from_hex(serial).map(|serial| (serial, id.to_owned())));
            Ok(())
        })?;
    }
    source.discard("acme/account-thumbprints/", "index entries");
    source.discard("acme/accounts/", ORDERS);
    source.discard("acme/validations/", ORDERS);
    Ok(owners)
}

/// `own` has the account's orders.
fn account(id: &str, record: &Fields, own: &View) -> Result<AcmeAccount> {
    record.ignore(&["terms-of-service-agreed"]);
    let created_at = seconds(record, "account-created-date")?;
    let (key, contacts) = (record.bytes("jwk")?, record.get("contact")?);
    let mut account = AcmeAccount::new(id, &directory(record)?, &key, contacts, created_at)?;

    let binding = record.object("eab")?;
    binding.ignore_all();
    if record.is_set("eab") {
        let binding_id = binding.text("key-id")?;
        // OpenBao does not store the ID.
        account.bind(if binding_id.is_empty() { "unknown" } else { &binding_id });
    }

    account.keep_until(seconds(record, "account-max-cert-expiry")?);
    for name in own.keys("orders/") {
        let Ok(Some(order)) = own.peek(&format!("orders/{name}")) else { continue };
        for field in ["expires", "cert-expiry"] {
            account.keep_until(seconds(&order, field).unwrap_or(0));
        }
    }

    let ended_at = seconds(record, "account-revoked-date")?.max(created_at);
    match record.text("status")?.as_str() {
        "valid" => {}
        "deactivated" => account.deactivate(ended_at),
        "revoked" => account.revoke(ended_at),
        _ => return Err(record.malformed("status")),
    }
    Ok(account)
}

fn directory(record: &Fields) -> Result<String> {
    let directory = record.text("acme-directory")?;
    let segments = Vec::from_iter(directory.split('/'));
    match segments[..] {
        ["acme", ""] | ["issuer" | "roles", _, "acme", ""] => Ok(directory),
        ["issuer", _, "roles", _, "acme", ""] => Ok(directory),
        _ => Err(Error::manual(
            "not imported, because Conclave has no ACME directories with an external policy; \
             register the client in the directory of a role",
        )),
    }
}

fn seconds(record: &Fields, name: &str) -> Result<u64> {
    Ok(record.time_ms(name)? / 1000)
}

const ORDERS: &str = "ACME orders and authorizations";

const CONFIG: &[Rule] = &[
    Rule::Flags(&["enabled", "allow_role_ext_key_usage"]),
    // The stored name does end in an equals sign.
    Rule::Same(&["allowed_issuers= -> allowed_issuers", "allowed_roles"]),
    Rule::Same(&["default_directory_policy", "dns_resolver", "eab_policy_name -> eab_policy"]),
    Rule::Lists(&["challenge_permitted_ip_ranges", "challenge_excluded_ip_ranges"]),
    Rule::Nanoseconds(&["max_ttl"]),
];
