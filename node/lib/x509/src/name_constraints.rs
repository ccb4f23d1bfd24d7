//! Checks a certificate's names against a CA's name constraints (RFC 5280, section 4.2.1.10).
//!
//! A constraint applies only to names of its own form. A name that is malformed, or of a form without
//! matching rules, violates every constraint on that form.

mod server;

use der::asn1::AnyRef;
use der::{Any, Decode, Tag, Tagged};

use crate::alt_names::ip_address;
use crate::canonical_name::elements;
use crate::policies::Extensions;
use crate::{CanonicalName, Certificate, Error, Name, Oid, Result, name, oid};

pub use server::{ConstraintFault, ServerConstraints};

impl Certificate {
    /// Checks the subject and alternative names of `subordinate` against this CA's constraints.
    ///
    /// # Errors
    /// A name is excluded or not permitted, or an extension is malformed. The message has the name.
    pub fn check_name_constraints(&self, subordinate: &Self) -> Result<()> {
        self.check_names_of(subordinate, false)
    }

    /// Like [`check_name_constraints`](Self::check_name_constraints), but with Go's reading of email
    /// and URI constraints: `example.com` also covers its subdomains.
    pub fn check_name_constraints_as_go(&self, subordinate: &Self) -> Result<()> {
        self.check_names_of(subordinate, true)
    }

    fn check_names_of(&self, subordinate: &Self, covers_subdomains: bool) -> Result<()> {
        let Some(constraints) = self.value(oid::NAME_CONSTRAINTS) else { return Ok(()) };
        let alt_names = subordinate.value(oid::SUBJECT_ALT_NAME);
        check(&self.subject, constraints, &subordinate.subject, alt_names, covers_subdomains)
    }
}

/// Checks a subject and its encoded alternative names against the encoded constraints of `ca`.
pub(crate) fn check(
    ca: &Name,
    constraints: &[u8],
    subject: &Name,
    alt_names: Option<&[u8]>,
    covers_subdomains: bool,
) -> Result<()> {
    let malformed = |what| Error::new(format!("{what} are malformed"));
    let constraints =
        Constraints::parse(constraints).ok_or_else(|| malformed("the name constraints"))?;
    let emails = subject.values(oid::EMAIL_ADDRESS);
    let names =
        names(subject, alt_names, &emails).ok_or_else(|| malformed("the alternative names"))?;
    let subtrees = constraints.permitted.len() + constraints.excluded.len();
    if names.len().saturating_mul(subtrees) > COMPARISONS_MAX {
        return Err(Error::new("there are too many names and name constraints to compare"));
    }
    names.iter().try_for_each(|name| {
        constraints.check(name, covers_subdomains).map_err(|problem| {
            let ca = ca.to_string();
            Error::new(format!("{} {problem} the name constraints of {ca:?}", name.describe()))
        })
    })
}

#[derive(Default)]
struct Constraints<'a> {
    permitted: Vec<GeneralName<'a>>,
    excluded: Vec<GeneralName<'a>>,
}

/// A name, or the base of a subtree.
struct GeneralName<'a> {
    form: Form<'a>,
    /// The encoded name, for error messages.
    bytes: &'a [u8],
    value: Value,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form<'a> {
    Dns,
    Email,
    Uri,
    Ip,
    Directory,
    /// Microsoft's user principal name.
    Principal,
    RegisteredId,
    /// Any other `otherName`, by its type.
    Other(&'a [u8]),
    /// An X.400 address or EDI party name, by its tag.
    Legacy(Tag),
}

enum Value {
    /// A host in lower case, with the local part if the name is a mailbox.
    Host(Option<String>, String),
    Directory(CanonicalName),
    /// Only [`GeneralName::bytes`] is compared.
    Bytes,
    Unusable,
}

