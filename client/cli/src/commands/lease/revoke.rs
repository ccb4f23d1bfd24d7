//! `conclave lease revoke`.

use clap::Args;
use serde_json::{Value, json};

use super::id::clean_id;
use crate::{Context, Failure, Output, path};

#[derive(Debug, Args)]
pub(crate) struct Revoke {
    /// Remove the leases even if their credentials cannot be revoked; requires -prefix
    #[arg(short, long)]
    force: bool,
    /// Revoke every lease whose ID starts with this prefix
    #[arg(long)]
    prefix: bool,
    /// Wait for the revocation and report a failure
    #[arg(long)]
    sync: bool,
    /// Lease ID or prefix
    #[arg(value_name = "ID")]
    id: String,
}

impl Revoke {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.message_format()?;
        let request = self.request()?;
        let api = context.api().await?;
        api.write(&request.action, &request.path, &request.body).await?;
        let done = Output::message(format, &request.done);
        Ok(if self.force { done.with_notes(FORCED) } else { done })
    }

    /// The messages match Vault's CLI, because scripts search for them.
    fn request(&self) -> Result<Request, Failure> {
        let id = clean_id(&self.id)?;
        let below =
            |verb: &str| Ok::<_, Failure>(format!("sys/leases/{verb}/{}", path::clean(id)?));
        let (path, mut body, action, done) = match (self.prefix, self.force) {
            (false, true) => {
                return Err(Failure::local(
                    "Specifying -force requires also specifying -prefix".into(),
                ));
            }
            (true, true) => (
                below("revoke-force")?,
                json!({}),
                format!("force revoking leases with prefix {id}"),
                format!("Success! Force revoked any leases with prefix: {id}"),
            ),
            (true, false) => (
                below("revoke-prefix")?,
                json!({}),
                format!("revoking leases with prefix {id}"),
                format!("Success! Revoked any leases with prefix: {id}"),
            ),
            (false, false) => (
                "sys/leases/revoke".to_owned(),
                json!({ "lease_id": id }),
                format!("revoking lease {id}"),
                format!("Success! Revoked lease: {id}"),
            ),
        };
        if self.force {
            return Ok(Request { path, body, action, done });
        }
        body["sync"] = self.sync.into();
        let done = if self.sync { done } else { QUEUED.to_owned() };
        Ok(Request { path, body, action, done })
    }
}

/// A revocation request, with its descriptions for failure and success.
#[derive(Debug, PartialEq)]
struct Request {
    path: String,
    body: Value,
    action: String,
    done: String,
}

const QUEUED: &str = "All revocation operations queued successfully!";
const FORCED: &str =
    "WARNING! The credentials may still exist; check the system that holds them.\n";

#[cfg(test)]
mod tests {
    use super::*;

    fn request(line: &str) -> Option<(String, Value, String)> {
        let request = crate::testing::parse::<Revoke>(line).ok()?.request().ok()?;
        Some((request.path, request.body, request.done))
    }

    #[test]
    fn each_revocation_mode_has_its_path_and_message() {
        let expected =
            |path: &str, body, done: &str| Some((path.to_owned(), body, done.to_owned()));
        let one = |sync: bool| json!({"lease_id": "db/creds/a/1", "sync": sync});
        assert_eq!(
            request("revoke db/creds/a/1"),
            expected(
                "sys/leases/revoke",
                one(false),
                "All revocation operations queued successfully!"
            )
        );
        assert_eq!(
            request("revoke -sync db/creds/a/1"),
            expected("sys/leases/revoke", one(true), "Success! Revoked lease: db/creds/a/1")
        );
        assert_eq!(
            request("revoke -sync -prefix db/creds/"),
            expected(
                "sys/leases/revoke-prefix/db/creds",
                json!({"sync": true}),
                "Success! Revoked any leases with prefix: db/creds/"
            )
        );
        assert_eq!(
            request("revoke -force -prefix db"),
            expected(
                "sys/leases/revoke-force/db",
                json!({}),
                "Success! Force revoked any leases with prefix: db"
            )
        );
        for mistake in ["revoke", "revoke -force db", "revoke a b"] {
            assert_eq!(request(mistake), None, "{mistake}");
        }
    }
}
