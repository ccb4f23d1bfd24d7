//! The `kubernetes` secrets engine.
//!
//! ```text
//! config  roles/NAME  wal/ID
//! ```

use bytes::Bytes;
use conclave_kubernetes::import::{self, Objects, Scope};

use crate::grants::Lease;
use crate::providers::{each_log_entry, required, write_config};
use crate::{Kind, Mount, Result, Rule};

pub(super) const KIND: Kind = Kind::new(import).with_lease(lease);

fn import(mount: &Mount) -> Result {
    let source = &mount.source;
    write_config(mount, "config", CONFIG)?;
    source.each("roles/", |name, role| mount.write(&format!("roles/{name}"), &role.body(ROLE)?))?;
    // Kubernetes deletes the other objects with the logged one, which owns them.
    each_log_entry(source, |entry| {
        let (data, mut objects) = (&entry.data, Objects::default());
        match entry.kind.as_str() {
            "role" => objects.role = Some(scope(data.text("RoleType")? == CLUSTER_ROLE)),
            "roleBinding" => objects.binding = Some(scope(data.flag("IsCluster")?)),
            _ => return Err(entry.unknown()),
        }
        (objects.name, objects.namespace) = (required(data, "Name")?, data.text("Namespace")?);
        mount.store(move |cx| import::delete_abandoned(cx, &objects))
    })
}

fn lease(_: &Mount, lease: &Lease<'_>) -> Result<Bytes> {
    let (internal, mut objects) = (lease.internal, Objects::default());
    objects.name = internal.text(internal.either(&CREATED))?;
    objects.namespace = internal.text("service_account_namespace")?;
    let is_created = |field| match internal.text(field)? {
        name if name.is_empty() || name == objects.name => Ok(!name.is_empty()),
        _ => Err(internal.malformed(field)),
    };
    let [account, role, binding] = CREATED.map(is_created);
    objects.has_account = account?;
    objects.role = role?.then_some(scope(internal.text("created_role_type")? == CLUSTER_ROLE));
    objects.binding = binding?.then_some(scope(internal.flag("cluster_role_binding")?));
    Ok(import::lease(&objects)?.into())
}

fn scope(is_cluster: bool) -> Scope {
    if is_cluster { Scope::Cluster } else { Scope::Namespace }
}

const CLUSTER_ROLE: &str = "ClusterRole";

/// The names of a lease's objects; empty for those that it does not have.
const CREATED: [&str; 3] = ["created_service_account", "created_role", "created_role_binding"];

const CONFIG: &[Rule] = &[Rule::NonZero(&[
    "kubernetes_host",
    "kubernetes_ca_cert",
    "service_account_jwt",
    "disable_local_ca_jwt",
])];

const ROLE: &[Rule] = &[
    Rule::NonZero(&[
        "allowed_kubernetes_namespaces",
        "allowed_kubernetes_namespace_selector",
        "service_account_name",
        "kubernetes_role_name",
        "kubernetes_role_type",
        "generated_role_rules",
        "name_template",
        "token_default_audiences",
        "extra_labels",
        "extra_annotations",
    ]),
    Rule::Nanoseconds(&["token_default_ttl", "token_max_ttl"]),
    Rule::Ignored(&["name"]),
];