impl<'a> Constraints<'a> {
    fn parse(der: &'a [u8]) -> Option<Self> {
        let mut constraints = Self::default();
        for half in Vec::<AnyRef<'_>>::from_der(der).ok()? {
            let bases = match half.tag().number().0 {
                0 => &mut constraints.permitted,
                1 => &mut constraints.excluded,
                _ => return None,
            };
            for subtree in elements(half.value())? {
                let fields = elements(subtree.value())?;
                let (base, distances) = fields.split_first()?;
                let mut base = GeneralName::parse(*base)?;
                // The profile forbids a maximum, and any minimum but 0.
                if distances.iter().any(|one| one.tag().number().0 != 0 || one.value() != [0]) {
                    base.value = Value::Unusable;
                }
                bases.push(base);
            }
        }
        Some(constraints)
    }

    fn check(
        &self,
        name: &GeneralName<'_>,
        covers_subdomains: bool,
    ) -> std::result::Result<(), &'static str> {
        const UNUSABLE: &str = "cannot be checked against";
        for base in self.excluded.iter().filter(|base| base.form == name.form) {
            if name.is_within(base, covers_subdomains).ok_or(UNUSABLE)?
                || name.is_wildcard_for(base)
            {
                return Err("is excluded by");
            }
        }
        let mut problem = None;
        for base in self.permitted.iter().filter(|base| base.form == name.form) {
            problem = match name.is_within(base, covers_subdomains) {
                Some(true) => return Ok(()),
                Some(false) => Some("is not permitted by"),
                None => Some(UNUSABLE),
            };
        }
        problem.map_or(Ok(()), Err)
    }
}

/// The subject and the alternative names. `emails`, from the subject, count only without the latter.
fn names<'a>(
    subject: &'a Name,
    alt_names: Option<&'a [u8]>,
    emails: &'a [String],
) -> Option<Vec<GeneralName<'a>>> {
    let mut names = match alt_names {
        Some(encoded) => {
            let entries = Vec::<AnyRef<'_>>::from_der(encoded).ok()?;
            entries.into_iter().map(GeneralName::parse).collect::<Option<Vec<_>>>()?
        }
        None => emails.iter().map(|text| GeneralName::new(Form::Email, text.as_bytes())).collect(),
    };
    if !subject.as_bytes().is_empty() {
        names.push(GeneralName::new(Form::Directory, subject.as_bytes()));
    }
    for name in &mut names {
        name.require_host();
    }
    Some(names)
}

impl<'a> GeneralName<'a> {
    fn parse(entry: AnyRef<'a>) -> Option<Self> {
        let Tag::ContextSpecific { number, .. } = entry.tag() else { return None };
        let bytes = entry.value();
        Some(match number.0 {
            0 => Self::parse_other(bytes)?,
            1 => Self::new(Form::Email, bytes),
            2 => Self::new(Form::Dns, bytes),
            4 => Self::new(Form::Directory, AnyRef::from_der(bytes).ok()?.value()),
            6 => Self::new(Form::Uri, bytes),
            7 => Self::new(Form::Ip, bytes),
            8 => Self::new(Form::RegisteredId, bytes),
            _ => Self::new(Form::Legacy(entry.tag()), bytes),
        })
    }

    fn parse_other(content: &'a [u8]) -> Option<Self> {
        let [id, wrapped] = elements(content)?[..] else { return None };
        let value = AnyRef::from_der(wrapped.value()).ok()?;
        let form = match id.value() {
            id if id == USER_PRINCIPAL_NAME.as_bytes() => Form::Principal,
            // RFC 9598, section 6.
            id if id == UTF8_MAILBOX.as_bytes() => Form::Email,
            id => return Some(Self::new(Form::Other(id), value.value())),
        };
        let host = name::text(&Any::from(value)).map_or(Value::Unusable, |text| mailbox(&text));
        Some(Self { form, bytes: value.value(), value: host })
    }

    fn new(form: Form<'a>, bytes: &'a [u8]) -> Self {
        let value = match (form, std::str::from_utf8(bytes)) {
            (Form::Dns | Form::Uri, Ok(text)) => Value::Host(None, normalize(text)),
            (Form::Email, Ok(text)) => mailbox(text),
            (Form::Directory, _) => {
                CanonicalName::parse(bytes).map_or(Value::Unusable, Value::Directory)
            }
            (Form::Ip | Form::RegisteredId, _) => Value::Bytes,
            _ => Value::Unusable,
        };
        Self { form, bytes, value }
    }

    /// A name, unlike a base, needs a well-formed host, and a mailbox needs its local part.
    fn require_host(&mut self) {
        let Value::Host(local, host) = &mut self.value else { return };
        if self.form == Form::Uri {
            *host = normalize(uri_host(host).unwrap_or_default());
        }
        let is_label = |label: &str| {
            !label.is_empty()
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_*".contains(&byte))
        };
        let needs_local = matches!(self.form, Form::Email | Form::Principal);
        if !host.split('.').all(is_label) || (needs_local && local.is_none()) {
            self.value = Value::Unusable;
        }
    }

