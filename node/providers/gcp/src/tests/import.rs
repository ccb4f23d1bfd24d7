//! Accounts, keys and logins of another server.

use std::collections::BTreeMap;
use std::time::Duration;

use conclave_fakes::Google;
use conclave_mount::{Context, EngineError, Operation, Router, post};
use conclave_provider::testing::{import_with, log_in};
use serde_json::{Value, json};

use super::start;
use crate::import::{self, Resources};

/// Imports the account in the body if it has a `file`, and otherwise abandons it.
fn importer() -> Router {
    fn import(mut cx: Context<'_>) -> Result<(), EngineError> {
        let body: Value = cx.request.parse()?;
        let text = |name: &str| body[name].as_str().unwrap_or_default().to_owned();
        let resources = Resources {
            project: "app".into(),
            email: text("email"),
            owns_account: true,
            bindings: [("projects/app".into(), vec!["roles/editor".into()])].into(),
            key_name: key_name(&text("email"), &text("key")),
        };
        match body["file"].as_str() {
            Some(file) => import::account(&mut cx, &resources, file).map(drop),
            None => import::remove_abandoned(&mut cx, &resources),
        }
    }
    Router::secrets("import").serving([post("*path", "Import.", import)])
}

fn key_name(email: &str, id: &str) -> String {
    format!("projects/app/serviceAccounts/{email}/keys/{id}")
}

#[tokio::test]
async fn an_imported_roleset_keeps_only_what_it_uses() {
    let (google, mut mount) = start(crate::engine()).await;
    let [current, old] = ["current", "old"].map(|id| format!("{id}@app.iam.gserviceaccount.com"));
    let file = {
        let google = &mut *google.state();
        for email in [&current, &old] {
            let account = json!({"email": email, "uniqueId": "9", "projectId": "app"});
            google.accounts.insert(email.clone(), account);
        }
        for id in ["used", "unused", "leased"] {
            google.keys.insert(id.into(), (current.clone(), json!(""), google.root.public_key()));
        }
        json!({"client_email": current, "private_key": google.root.private_pem()}).to_string()
    };
    let roleset = json!({"secret_type": "access_token", "token_scopes": "read", "email": current,
        "key": "used", "file": file});
    import_with(&mut mount, importer(), "roleset/app", &roleset).await;
    for (email, key) in [(&current, "used"), (&current, "unused"), (&old, "gone")] {
        import_with(&mut mount, importer(), "roleset/app", &json!({"email": email, "key": key}))
            .await;
    }
    assert!(mount.advance(Duration::ZERO).await.is_empty());
    let private = import::key_lease(&key_name(&current, "leased")).unwrap();
    let lease = mount.lease("", private.into(), Duration::ZERO);
    mount.revoke(&lease).await.unwrap();
    assert!(google.state().keys.keys().eq(["first", "used"]));
    assert!(google.state().accounts.keys().eq([current.as_str(), Google::ROOT]));
    assert_eq!(mount.read("token/app").await.unwrap()["token"], format!("{current} read"));
    mount.call(Operation::Delete, "roleset/app", &Value::Null).await.unwrap();
    assert!(google.state().accounts.keys().eq([Google::ROOT]));
}

#[tokio::test]
async fn a_token_is_renewed_from_its_metadata() {
    let (google, mut mount) = start(crate::auth()).await;
    mount.write("role/web", &json!({"type": "gce", "bound_labels": "env:prod"})).await.unwrap();
    let jwt = google.state().signer.sign(&Google::claims("vault/web"));
    let login = log_in(&mut mount, &json!({"role": "web", "jwt": jwt})).await.unwrap();
    mount.login.private = import::login(&login.metadata).unwrap().into();
    mount.renew_login(&login).await.unwrap();
    google.state().instance["labels"] = json!({});
    assert!(mount.renew_login(&login).await.is_err() && import::login(&BTreeMap::new()).is_err());
}
