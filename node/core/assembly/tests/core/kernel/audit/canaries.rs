//! No secret and no user data of any route reaches the audit log, as a string, number or name.
//!
//! Only the first test takes its fields from the routes' declarations. The others find a forgotten
//! declaration from the routes' types and from the responses of real handlers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conclave_audit::testing::{Executor, MemorySink};
use conclave_audit::{
    Audit, DeviceOptions, FieldCache, HashKey, Record, RequestPart, ResponsePart,
};
use conclave_core::testing::Bench;
use conclave_kernel::request::{Wrap, WrapFormat};
use conclave_kernel::{Operation, Request};
use conclave_mount::effects::{Action, Effects};
use conclave_mount::{BodyFields, Engine, Field, Kind, MountOptions, Route};
use serde_json::{Value, json};

use super::{Node, local_engines, node};

#[test]
fn declared_fields_are_hashed_in_requests_and_responses() {
    let probe = Probe::new();
    for row in rows() {
        let Effects { secret, user_data, .. } = row.effects;
        for name in secret.iter().chain(user_data).map(|name| name.replace('*', TEXT)) {
            for canary in [json!(TEXT), json!(NUMBER), any_value()] {
                let body = json!({&name: canary});
                probe.log(&row, &body, &body);
            }
        }
        for name in user_data {
            let body = json!({"outer": [{name.replace('*', TEXT): any_value()}]});
            probe.log(&row, &body, &body);
        }
    }
    probe.finish();
}

#[test]
fn a_request_shows_only_the_numbers_and_names_that_its_type_has() {
    let mut probe = Probe::new();
    for row in rows() {
        let mut numbers = json!({TEXT: NUMBER});
        let mut maps = json!({TEXT: any_value()});
        for (body, field) in row.fields() {
            maps[field.name] = json!([TEXT, {TEXT: NUMBER}]);
            let is_masked = body.hints(Some(field.name)).is_some_and(|it| it["secret"] == true);
            if is_masked && !row.effects.is_secret(field.name) {
                probe.leaks.insert(format!("{}: {} is not declared secret", row.name, field.name));
            }
            if is_masked
                || row.is_free_form(body, field)
                || matches!(field.kind, Kind::Text | Kind::Texts)
            {
                numbers[field.name] = NUMBER.into();
            }
        }
        probe.log(&row, &numbers, &Value::Null);
        probe.log(&row, &maps, &Value::Null);
    }
    probe.finish();
}

#[test]
fn the_maps_and_untyped_values_of_response_types_are_hashed() {
    let probe = Probe::new();
    for row in rows() {
        if let Some(schema) = row.response.as_ref().filter(|it| it["type"] == "object") {
            probe.log(&row, &Value::Null, &instance(&row, schema));
        }
    }
    probe.finish();
}

/// Covers the responses that have no schema.
#[test]
fn a_map_that_a_path_accepts_is_hashed_when_the_path_returns_it() {
    let (rows, probe) = (rows(), Probe::new());
    for read in rows.iter().filter(|row| row.operation == Operation::Read) {
        for write in rows.iter().filter(|row| row.name == read.name) {
            for (_, field) in
                write.fields().filter(|&(body, field)| write.is_free_form(body, field))
            {
                probe.log(read, &Value::Null, &json!({field.name: any_value()}));
                probe.log(write, &Value::Null, &json!({field.name: any_value()}));
            }
        }
    }
    probe.finish();
}