    /// Returns `None` if either side is unusable.
    fn is_within(&self, base: &Self, covers_subdomains: bool) -> Option<bool> {
        // Active Directory writes an empty base for each form that it leaves unconstrained.
        if base.bytes.is_empty() {
            return Some(true);
        }
        Some(match (&self.value, &base.value) {
            (Value::Host(local, host), Value::Host(base_local @ Some(_), domain)) => {
                let is_same = |(a, b): (&String, &String)| a.eq_ignore_ascii_case(b);
                host == domain
                    && match self.form {
                        Form::Principal => {
                            local.as_ref().zip(base_local.as_ref()).is_some_and(is_same)
                        }
                        _ => local == base_local,
                    }
            }
            (Value::Host(_, host), Value::Host(None, domain)) => {
                host.strip_suffix(domain.as_str()).is_some_and(|start| {
                    let is_below = domain.is_empty() || start.ends_with('.');
                    start.is_empty()
                        || domain.starts_with('.')
                        || ((self.form == Form::Dns || covers_subdomains) && is_below)
                })
            }
            (Value::Directory(name), Value::Directory(base)) => name.is_within(base),
            (Value::Bytes, Value::Bytes) if self.form == Form::Ip => {
                is_in_network(self.bytes, base.bytes)?
            }
            (Value::Bytes, Value::Bytes) => self.bytes == base.bytes,
            _ => return None,
        })
    }

    /// Whether this is `*.example.com` and `base` is a host such as `a.example.com`.
    fn is_wildcard_for(&self, base: &Self) -> bool {
        let (Value::Host(_, host), Value::Host(_, domain)) = (&self.value, &base.value) else {
            return false;
        };
        let (name, base) = (host.split_once('.'), domain.split_once('.'));
        name.zip(base).is_some_and(|((first, parent), (_, base_parent))| {
            self.form == Form::Dns && first.contains('*') && parent == base_parent
        })
    }

    fn describe(&self) -> String {
        let text = || String::from_utf8_lossy(self.bytes).into_owned();
        let (form, text) = match self.form {
            Form::Dns => ("DNS name", text()),
            Form::Email => ("email address", text()),
            Form::Uri => ("URI", text()),
            Form::Principal => ("user principal name", text()),
            Form::Ip => {
                let address = ip_address(self.bytes).map(|address| address.to_string());
                ("IP address", address.unwrap_or_else(|_| hex::encode(self.bytes)))
            }
            Form::Directory => {
                let name = Any::new(Tag::Sequence, self.bytes).map(|any| Name(any).to_string());
                ("directory name", name.unwrap_or_default())
            }
            Form::RegisteredId | Form::Other(_) | Form::Legacy(_) => {
                ("alternative name", hex::encode(self.bytes))
            }
        };
        format!("the {form} {:?}", String::from_iter(text.chars().take(NAME_CHARACTERS_MAX)))
    }
}

/// Parses `local@host`, `@host` or `host`.
fn mailbox(text: &str) -> Value {
    let (local, host) = text.rsplit_once('@').unwrap_or(("", text));
    Value::Host((!local.is_empty()).then(|| local.trim_matches('"').to_owned()), normalize(host))
}

fn normalize(host: &str) -> String {
    host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase()
}

/// Returns `None` if the URI has no authority, or names its host by address.
fn uri_host(uri: &str) -> Option<&str> {
    let authority = uri.split_once(':')?.1.strip_prefix("//")?.split(['/', '?', '#']).next()?;
    let host = authority.rsplit('@').next()?.split(':').next()?;
    let is_address = host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    (!is_address && !authority.contains('\\')).then_some(host)
}

/// `network` is an address followed by its mask.
fn is_in_network(address: &[u8], network: &[u8]) -> Option<bool> {
    if !matches!((address.len(), network.len()), (4 | 16, 8 | 32)) {
        return None;
    }
    let (base, mask) = network.split_at(network.len() / 2);
    let mut bytes = address.iter().zip(base).zip(mask);
    Some(address.len() == base.len() && bytes.all(|((a, b), mask)| (a ^ b) & mask == 0))
}

const USER_PRINCIPAL_NAME: Oid = Oid::new_unwrap("1.3.6.1.4.1.311.20.2.3");
const UTF8_MAILBOX: Oid = Oid::new_unwrap("1.3.6.1.5.5.7.8.9");
pub(crate) const COMPARISONS_MAX: usize = 250_000;
/// Of a name in an error message.
const NAME_CHARACTERS_MAX: usize = 256;
