//! The certificate of a `pkiCert` call.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use pem::{EncodeConfig, LineEnding};
use serde_json::Value;
use x509_parser::prelude::{GeneralName, X509Certificate, parse_x509_certificate};

use super::{Parameters, Schedule};
use crate::{files, time};

/// PEM blocks, each with a final newline.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Bundle {
    pub(crate) certificate: String,
    pub(crate) key: String,
    pub(crate) chain: Vec<String>,
    /// In Unix seconds.
    pub(super) validity: Range<u64>,
    names: BTreeSet<String>,
}

/// Returns the certificate in `file` and the time until its renewal, if it has a key and all the
/// requested names. A restart then issues no new one.
pub(super) fn restore(
    file: &Path,
    parameters: &Parameters,
    schedule: Schedule,
) -> Option<(Bundle, Duration)> {
    let bundle = Bundle::parse(&files::read_destination(file).ok()?)?;
    let lists = ["common_name", "alt_names", "ip_sans", "uri_sans"].map(|key| parameters.get(key));
    let mut names = lists.into_iter().flatten().flat_map(|list| list.split_terminator(','));
    let fits = names.all(|name| bundle.names.contains(&name.trim().to_lowercase()));
    let Range { start, end } = bundle.validity;
    let due = Duration::from_secs(start) + schedule.replace_after(end.checked_sub(start)?);
    (fits && !bundle.key.is_empty()).then_some((bundle, due.checked_sub(time::unix())?))
}

impl Bundle {
    pub(super) fn from_response(data: &Value) -> Option<Self> {
        let fields = ["certificate", "private_key", "issuing_ca"].map(|name| &data[name]);
        let blocks = fields.into_iter().chain(data["ca_chain"].as_array().into_iter().flatten());
        Self::parse(blocks.filter_map(Value::as_str).collect::<Vec<_>>().join("\n").as_bytes())
    }

    /// `None` unless the text has exactly one end-entity certificate and at most one key.
    fn parse(text: &[u8]) -> Option<Self> {
        let (mut bundle, mut seen) = (Self::default(), BTreeSet::new());
        for block in pem::parse_many(text).ok()? {
            let encoded =
                pem::encode_config(&block, EncodeConfig::new().set_line_ending(LineEnding::LF));
            if !seen.insert(encoded.clone()) {
                continue;
            }
            if block.tag().ends_with("PRIVATE KEY") && bundle.key.is_empty() {
                bundle.key = encoded;
                continue;
            }
            let (_, certificate) = parse_x509_certificate(block.contents()).ok()?;
            if certificate.is_ca() {
                bundle.chain.push(encoded);
            } else if bundle.certificate.is_empty() {
                let times = [certificate.validity().not_before, certificate.validity().not_after];
                let [start, end] = times.map(|time| time.timestamp().try_into().unwrap_or(0));
                let names = names(&certificate);
                bundle = Self { certificate: encoded, validity: start..end, names, ..bundle };
            } else {
                return None;
            }
        }
        (!bundle.certificate.is_empty()).then_some(bundle)
    }
}

fn names(certificate: &X509Certificate) -> BTreeSet<String> {
    let common = certificate.subject().iter_common_name().filter_map(|name| name.as_str().ok());
    let extension = certificate.subject_alternative_name().ok().flatten();
    let alternative = extension.iter().flat_map(|extension| &extension.value.general_names);
    let alternative = alternative.filter_map(|name| match *name {
        GeneralName::DNSName(name) | GeneralName::RFC822Name(name) | GeneralName::URI(name) => {
            Some(name.to_lowercase())
        }
        GeneralName::IPAddress(&[a, b, c, d]) => Some(IpAddr::from([a, b, c, d]).to_string()),
        GeneralName::IPAddress(v6) => {
            Some(IpAddr::from(<[u8; 16]>::try_from(v6).ok()?).to_string())
        }
        _ => None,
    });
    common.map(str::to_lowercase).chain(alternative).collect()
}