/// Every object is named by the canary too, which finds responses that are keyed by name.
#[test]
fn real_handlers_return_no_stored_canary_to_the_log() {
    let (bench, node) = node();
    let ids = store_canaries(&bench, &node);
    let mut returned = 0;
    for row in rows().iter().filter(|row| matches!(row.effects.action, Action::Show | Action::Read))
    {
        let names = if row.route.pattern.contains(":id") { &ids[..] } else { &ids[..1] };
        for name in names {
            let parts =
                row.name.split('/').map(|it| if it.starts_with([':', '*']) { name } else { it });
            let path = Vec::from_iter(parts).join("/");
            let fields = row.fields().map(|(_, field)| field.name);
            let fields = fields.filter(|it| ["name", "path", "token", "secret_id"].contains(it));
            let body = Value::from_iter(fields.map(|field| (field, TEXT)));
            let directory = path.strip_suffix(TEXT).filter(|_| row.operation.lists());
            let result = node.call(&bench, row.operation, directory.unwrap_or(&path), &body);
            returned += usize::from(result.is_ok_and(|data| has_canary(&data)));
        }
    }
    assert!(returned >= 50, "only {returned} responses had a canary");
    let leaks = node.records("file/").into_iter().filter_map(|record| {
        let data = json!([record["request"]["data"], record["response"]["data"]]);
        has_canary(&data).then(|| format!("{}: {:?}", record["request"]["path"], places(&data, "")))
    });
    let leaks = BTreeSet::from_iter(leaks);
    assert!(leaks.is_empty(), "{leaks:#?}");
}

/// Returns the canary, followed by the IDs of the created objects.
fn store_canaries(bench: &Bench, node: &Node) -> Vec<String> {
    let post = |path: &str, body: Value| node.write(bench, path, &body).expect(path);
    let (pairs, data) =
        (json!({TEXT: NUMBER.to_string()}), json!({TEXT: any_value(), "ttl": NUMBER}));
    post("sys/mounts/kv2", json!({"type": "kv-v2"}));
    post("sys/mounts/kv1", json!({"type": "kv"}));
    post("sys/mounts/canary", json!({"type": "outside", "options": pairs}));
    for (table, kind) in
        [("mounts", "ssh"), ("mounts", "transit"), ("auth", "approle"), ("auth", "userpass")]
    {
        post(&format!("sys/{table}/{kind}"), json!({"type": kind}));
    }
    for path in ["kv1/canary", "cubbyhole/canary", "canary/echo"] {
        post(path, data.clone());
    }
    node.write(bench, "unrouted", &data).unwrap_err();
    let policy = r#"path "canary" { capabilities = ["read", "update"], allowed_parameters = { canary = [7310582946017] } }"#;
    let accessor = &node.read(bench, "sys/auth/userpass").unwrap()["accessor"];
    let all_maps = json!({"metadata": pairs, "custom_metadata": pairs, "alias_metadata": pairs, "policies": [TEXT], "password": TEXT});
    let step = json!({"op": "read", "path": "kv2/data/canary"});
    let mut ids = vec![TEXT.to_owned()];
    for (path, body) in [
        ("kv2/metadata/canary", all_maps.clone()),
        ("kv2/data/canary", json!({"data": data})),
        ("sys/txn", json!({"operations": [step]})),
        ("sys/policies/acl/canary", json!({"policy": policy})),
        ("sys/namespaces/team", all_maps.clone()),
        ("identity/entity/name/canary", all_maps.clone()),
        ("identity/group/name/canary", all_maps.clone()),
        (
            "identity/entity-alias",
            json!({"name": TEXT, "mount_accessor": accessor, "custom_metadata": pairs}),
        ),
        ("identity/oidc/client/canary", json!({})),
        ("auth/userpass/users/canary", all_maps.clone()),
        ("auth/userpass/login/canary", all_maps.clone()),
        ("auth/approle/role/canary", all_maps.clone()),
        (
            "auth/approle/role/canary/custom-secret-id",
            json!({"secret_id": TEXT, "metadata": pairs.to_string()}),
        ),
        ("auth/token/roles/canary", all_maps),
        ("auth/token/create", json!({"id": TEXT, "meta": pairs, "policies": [TEXT]})),
        (
            "ssh/roles/canary",
            json!({"key_type": "ca", "allow_user_certificates": true, "default_extensions": pairs}),
        ),
        ("transit/keys/canary", json!({})),
        ("sys/access/what-can", json!({"role": "auth/approle/role/canary"})),
        ("sys/access/leak/report", json!({"token": bench.root_token})),
    ] {
        ids.extend(post(path, body)["id"].as_str().map(str::to_owned));
    }
    let acl = super::with_token(bench, TEXT, Operation::Read, "sys/internal/ui/resultant-acl");
    node.send(&acl).unwrap();
    let wrap = Some(Wrap { ttl_ms: 60_000, format: WrapFormat::Token });
    let request = bench.request(Operation::Write, "sys/wrapping/wrap", data.to_string().as_bytes());
    let wrapped = node.executor.run(node.core.execute(&Request { wrap, ..request })).unwrap();
    let token = &conclave_core::testing::parsed(wrapped.wrap_info)["token"];
    assert_eq!(post("sys/wrapping/unwrap", json!({"token": token})), data);
    ids
}

