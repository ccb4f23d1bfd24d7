//! The service account, role and binding that belong to a lease.
//!
//! A name template can yield the name of an object that already exists. Objects are therefore deleted
//! by UID. After a failure or crash the UID is unknown, and a random annotation identifies them.
//! Imported objects have neither, and are deleted by name.

use conclave_mount::{Context, Credential, EngineError, Lease};
use http::{Method, StatusCode};
use prost::Message;
use serde_json::{Value, json};

use super::config;
use super::role::Role;
use crate::api::{Api, is_name};

/// What a lease stores.
#[derive(Message)]
pub(super) struct LeaseRecord {
    /// The name of the service account, and of every other object.
    #[prost(string, tag = "1")]
    pub(super) name: String,
    /// The value of each object's [`OWNER`] annotation; empty for imported objects.
    #[prost(string, tag = "2")]
    pub(super) owner: String,
    /// In order of creation.
    #[prost(message, repeated, tag = "3")]
    pub(super) objects: Vec<Object>,
}

#[derive(Message)]
pub(super) struct Object {
    /// The URL path of the object's collection.
    #[prost(string, tag = "1")]
    pub(super) collection: String,
    /// Empty until the token has been issued.
    #[prost(string, tag = "2")]
    pub(super) uid: String,
}

/// Objects that have not been created yet.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) record: LeaseRecord,
    manifests: Vec<Value>,
}

impl Plan {
    pub(super) fn new(
        cx: &Context<'_>,
        role: &Role,
        namespace: &str,
        cluster_wide: bool,
    ) -> Result<Self, EngineError> {
        let mut plan = Self::default();
        if !role.service_account.is_empty() {
            plan.record.name.clone_from(&role.service_account);
            return Ok(plan);
        }
        let name = role.make_name(cx)?;
        if !is_name(&name) {
            return Err(EngineError::invalid("name_template must yield a lowercase DNS name"));
        }
        plan.record.name.clone_from(&name);
        plan.record.owner = hex::encode(cx.random::<16>());
        plan.add(role, accounts_path(namespace), json!({}));
        let mut role_name = &role.role_name;
        if let Some(rules) = role.rules()? {
            plan.add(role, rbac_path("roles", namespace, role.is_cluster_role), rules);
            role_name = &name;
        }
        let binding = json!({
            "subjects": [{ "kind": "ServiceAccount", "name": name, "namespace": namespace }],
            "roleRef": { "apiGroup": RBAC, "kind": role.kind(), "name": role_name },
        });
        plan.add(role, rbac_path("rolebindings", namespace, cluster_wide), binding);
        Ok(plan)
    }

    pub(super) async fn create(mut self, api: &Api) -> Result<LeaseRecord, EngineError> {
        for (object, manifest) in self.record.objects.iter_mut().zip(&self.manifests) {
            let created = api.create(&object.collection, manifest).await?;
            object.uid = created["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
        }
        Ok(self.record)
    }

    fn add(&mut self, role: &Role, collection: String, mut manifest: Value) {
        let mut metadata = json!({ "name": self.record.name, "labels": role.labels, "annotations": role.annotations });
        metadata["labels"]["app.kubernetes.io/managed-by"] = "conclave".into();
        metadata["annotations"][OWNER] = json!(self.record.owner);
        manifest["metadata"] = metadata;
        self.manifests.push(manifest);
        self.record.objects.push(Object { collection, uid: String::new() });
    }
}

pub(super) fn accounts_path(namespace: &str) -> String {
    format!("/api/v1/namespaces/{namespace}/serviceaccounts")
}

pub(super) fn rbac_path(resource: &str, namespace: &str, is_cluster: bool) -> String {
    match is_cluster {
        true => format!("/apis/{RBAC}/v1/cluster{resource}"),
        false => format!("/apis/{RBAC}/v1/namespaces/{namespace}/{resource}"),
    }
}

/// Deletes the binding first, because the API server caches authentications for ten seconds.
pub(super) async fn revoke(mut cx: Context<'_>, lease: &Lease) -> Result<(), EngineError> {
    let record = LeaseRecord::decode(lease.private.clone());
    let record = record.map_err(|_| EngineError::internal("cannot decode a lease"))?;
    if record.objects.is_empty() {
        return Ok(());
    }
    let api = config::connect(&mut cx)?;
    for object in record.objects.into_iter().rev() {
        let path = format!("{}/{}", object.collection, record.name);
        let options = match (object.uid.as_str(), record.owner.as_str()) {
            ("", "") => json!({}),
            ("", owner) => match owned_uid(&api, &path, owner).await? {
                Some(uid) => json!({ "preconditions": { "uid": uid } }),
                None => continue,
            },
            (uid, _) => json!({ "preconditions": { "uid": uid } }),
        };
        let response = api.send(Method::DELETE, &path, Some(&options)).await?;
        let is_gone = match response.status {
            StatusCode::NOT_FOUND | StatusCode::CONFLICT => true,
            StatusCode::FORBIDDEN => namespace_is_gone(&api, &object.collection).await,
            _ => false,
        };
        if !is_gone {
            response.success()?;
        }
    }
    Ok(())
}

/// The job for objects that another server may have left behind. Its row has the job's name.
pub(super) async fn delete_abandoned(mut cx: Context<'_>) -> Result<(), EngineError> {
    let record: LeaseRecord = cx.load(&cx.request.path)?.unwrap_or_default();
    let api = config::connect(&mut cx)?;
    for Object { collection, .. } in &record.objects {
        let response =
            api.send(Method::DELETE, &format!("{collection}/{}", record.name), None).await?;
        // Most creations fail because the engine has no access to the namespace.
        if !matches!(response.status, StatusCode::NOT_FOUND | StatusCode::FORBIDDEN) {
            response.success()?;
        }
    }
    cx.delete(&cx.request.path)
}

/// A deleted namespace takes with it its objects, and the binding that let the engine delete them.
async fn namespace_is_gone(api: &Api, collection: &str) -> bool {
    let Some((_, rest)) = collection.split_once("/namespaces/") else { return false };
    let namespace = rest.split('/').next().unwrap_or_default();
    let response = api.send(Method::GET, &format!("/api/v1/namespaces/{namespace}"), None).await;
    response.is_ok_and(|response| response.status == StatusCode::NOT_FOUND)
}

/// `NAMESPACE/NAME` of the service account, if the lease created one.
pub(super) fn describe(lease: &Lease) -> Option<Credential> {
    let record = LeaseRecord::decode(lease.private.clone()).ok()?;
    let namespace = record.objects.first()?.collection.rsplit('/').nth(1)?;
    Some(Credential::named(format!("{namespace}/{}", record.name)))
}

/// The object's UID, if this lease created it.
async fn owned_uid(api: &Api, path: &str, owner: &str) -> Result<Option<String>, EngineError> {
    let response = api.send(Method::GET, path, None).await?;
    // A request for a namespace to which the engine has no access must not leave a lease behind.
    if matches!(response.status, StatusCode::NOT_FOUND | StatusCode::FORBIDDEN) {
        return Ok(None);
    }
    let metadata = &response.success()?["metadata"];
    let uid = metadata["uid"].as_str().map(str::to_owned);
    Ok(uid.filter(|_| metadata["annotations"][OWNER] == owner))
}

const RBAC: &str = "rbac.authorization.k8s.io";
const OWNER: &str = "conclave/lease";

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::pin::Pin;
    use std::sync::Arc;
    use std::time::Duration;

