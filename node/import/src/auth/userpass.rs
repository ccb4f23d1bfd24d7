//! The `userpass` auth method.

use conclave_auth::import;
use serde_json::json;

use super::token_fields::{repeat_legacy_names, role_body};
use crate::{Kind, Mount, Result};

pub(super) const KIND: Kind = Kind::new(import);

fn import(mount: &Mount) -> Result {
    let source = &mount.source;
    source.each("user/", |name, user| {
        let path = format!("users/{name}");
        source.report_as(&path);
        let mut body = role_body(user, &[])?;
        repeat_legacy_names(user, &mut body);
        let (hash, password) = (user.bytes("PasswordHash")?, user.text("Password")?);
        // Before version 0.2, Vault stored the password itself.
        if hash.is_empty() {
            body["password"] = json!(password);
            return mount.write(&path, &body);
        }
        let hash = String::from_utf8(hash).map_err(|_| user.malformed("PasswordHash"))?;
        let name = name.to_owned();
        if let Some(warning) =
            mount.store_object(&path, &body, move |cx| import::user(cx, &name, &hash))?
        {
            source.note(&warning);
        }
        Ok(())
    })
}
