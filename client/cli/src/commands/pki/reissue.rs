//! `conclave pki reissue`: `issue` with the fields of an existing certificate.

use std::net::IpAddr;

use clap::Args;
use conclave_x509::{Algorithm, AnyOid, Certificate, Hash, Oid, oid};
use serde_json::{Map, Value, json};

use super::issue::Child;
use super::issuer::Issuer;
use crate::{Context, Failure, Output, path, values};

#[derive(Debug, Args)]
pub(crate) struct Reissue {
    #[command(flatten)]
    child: Child,
    /// Path of the issuer that signs, such as `pki/issuer/default`
    #[arg(value_name = "PARENT")]
    parent: String,
    /// Path of the issuer to copy. With -type=existing, its key is used again
    #[arg(value_name = "TEMPLATE")]
    template: String,
    /// Mount that gets the new issuer
    #[arg(value_name = "CHILD_MOUNT")]
    mount: String,
    /// Fields that replace the template's, as key=value
    #[arg(value_name = "DATA")]
    data: Vec<String>,
}

impl Reissue {
    pub(super) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let changes = values::parse(&self.data, std::io::stdin())?;
        let template = Issuer::read(&context.api().await?, &path::clean(&self.template)?).await?;
        let mut fields = names(&template.certificate)?;
        fields.extend(limits(&template.certificate)?);
        fields.extend(self.key(&template)?);
        if changes.get("key_type").is_some_and(|new| Some(new) != fields.get("key_type")) {
            fields.remove("key_bits");
        }
        if changes.contains_key("not_after") {
            fields.remove("ttl");
        }
        fields.extend(changes);
        let output = self.child.issue(context, &self.parent, &self.mount, fields).await?;
        Ok(output.with_notes(&omissions(&template.certificate)))
    }

    fn key(&self, Issuer { certificate, data }: &Issuer) -> Result<Map<String, Value>, Failure> {
        let mut fields = if self.child.key_source == "existing" {
            let id = data["key_id"].as_str().filter(|id| !id.is_empty());
            let id = id.ok_or_else(|| Failure::local(format!("{} has no key", self.template)))?;
            json!({ "key_ref": id, "skid": certificate.subject_key_id().map(hex::encode) })
        } else {
            let key_type = certificate.public_key.key_type();
            json!({ "key_type": key_type.map(|it| it.name()), "key_bits": key_type.map(|it| it.bits()) })
        };
        if let Some(algorithm @ (Algorithm::Rsa(hash) | Algorithm::RsaPss(hash))) =
            certificate.algorithm()
        {
            fields["use_pss"] = matches!(algorithm, Algorithm::RsaPss(_)).into();
            fields["signature_bits"] = json!(match hash {
                Hash::Sha384 => 384,
                Hash::Sha512 => 512,
                _ => 256,
            });
        }
        Ok(present(fields))
    }
}

/// The subject and the alternative names.
fn names(certificate: &Certificate) -> Result<Map<String, Value>, Failure> {
    let subject = &certificate.subject;
    let names = certificate.alt_names().map_err(|error| Failure::local(error.to_string()))?;
    let hosts = [names.dns, names.emails].concat();
    let others = names.others.iter().map(|(id, value)| format!("{id};UTF8:{value}"));
    Ok(present(json!({
        "common_name": subject.common_name(),
        "exclude_cn_from_sans": !hosts.contains(&subject.common_name()),
        "alt_names": hosts.join(","),
        "ip_sans": names.ips,
        "uri_sans": names.uris,
        "other_sans": others.collect::<Vec<_>>(),
        "ou": subject.values(oid::ORGANIZATIONAL_UNIT),
        "organization": subject.values(oid::ORGANIZATION),
        "country": subject.values(oid::COUNTRY),
        "locality": subject.values(oid::LOCALITY),
        "province": subject.values(oid::PROVINCE),
        "street_address": subject.values(oid::STREET_ADDRESS),
        "postal_code": subject.values(oid::POSTAL_CODE),
        "serial_number": subject.values(oid::SERIAL_NUMBER).last(),
    })))
}

