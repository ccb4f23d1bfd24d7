//! Objects that another server created.

use std::time::Duration;

use conclave_fakes::{Azure, Fake};
use conclave_mount::{Context, EngineError, Json, Operation, Router, post};
use conclave_provider::testing::import_with;
use serde_json::{Value, json};

use super::start;
use crate::import::{self, Application};

/// Adds the application of [`application`] to the tenant.
fn create(azure: &Fake<Azure>) {
    let objects = &mut azure.state().objects;
    let application = json!({"id": "7", "appId": "7", "displayName": "vault-app",
        "passwordCredentials": []});
    objects.insert("v1.0/applications/7".into(), application);
    objects.insert("v1.0/servicePrincipals/8".into(), json!({"id": "8", "appId": "7"}));
    objects.insert(ASSIGNMENT[1..].into(), json!({}));
}

fn application() -> Application {
    Application {
        object_id: "7".into(),
        principal_id: "8".into(),
        assignments: vec![ASSIGNMENT.into()],
        groups: Vec::new(),
        permanently_delete: true,
    }
}

fn importer() -> Router {
    fn import(mut cx: Context<'_>) -> Result<Json<String>, EngineError> {
        let private = match cx.request.path.as_str() {
            "application" => import::application_lease(&mut cx, &application())?,
            "password" => import::password_lease(&mut cx, "1", "leased")?,
            "abandoned" => {
                import::delete_abandoned(&mut cx, &application()).map(|()| Vec::new())?
            }
            _ => import::role(&mut cx, Some(&application())).map(|()| Vec::new())?,
        };
        Ok(Json(String::from_utf8(private).unwrap()))
    }
    Router::secrets("import").serving([post("*path", "Import.", import)])
}

#[tokio::test]
async fn imported_objects_are_deleted_by_their_ids() {
    let (azure, mut mount) = start(crate::engine()).await;
    let before = azure.state().objects.clone();
    for kind in ["application", "password", "abandoned"] {
        if kind == "password" {
            let objects = &mut azure.state().objects;
            let passwords =
                &mut objects.get_mut("v1.0/applications/1").unwrap()["passwordCredentials"];
            passwords.as_array_mut().unwrap().push(json!({"keyId": "leased"}));
        } else {
            create(&azure);
        }
        let private = import_with(&mut mount, importer(), kind, &Value::Null).await;
        if kind != "abandoned" {
            let lease =
                mount.lease("", private.as_str().unwrap().to_owned().into(), Duration::ZERO);
            mount.revoke(&lease).await.unwrap();
        }
        for _ in 0..2 {
            assert!(mount.advance(Duration::from_mins(5)).await.is_empty());
        }
        assert_eq!(azure.state().objects, before, "{kind}");
    }
}

#[tokio::test]
async fn an_imported_persistent_application_follows_its_role() {
    let (azure, mut mount) = start(crate::engine()).await;
    let before = azure.state().objects.clone();
    create(&azure);
    let reader = "/subscriptions/sub/providers/Microsoft.Authorization/roleDefinitions/1";
    let role = json!({"persist_app": true, "permanently_delete": true,
        "azure_roles": [{"role_id": reader, "scope": "/subscriptions/sub"}]});
    import_with(&mut mount, importer(), "roles/app", &role).await;
    assert_eq!(mount.read("creds/app").await.unwrap()["client_id"], "7");
    mount.write("roles/app", &json!({"ttl": 60})).await.unwrap();
    let paths = Vec::from_iter(azure.state().objects.keys().cloned());
    assert!(paths.iter().filter(|path| path.contains("roleAssignments")).eq([&ASSIGNMENT[1..]]));
    mount.call(Operation::Delete, "roles/app", &Value::Null).await.unwrap();
    assert_eq!(azure.state().objects, before);
}

const ASSIGNMENT: &str = "/subscriptions/sub/providers/Microsoft.Authorization/roleAssignments/9";