    use bytes::Bytes;
    use conclave_mount::testing::{Harness, block_on};
    use conclave_mount::{Network, Offline, TlsOptions};
    use http::{Request, Response};

    use super::*;
    use crate::import;

    #[test]
    fn only_a_created_service_account_is_a_credential() {
        let mount = Harness::new(crate::secrets::engine());
        let name = |objects| {
            let record = LeaseRecord { name: "app".into(), owner: String::new(), objects };
            let lease = mount.lease("", record.encode_to_vec().into(), Duration::ZERO);
            describe(&lease).map(|credential| credential.name)
        };
        let collection = "/api/v1/namespaces/shop/serviceaccounts".into();
        assert_eq!(name(vec![Object { collection, uid: String::new() }]).unwrap(), "shop/app");
        assert_eq!(name(Vec::new()), None);
    }

    /// An API server that has only the namespace `kept`, and denies every deletion.
    struct Denying;

    impl Network for Denying {
        fn resolve<'a>(&'a self, host: &'a str, port: u16) -> Pending<'a, Vec<SocketAddr>> {
            Offline.resolve(host, port)
        }

        fn http<'a>(
            &'a self,
            request: Request<Bytes>,
            _: &'a TlsOptions,
        ) -> Pending<'a, Response<Bytes>> {
            let status = match (request.method().as_str(), request.uri().path()) {
                ("GET", "/api/v1/namespaces/kept") => 200,
                ("GET", _) => 404,
                _ => 403,
            };
            Box::pin(
                async move { Ok(Response::builder().status(status).body(Bytes::new()).unwrap()) },
            )
        }
    }

    type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T, EngineError>> + Send + 'a>>;

    #[test]
    fn a_denied_revocation_succeeds_only_if_the_namespace_is_gone() {
        let mut mount = Harness::new(crate::secrets::engine());
        mount.services.network = Arc::new(Denying);
        let config = json!({"kubernetes_host": "h", "service_account_jwt": "t", "disable_local_ca_jwt": true});
        block_on(mount.write("config", &config)).unwrap();
        for (namespace, is_revoked) in [("kept", false), ("deleted", true)] {
            let collection = format!("/api/v1/namespaces/{namespace}/serviceaccounts");
            let objects = vec![Object { collection, uid: "u".into() }];
            let record = LeaseRecord { name: "app".into(), owner: String::new(), objects };
            let lease = mount.lease("", record.encode_to_vec().into(), Duration::ZERO);
            assert_eq!(block_on(mount.revoke(&lease)).is_ok(), is_revoked);
        }
    }

    /// The engine may lack the permission to read an object, so that must not decide.
    #[test]
    fn an_imported_object_is_deleted_without_a_lookup() {
        let mut mount = Harness::new(crate::secrets::engine());
        mount.services.network = Arc::new(Denying);
        let config = json!({"kubernetes_host": "h", "service_account_jwt": "t", "disable_local_ca_jwt": true});
        block_on(mount.write("config", &config)).unwrap();
        let (name, namespace) = ("app".into(), "kept".into());
        let objects =
            import::Objects { name, namespace, has_account: true, role: None, binding: None };
        let lease = mount.lease("", import::lease(&objects).unwrap().into(), Duration::ZERO);
        assert_eq!(describe(&lease).unwrap().name, "kept/app");
        assert!(block_on(mount.revoke(&lease)).is_err());
    }

    #[test]
    fn a_lease_keeps_its_encoding() {
        let objects = vec![Object { collection: "c".into(), uid: "u".into() }];
        let record = LeaseRecord { name: "n".into(), owner: "o".into(), objects };
        assert_eq!(hex::encode(record.encode_to_vec()), "0a016e12016f1a060a0163120175");
    }
}
