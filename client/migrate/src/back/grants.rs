//! Repeats the revocations of tokens, secret IDs, leases and certificates.
//!
//! A credential of the baseline that Conclave no longer has was revoked, used up or has expired.

use conclave_inventory::Kind;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::comparison::{Object, conflict};
use super::inventory::Side;
use crate::fields::text;
use crate::pass::Outcome;
use crate::reader::Query;
use crate::{Error, Status};

pub(super) struct Grants<'a> {
    conclave: &'a Side<'a>,
    vault: &'a Side<'a>,
    imported: Option<Timestamp>,
    /// The accessor of the token that writes to Vault.
    own_accessor: Value,
}

impl<'a> Grants<'a> {
    pub(super) async fn new(conclave: &'a Side<'a>, vault: &'a Side<'a>) -> Result<Self, Error> {
        let origin = vault.pass.source.object("sys/import").await?.unwrap_or_default();
        let own = vault.pass.target.object("auth/token/lookup-self").await?.unwrap_or_default();
        let imported = text(&origin, "import_time").parse().ok();
        Ok(Self { conclave, vault, imported, own_accessor: own["accessor"].clone() })
    }

    pub(super) async fn copy(&self, object: Object<'_>) -> Result<Outcome, Error> {
        let exists = [object.base, object.now, object.vault].map(|side| side.is_some());
        Ok(match (object.kind, exists) {
            (Kind::Revocation, [false, true, false]) => self.revoke_certificate(object).await?,
            (Kind::Revocation, [false, true, true]) => Outcome::Equal,
            (Kind::Certificate, [false, true, false]) => {
                object.manual("it stays valid, but revoking it needs the certificate itself")
            }
            (Kind::Revocation | Kind::Certificate, _) => Outcome::Skipped,
            (Kind::Lease, [false, true, _]) => {
                object.manual("nothing will revoke this lease; revoke it before you stop Conclave")
            }
            (_, [false, true, _]) => object.manual("its client needs a new credential"),
            (_, [true, false, false]) => Outcome::Equal,
            (_, [true, true, false]) => Outcome::Noted(Status::Manual, ENDED.into()),
            (Kind::Lease, [true, _, true]) => self.copy_lease(object).await?,
            (Kind::Token, [true, true, true]) => self.note_orphan(object).await?,
            (Kind::Token, [true, false, true]) => self.revoke_token(object).await?,
            (Kind::SecretId, [true, false, true]) => {
                let (directory, accessor) = object.path.rsplit_once('/').unwrap_or_default();
                let route = format!("{directory}-accessor/destroy");
                self.revoke(&route, json!({"secret_id_accessor": accessor})).await?
            }
            _ => Outcome::Skipped,
        })
    }

    /// Names a token that has outlived its parent. Vault spares children only if it is given the
    /// parent token itself, and only the accessor is known.
    async fn note_orphan(&self, object: Object<'_>) -> Result<Outcome, Error> {
        let query = json!({"accessor": object.name()});
        for (side, is_orphan) in [(self.conclave, true), (self.vault, false)] {
            if side.look_up(Query::Token, &query).await?.is_none_or(|it| it["orphan"] != is_orphan)
            {
                return Ok(Outcome::Skipped);
            }
        }
        Ok(Outcome::Noted(Status::Manual, ORPHANED.into()))
    }

    async fn revoke_token(&self, object: Object<'_>) -> Result<Outcome, Error> {
        if self.own_accessor == object.name() {
            return Ok(object.manual("this command uses the token; revoke it afterwards"));
        }
        let query = json!({"accessor": object.name()});
        match self.vault.look_up(Query::Token, &query).await {
            Ok(Some(token)) if self.is_renewed(&token) => Ok(conflict("it was renewed")),
            // The lookup fails while its parent is being revoked.
            Err(error) if !self.vault.pass.writes() => Err(error),
            Ok(None) | Err(_) => Ok(Outcome::Equal),
            Ok(Some(_)) => self.revoke("auth/token/revoke-accessor", query).await,
        }
    }

    /// Conclave still lists a revoked lease while the revocation of its credential is pending.
    async fn copy_lease(&self, object: Object<'_>) -> Result<Outcome, Error> {
        let id = object.path.trim_start_matches("sys/leases/lookup/");
        let query = json!({"lease_id": id});
        if let Some(lease) = self.conclave.look_up(Query::Lease, &query).await? {
            return Ok(match self.is_renewed(&lease) {
                true => Outcome::Noted(Status::Manual, RENEWED.into()),
                false => Outcome::Skipped,
            });
        }
        match self.vault.look_up(Query::Lease, &query).await? {
            None => Ok(Outcome::Equal),
            Some(lease) if self.is_renewed(&lease) => Ok(conflict("it was renewed")),
            Some(_) => {
                self.revoke("sys/leases/revoke", json!({"lease_id": id, "sync": true})).await
            }
        }
    }

    /// Vault lacks the certificates that Conclave has issued, but accepts one that its CA has signed.
    async fn revoke_certificate(&self, object: Object<'_>) -> Result<Outcome, Error> {
        let (pass, mount, serial) = (self.vault.pass, object.mount, object.name());
        let path = self.vault.full(&format!("{mount}cert/{serial}"));
        let body = if pass.target.object(&path).await?.is_some() {
            json!({"serial_number": serial})
        } else {
            let stored = pass.source.object(&path).await?.unwrap_or_default();
            json!({"certificate": stored["certificate"]})
        };
        self.revoke(&format!("{mount}revoke"), body).await
    }

    async fn revoke(&self, route: &str, body: Value) -> Result<Outcome, Error> {
        self.vault.pass.write(&self.vault.full(route), &body).await?;
        Ok(Outcome::Changed("revoke".into()))
    }

    /// A credential that Vault has renewed may merely have expired in Conclave.
    fn is_renewed(&self, credential: &Value) -> bool {
        text(credential, "last_renewal").parse::<Timestamp>().ok() > self.imported
    }
}

const ENDED: &str = "this works in Conclave, but Vault has expired or revoked it; its client needs a \
    new credential";
const ORPHANED: &str = "this token outlived its parent in Conclave, but the copy revokes it in Vault \
    with that parent, and its descendants and leases too; to keep them, run `vault token revoke \
    -mode=orphan` on the parent before the copy";
const RENEWED: &str = "Vault has this lease's expiry from before the import; renew it there";
