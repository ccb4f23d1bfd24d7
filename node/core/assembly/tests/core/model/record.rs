//! The model: which credential obtained which credentials and passwords.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::cluster::text;
use super::dice::Dice;
use super::setup::Namespace;
use super::timeline::Acknowledged;

/// Identifies a credential. It comes from the seed of its step, so shrinking does not change it.
pub(super) type Id = u64;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Kind {
    Token,
    BatchToken,
    WrappingToken,
    SecretId,
    Certificate,
    Lease,
    /// A login that waits for its MFA code.
    MfaRequest,
    /// A password or role ID. Its owner uses it too, so its logins are reported but not revoked.
    SharedLogin,
}

impl Kind {
    /// Finds the credential in a response, and returns its secret.
    pub(super) fn find(response: &Value) -> Option<(Self, &str)> {
        let is_batch = response["auth"]["token_type"] == "batch";
        let fields = [
            (Self::WrappingToken, "/wrap_info/token"),
            (Self::MfaRequest, "/auth/mfa_requirement/mfa_request_id"),
            (if is_batch { Self::BatchToken } else { Self::Token }, "/auth/client_token"),
            (Self::SecretId, "/data/secret_id"),
            (Self::SharedLogin, "/data/role_id"),
            (Self::Certificate, "/data/certificate"),
            (Self::Lease, "/data/key"),
        ];
        fields.into_iter().find_map(|(kind, at)| Some((kind, response.pointer(at)?.as_str()?)))
    }

    pub(super) fn is_token(self) -> bool {
        matches!(self, Self::Token | Self::BatchToken)
    }
}

/// Where a credential comes from.
#[derive(Clone, Default)]
pub(super) struct Origin {
    pub(super) namespace: Namespace,
    /// The role or user that it belongs to, if any.
    pub(super) role: &'static str,
    /// The credentials that were presented to obtain it.
    pub(super) sources: Vec<Id>,
}

impl Origin {
    pub(super) fn new(namespace: Namespace, role: &'static str) -> Self {
        Self { namespace, role, sources: Vec::new() }
    }
}

#[derive(Clone)]
pub(super) struct Credential {
    pub(super) id: Id,
    /// Its name in the transcript.
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) secret: String,
    pub(super) origin: Origin,
    /// The response that delivered it.
    pub(super) response: Value,
}

impl Credential {
    /// The origin of what is obtained in exchange for this credential.
    pub(super) fn exchanged(&self) -> Origin {
        Origin { sources: vec![self.id], ..self.origin.clone() }
    }

    pub(super) fn auth(&self, field: &str) -> &str {
        text(&self.response["auth"][field])
    }

    /// Whether a text has its accessor, serial number or lease ID.
    pub(super) fn is_named_in(&self, text: &str) -> bool {
        let fields = [
            "/auth/accessor",
            "/wrap_info/accessor",
            "/data/secret_id_accessor",
            "/data/serial_number",
            "/lease_id",
        ];
        let mut names = fields.into_iter().filter_map(|at| self.response.pointer(at)?.as_str());
        // A serial number has colons, or dashes in a path.
        let text = text.replace(':', "-");
        names.any(|name| !name.is_empty() && text.contains(&name.replace(':', "-")))
    }

    /// Whether the cluster stores it, and therefore its origin.
    pub(super) fn is_stored(&self) -> bool {
        match self.kind {
            Kind::Token | Kind::WrappingToken | Kind::SecretId | Kind::Lease => true,
            Kind::Certificate => self.origin.role == "stored",
            Kind::BatchToken | Kind::MfaRequest | Kind::SharedLogin => false,
        }
    }
}

#[derive(Default)]
pub(super) struct Record {
    /// All credentials, oldest first.
    pub(super) credentials: Vec<Credential>,
    /// The passwords that each credential has read.
    pub(super) seen: Vec<(Id, Password)>,
    /// The credentials that must never work again, each with the property that requires it.
    pub(super) revoked: BTreeMap<Id, &'static str>,
    /// The credentials that are used up or revoked, so that steps need not be wasted on them.
    pub(super) spent: BTreeSet<Id>,
    /// The credentials whose creation or unwrapping a restore or promotion has discarded.
    pub(super) discarded: BTreeSet<Id>,
    pub(super) acknowledged: Acknowledged,
    /// The passwords of the synced copies whose sources a restore or promotion has moved back.
    pub(super) newer_copies: BTreeMap<(Namespace, String), Vec<Password>>,
}

impl Record {
    pub(super) fn credential(&self, id: Id) -> &Credential {
        self.credentials.iter().find(|it| it.id == id).unwrap()
    }

    /// The passwords that any of these credentials has read.
    pub(super) fn seen_by(&self, readers: &[Credential]) -> Vec<Password> {
        let seen = self.seen.iter().filter(|(id, _)| readers.iter().any(|it| it.id == *id));
        seen.map(|(_, password)| password.clone()).collect()
    }

    /// The leaked credentials and their descendants, as far as each link satisfies `follows`.
    pub(super) fn descendants(
        &self,
        leaked: &[Id],
        follows: impl Fn(&Credential) -> bool,
    ) -> Vec<Credential> {
        let mut found = Vec::<Credential>::new();
        for credential in self.credentials.iter().filter(|it| follows(it)) {
            let is_source = |it: &Credential| {
                it.kind != Kind::SharedLogin && credential.origin.sources.contains(&it.id)
            };
            if leaked.contains(&credential.id) || found.iter().any(is_source) {
                found.push(credential.clone());
            }
        }
        found
    }
}

/// A password in a secret: a number of twelve digits, which can be found in any encoding.
#[derive(Clone, PartialEq)]
pub(super) struct Password {
    pub(super) number: u64,
    /// The JSON string or number that contains it.
    pub(super) leaf: Value,
}

impl Password {
    const MIN: u64 = 100_000_000_000;

    pub(super) fn generate(dice: &Dice) -> u64 {
        Self::MIN + dice.roll() % Self::MIN
    }

    pub(super) fn all_in(value: &Value) -> Vec<Self> {
        match value {
            Value::Object(fields) => fields.values().flat_map(Self::all_in).collect(),
            Value::Array(items) => items.iter().flat_map(Self::all_in).collect(),
            leaf => (leaf.to_string().split(|it: char| !it.is_ascii_digit()))
                .filter_map(|digits| digits.parse().ok().filter(|number| *number >= Self::MIN))
                .map(|number| Self { number, leaf: leaf.clone() })
                .collect(),
        }
    }
}
