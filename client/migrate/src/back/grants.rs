//! Repeats the revocations of tokens, secret IDs, leases and certificates.
//!
//! A credential of the baseline that Conclave no longer has was revoked, used up or has expired.

use conclave_inventory::Kind;
use conclave_x509::Certificate;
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
            (Kind::Certificate, [false, true, false]) => object.manual(NEW_CERTIFICATE),
            (Kind::Revocation | Kind::Certificate, _) => Outcome::Skipped,
            (Kind::Lease, [false, true, _]) => object.manual(NEW_LEASE),
            (_, [false, true, _]) => object.manual("its client needs a new credential"),
            (_, [true, false, false]) => Outcome::Equal,
            (Kind::Lease, [true, ..]) => self.copy_lease(object).await?,
            (_, [true, true, false]) => Outcome::Noted(Status::Manual, ENDED.into()),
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

    /// Removes a lease that has ended in Conclave. Conclave lists it until its credential is gone,
    /// so only for a listed one does a failure in Vault mean that the credential still works.
    async fn copy_lease(&self, object: Object<'_>) -> Result<Outcome, Error> {
        let id = object.path.trim_start_matches("sys/leases/lookup/");
        let query = json!({"lease_id": id});
        if let Some(lease) = self.conclave.look_up(Query::Lease, &query).await? {
            return Ok(match object.vault {
                None => Outcome::Noted(Status::Manual, ENDED.into()),
                Some(_) if self.is_renewed(&lease) => {
                    Outcome::Noted(Status::Manual, RENEWED.into())
                }
                Some(_) => Outcome::Skipped,
            });
        }
        match self.vault.look_up(Query::Lease, &query).await? {
            None => Ok(Outcome::Equal),
            Some(lease) if self.is_renewed(&lease) => Ok(conflict("it was renewed")),
            Some(_) if object.now.is_some() => {
                self.revoke("sys/leases/revoke", json!({"lease_id": id, "sync": true})).await
            }
            // Vault always calls the engine, whose statements may fail without the credential.
            Some(_) => self.revoke(&format!("sys/leases/revoke-force/{id}"), json!({})).await,
        }
    }

    /// Vault lacks the certificates that Conclave has issued, but accepts one that its CA has signed.
    async fn revoke_certificate(&self, object: Object<'_>) -> Result<Outcome, Error> {
        let (pass, mount, serial) = (self.vault.pass, object.mount, object.name());
        let path = self.vault.full(&format!("{mount}cert/{serial}"));
        let stored = pass.source.object(&path).await?.unwrap_or_default();
        let certificate = certificate_in(&stored);
        let body = if pass.target.object(&path).await?.is_some() {
            json!({"serial_number": serial})
        } else if let Some(certificate) = &certificate
            && !self.has_issuer(mount, certificate).await?
        {
            return Ok(object.manual(NO_ISSUER));
        } else {
            json!({"certificate": stored["certificate"]})
        };
        let revoked = self.revoke(&format!("{mount}revoke"), body).await?;
        // Vault ignores an expired certificate. It is sent anyway, in case this clock is wrong.
        let now = Timestamp::now().as_second().unsigned_abs();
        let is_expired = certificate.is_some_and(|it| it.not_after < now + EXPIRY_MARGIN_S);
        Ok(if is_expired { Outcome::Skipped } else { revoked })
    }

    /// Whether one of the issuers of Vault's mount has signed the certificate.
    async fn has_issuer(&self, mount: &str, certificate: &Certificate) -> Result<bool, Error> {
        let (vault, mount) = (&self.vault.pass.target, self.vault.full(mount));
        for id in vault.list(&format!("{mount}issuers/")).await? {
            let issuer = vault.object(&format!("{mount}issuer/{id}")).await?.unwrap_or_default();
            if certificate_in(&issuer).is_some_and(|it| certificate.is_signed_by(&it)) {
                return Ok(true);
            }
        }
        Ok(false)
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

fn certificate_in(response: &Value) -> Option<Certificate> {
    Certificate::from_pem(text(response, "certificate")).ok()
}

/// Vault also ignores a certificate in its last seconds.
const EXPIRY_MARGIN_S: u64 = 5;

const NEW_LEASE: &str = "nothing will revoke this lease; run `conclave lease revoke -sync ID` before \
    you stop Conclave, and see `conclave lease failing` if it stays";
const NEW_CERTIFICATE: &str = "it stays valid; to revoke it later, read MOUNT/cert/SERIAL in \
    Conclave, and run `vault write MOUNT/revoke certificate=@FILE`";
const NO_ISSUER: &str = "Vault lacks the CA that signed this certificate, so only Conclave's CRL \
    lists it; import that CA there and run again, or have verifiers stop trusting it";
const ENDED: &str = "this works in Conclave, but Vault has expired or revoked it; its client needs a \
    new credential";
const ORPHANED: &str = "this token outlived its parent in Conclave, but the copy revokes it in Vault \
    with that parent, and its descendants and leases too; to keep them, run `vault token revoke \
    -mode=orphan` on the parent before the copy";
const RENEWED: &str = "Vault has this lease's expiry from before the import; renew it there";