/// One operation of a route.
struct Row {
    /// The pattern, below a mount that is named by its type and version.
    name: String,
    operation: Operation,
    route: Route,
    effects: Effects,
    response: Option<Value>,
}

impl Row {
    /// Whether a request chooses the names or types within the field.
    fn is_free_form(&self, body: &BodyFields, field: Field) -> bool {
        matches!(field.kind, Kind::Object | Kind::List | Kind::Any)
            && body.nested(field.name).is_none()
            && !self.is_setting(field.name)
    }

    fn is_setting(&self, field: &str) -> bool {
        SETTINGS
            .iter()
            .any(|(prefix, names)| self.name.starts_with(prefix) && names.contains(&field))
    }

    fn fields(&self) -> impl Iterator<Item = (&BodyFields, Field)> {
        self.route
            .bodies
            .iter()
            .flat_map(|body| body.fields().into_iter().map(move |it| (body, it)))
    }
}

/// The routes of the system API and of every engine.
fn rows() -> Vec<Row> {
    let mut rows = Vec::from_iter(Bench::new().kernel().routes.iter().map(|route| Row {
        name: route.pattern.to_owned(),
        operation: route.operations[0],
        route: route.route,
        effects: route.effects.unwrap_or(Effects::unknown(route.operations[0])),
        response: None,
    }));
    let others = [
        conclave_aws::auth(),
        conclave_aws::engine(),
        conclave_azure::auth(),
        conclave_azure::engine(),
        conclave_cert::auth(),
        conclave_database::engine(),
        conclave_gcp::auth(),
        conclave_gcp::engine(),
        conclave_github::auth(),
        conclave_jwt::jwt(),
        conclave_kubernetes::auth(),
        conclave_kubernetes::engine(),
        conclave_ldap::auth(),
        conclave_ldap::engine(),
        conclave_totp::engine(),
        conclave_webhook::engine(),
    ];
    let local = local_engines().into_iter().filter(|engine| engine.kind() != "outside");
    for engine in local.chain(others.map(|it| Arc::new(it) as Arc<dyn Engine>)) {
        let prefix = if engine.class() == conclave_mount::Class::Auth { "auth/" } else { "" };
        let versions = if engine.versions().is_empty() { &[""] } else { engine.versions() };
        for &version in versions {
            let options = MountOptions::from([("version".into(), version.into())]);
            for route in engine.routes(&options) {
                rows.extend(route.operations.iter().map(|&operation| Row {
                    name: format!("{prefix}{}{version}/{}", engine.kind(), route.pattern),
                    operation,
                    route: *route,
                    effects:
                        *engine.effects(&options, operation, route.pattern).expect(route.pattern),
                    response: engine.response_schema(route.pattern, operation),
                }));
            }
        }
    }
    rows
}

/// Logs bodies under a route's declaration, without running its handler.
struct Probe {
    executor: Arc<Executor>,
    sink: MemorySink,
    audit: Audit,
    leaks: BTreeSet<String>,
}