/// A warning that names what [`names`] and [`limits`] cannot copy, or nothing.
fn omissions(certificate: &Certificate) -> String {
    let is_copied = |id: &AnyOid| id.to_oid().is_some_and(|id| COPIED_ATTRIBUTES.contains(&id));
    let attributes = certificate.subject.attributes().into_iter().filter(|(id, _)| !is_copied(id));
    let extensions = OMITTED_LIMITS.iter().filter(|(id, _)| certificate.extension(*id).is_some());
    let parts = Vec::from_iter(
        attributes
            .map(|(_, value)| format!("{value:?} in the subject"))
            .chain(extensions.map(|(_, name)| format!("the {name}"))),
    );
    if parts.is_empty() {
        return String::new();
    }
    format!(
        "WARNING! Not copied from the template: {}.\nTo keep them, put them in a CSR, and send it \
         to sign-intermediate with use_csr_values=true.\n",
        parts.join(", ")
    )
}

/// The lifetime, the key usage, the path length and the name constraints.
fn limits(certificate: &Certificate) -> Result<Map<String, Value>, Failure> {
    let signs_data = certificate.key_usage().is_some_and(|usage| usage & 1 != 0);
    let mut fields = json!({
        "ttl": format!("{}s", certificate.not_after.saturating_sub(certificate.not_before)),
        "max_path_length": certificate.path_length(),
        "key_usage": signs_data.then_some("DigitalSignature"),
    });
    if certificate.extension(oid::NAME_CONSTRAINTS).is_some() {
        let unsupported =
            || Failure::local("the template's name constraints cannot be copied".into());
        let (permitted, excluded) = certificate.name_constraints().ok_or_else(unsupported)?;
        for (kind, subtrees) in [("permitted", permitted), ("excluded", excluded)] {
            fields[format!("{kind}_dns_domains")] = subtrees.dns.into();
            fields[format!("{kind}_email_addresses")] = subtrees.emails.into();
            fields[format!("{kind}_uri_domains")] = subtrees.uris.into();
            fields[format!("{kind}_ip_ranges")] = subtrees.networks.iter().map(cidr).collect();
        }
    }
    Ok(present(fields))
}

fn cidr([address, mask]: &[IpAddr; 2]) -> String {
    let length = match mask {
        IpAddr::V4(mask) => mask.to_bits().leading_ones(),
        IpAddr::V6(mask) => mask.to_bits().leading_ones(),
    };
    format!("{address}/{length}")
}

/// The fields of an object that have a value.
fn present(object: Value) -> Map<String, Value> {
    let Value::Object(mut fields) = object else { return Map::new() };
    fields.retain(|_, value| !value.is_null() && *value != "" && *value != json!([]));
    fields
}

const COPIED_ATTRIBUTES: [Oid; 9] = [
    oid::COMMON_NAME,
    oid::ORGANIZATIONAL_UNIT,
    oid::ORGANIZATION,
    oid::COUNTRY,
    oid::LOCALITY,
    oid::PROVINCE,
    oid::STREET_ADDRESS,
    oid::POSTAL_CODE,
    oid::SERIAL_NUMBER,
];

const OMITTED_LIMITS: [(Oid, &str); 5] = [
    (oid::EXTENDED_KEY_USAGE, "extended key usage"),
    (oid::CERTIFICATE_POLICIES, "certificate policies"),
    (oid::POLICY_MAPPINGS, "policy mappings"),
    (oid::POLICY_CONSTRAINTS, "policy constraints"),
    (oid::INHIBIT_ANY_POLICY, "inhibitAnyPolicy extension"),
];

#[cfg(test)]
mod tests {
    use conclave_x509::{
        CertificateTemplate, KeyType, Name, PrivateKey, Serial, Signer, extension,
    };

    use super::*;

    #[test]
    fn what_cannot_be_copied_is_named() {
        let (key, values) = (PrivateKey::generate(KeyType::P256).unwrap(), ["corp".to_owned()]);
        let warning = |attribute, purposes| {
            let name = Name::new([(attribute, &values[..])]).unwrap();
            let template = CertificateTemplate::new(
                Serial::new(&[1]),
                name.clone(),
                0..=1,
                key.public_key().clone(),
                Vec::from_iter(extension::extended_key_usage(purposes).unwrap()),
            );
            let signer = Signer { name: &name, key: &key, algorithm: key.key_type().algorithm() };
            omissions(&template.sign(&signer).unwrap())
        };
        assert_eq!(warning(oid::COMMON_NAME, Vec::new()), "");
        let text = warning(oid::DOMAIN_COMPONENT, vec![oid::CLIENT_AUTH]);
        assert!(text.contains("\"corp\" in the subject, the extended key usage."), "{text}");
    }
}
