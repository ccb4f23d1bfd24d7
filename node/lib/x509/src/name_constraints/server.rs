//! Name constraints as Go's TLS client applies them to a server's chain.
//!
//! Go knows only DNS names, email addresses, URIs and IP addresses, and only as alternative names. It
//! refuses a malformed constraint or name even if nothing of its form is compared with it.

use der::asn1::AnyRef;
use der::{Decode, Tagged};

use super::{Constraints, Form, GeneralName, Value, uri_host};

/// The name constraints of a CA in a TLS server's chain.
pub struct ServerConstraints<'a>(Constraints<'a>);

/// Why name constraints are unusable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConstraintFault {
    /// They are empty, or one is malformed and would exclude nothing.
    Malformed,
    /// They are critical, and one has another form.
    Unsupported,
}

impl<'a> ServerConstraints<'a> {
    /// Parses the extension's value.
    pub fn parse(der: &'a [u8], is_critical: bool) -> Result<Self, ConstraintFault> {
        let all = Constraints::parse(der).ok_or(ConstraintFault::Malformed)?;
        if all.permitted.is_empty() && all.excluded.is_empty() {
            return Err(ConstraintFault::Malformed);
        }
        let known = |bases: Vec<GeneralName<'a>>| {
            let usable = bases.iter().filter_map(|base| match is_subtree(base) {
                Some(true) => Some(Ok(ignoring_case(base))),
                Some(false) => Some(Err(ConstraintFault::Malformed)),
                None => is_critical.then_some(Err(ConstraintFault::Unsupported)),
            });
            usable.collect::<Result<Vec<_>, _>>()
        };
        Ok(Self(Constraints { permitted: known(all.permitted)?, excluded: known(all.excluded)? }))
    }

    /// The number of subtrees.
    pub fn count(&self) -> usize {
        self.0.permitted.len() + self.0.excluded.len()
    }

    /// Whether they permit every name in the value of a subject alternative name extension.
    pub fn permit(&self, alt_names: &[u8]) -> bool {
        let Ok(entries) = Vec::<AnyRef<'_>>::from_der(alt_names) else { return false };
        // The tags of the four forms.
        let is_known = |entry: &AnyRef<'_>| matches!(entry.tag().number().0, 1 | 2 | 6 | 7);
        entries.into_iter().filter(is_known).all(|entry| {
            let name = GeneralName::parse(entry).and_then(|name| comparable(&name));
            name.is_some_and(|name| self.0.check(&name, true).is_ok())
        })
    }
}

/// Whether `base` is well formed. `None` if it has another form.
fn is_subtree(base: &GeneralName<'_>) -> Option<bool> {
    let text = String::from_utf8_lossy(base.bytes);
    Some(match base.form {
        Form::Email if text.contains('@') => has_mail_domain(&text),
        Form::Uri if text.parse::<std::net::IpAddr>().is_ok() => false,
        Form::Dns | Form::Email | Form::Uri => {
            text.is_empty() || is_domain(text.strip_prefix('.').unwrap_or(&text))
        }
        Form::Ip => {
            let mut mask = base.bytes[base.bytes.len() / 2..].iter().skip_while(|b| **b == 0xff);
            matches!(base.bytes.len(), 8 | 32)
                && mask.next().is_none_or(|byte| byte.leading_ones() == byte.count_ones())
                && mask.all(|byte| *byte == 0)
        }
        _ => return None,
    })
}

/// `None` for a name without a well-formed domain, which would escape every exclusion.
fn comparable<'a>(name: &GeneralName<'a>) -> Option<GeneralName<'a>> {
    let (text, mut name) = (String::from_utf8_lossy(name.bytes), ignoring_case(name));
    let is_valid = match name.form {
        Form::Dns => text.is_empty() || is_domain(&text),
        Form::Email => has_mail_domain(&text),
        Form::Uri => {
            name.require_host();
            uri_host(&text).is_some_and(is_domain) && !matches!(name.value, Value::Unusable)
        }
        _ => true,
    };
    is_valid.then_some(name)
}

/// The name without a subtree's distances, and with a mailbox's local part in lower case.
fn ignoring_case<'a>(name: &GeneralName<'a>) -> GeneralName<'a> {
    let mut name = GeneralName::new(name.form, name.bytes);
    if let Value::Host(Some(local), _) = &mut name.value {
        local.make_ascii_lowercase();
    }
    name
}

fn has_mail_domain(address: &str) -> bool {
    address.rsplit_once('@').is_some_and(|(local, domain)| !local.is_empty() && is_domain(domain))
}

fn is_domain(name: &str) -> bool {
    name.split('.').all(|label| !label.is_empty() && label.bytes().all(|b| b.is_ascii_graphic()))
}