impl Probe {
    fn new() -> Self {
        let (executor, sink) = (Arc::new(Executor::default()), MemorySink::default());
        let device = conclave_audit::Device::start_unopened(
            DeviceOptions::default(),
            Box::new(sink.clone()),
            None,
            &executor.ports(),
        );
        let audit =
            Audit::new(vec![(device, HashKey::derive(|_| [7; 32], &[9; 32]))], executor.ports());
        Self { executor, sink, audit, leaks: BTreeSet::new() }
    }

    /// The request is logged both as a body and as a query.
    fn log(&self, row: &Row, request: &Value, response: &Value) {
        let mut cache = FieldCache::default();
        cache.set_route(&row.effects, row.route.bodies);
        let fields = request.as_object().into_iter().flatten();
        let query = BTreeMap::from_iter(fields.map(|(name, it)| (name.clone(), it.to_string())));
        let (body, data) = (request.to_string(), response.to_string());
        let request = RequestPart {
            operation: row.operation.name(),
            path: &row.name,
            body: body.as_bytes(),
            query: Some(&query),
            ..RequestPart::default()
        };
        let record = Record { request, told: Some(&cache), ..Record::default() };
        let response = ResponsePart { data: data.as_bytes(), ..ResponsePart::default() };
        self.executor.run(self.audit.response(&record, &response)).unwrap();
    }

    fn finish(mut self) {
        let text = self.sink.text();
        assert!(text.lines().count() > 20, "too few routes were checked");
        for line in text.lines().filter(has_canary) {
            let record: Value = serde_json::from_str(line).unwrap();
            let [operation, path] =
                ["operation", "path"].map(|it| record["request"][it].as_str().unwrap());
            self.leaks.insert(format!("{operation} {path}: {}", places(&record, "").join(" ")));
        }
        assert!(self.leaks.is_empty(), "declare `.secret` or `.user_data`: {:#?}", self.leaks);
    }
}

/// A response with canaries in all strings, map keys and untyped values.
fn instance(row: &Row, schema: &Value) -> Value {
    match schema["type"].as_str() {
        Some("integer" | "number" | "boolean" | "null") => Value::Null,
        Some("string") => TEXT.into(),
        Some("array") => json!([instance(row, &schema["items"])]),
        Some("object") => {
            let fields = schema["properties"].as_object().into_iter().flatten();
            let fields = fields
                .map(|(name, it)| (name.as_str(), it))
                .filter(|(name, _)| !row.is_setting(name));
            let other = schema.get("additionalProperties").filter(|it| **it != false);
            fields
                .chain(other.map(|it| (TEXT, it)))
                .map(|(name, it)| (name, instance(row, it)))
                .collect()
        }
        _ => any_value(),
    }
}

fn any_value() -> Value {
    json!([TEXT, NUMBER, {TEXT: {"version": NUMBER}}])
}

fn has_canary(value: &impl ToString) -> bool {
    let text = value.to_string();
    text.contains(TEXT) || text.contains(&NUMBER.to_string())
}

/// The fields that hold a canary.
fn places(value: &Value, path: &str) -> Vec<String> {
    match value {
        Value::Object(fields) if !fields.keys().any(has_canary) => {
            fields.iter().flat_map(|(name, it)| places(it, &format!("{path}.{name}"))).collect()
        }
        Value::Array(items) if items.iter().any(Value::is_object) && items[0] != TEXT => {
            items.iter().flat_map(|it| places(it, path)).collect()
        }
        _ => Vec::from_iter(has_canary(value).then(|| path.to_owned())),
    }
}

const TEXT: &str = "canary";
const NUMBER: u64 = 7_310_582_946_017;

/// Fields whose schema allows any value or name, although the API defines them all.
const SETTINGS: &[(&str, &[&str])] = &[
    ("azure/roles/", &["azure_groups", "azure_roles"]),
    ("pki/", &["mapping"]),
    ("ssh/roles/", &["allowed_user_key_lengths"]),
    ("sys/", &["default_lease_ttl", "max_lease_ttl", "limit"]),
    ("transit/keys/", &["keys"]),
];
