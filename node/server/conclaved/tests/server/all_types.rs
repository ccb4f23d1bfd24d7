//! Sends every documented field with every wrong type to a real node, over HTTP.
//!
//! The requests come from the node's own OpenAPI document, so a new route is covered automatically.
//! No request may cause a 5xx or stop the node. Every run sends the same requests in the same
//! order. The document omits most query parameters and nested fields, so [`QUERIES`] and [`NESTED`]
//! list them.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use conclave_testkit::{Api, Stream, exchange};
use serde_json::{Map, Value, json};

use crate::nodes::start_tls;

#[test]
fn no_wrong_type_in_any_field_causes_a_server_error() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let mut node = start_tls(directory.path(), &json!({}))?;
    node.init(json!({}));
    node.wait_until_active();
    prepare(&node.api);
    let document = node.api.expect(200, "GET", "sys/internal/specs/openapi", Value::Null);

    let (mut connection, mut tally) =
        (Connection { api: &node.api, stream: None }, Tally::default());
    send_queries(&mut connection, &document, &mut tally)?;
    send_nested(&mut connection, &document, &mut tally)?;
    for route in routes(&document)? {
        // The quota would throttle the following requests, so it is deleted after each success.
        let is_quota = route.path.starts_with("/v1/sys/quotas/rate-limit/");
        for body in bodies(&route.fields) {
            let (status, response) = connection.send(route.method, &route.path, &body)?;
            tally.record(&route, &body, status, &response);
            if is_quota && status < 300 {
                let (status, response) = connection.send("DELETE", &route.path, "")?;
                ensure!(status < 300, "the quota was not deleted: {status} {response}");
            }
        }
    }
    let (status, response) = connection.send("GET", "/v1/sys/health", "")?;
    ensure!(status == 200, "the node is unhealthy afterwards: {status} {response}");
    tally.check()
}

/// Creates what the requests name, so that they reach their handlers.
fn prepare(api: &Api) {
    for (path, body) in [
        ("sys/mounts/secret", json!({"type": "kv", "options": {"version": "2"}})),
        ("sys/mounts/plain", json!({"type": "kv"})),
        ("sys/mounts/x", json!({"type": "kv"})),
        ("sys/auth/userpass", json!({"type": "userpass"})),
        ("sys/auth/x", json!({"type": "userpass"})),
        ("sys/auth/tuned", json!({"type": "userpass"})),
        ("sys/auth/approle", json!({"type": "approle"})),
        ("auth/approle/role/x", json!({})),
        ("auth/userpass/users/x", json!({"password": "correct horse"})),
        ("auth/token/roles/x", json!({})),
        (
            "sys/policies/acl/x",
            json!({"policy": "path \"secret/*\" { capabilities = [\"read\"] }"}),
        ),
        ("secret/data/x", json!({"data": {"value": 1}})),
        ("plain/x", json!({"value": 1})),
        ("cubbyhole/x", json!({"value": 1})),
    ] {
        api.post(path, body);
    }
}

/// Sends each query parameter with each value, and the paging parameters to every list.
fn send_queries(
    connection: &mut Connection<'_>,
    document: &Value,
    tally: &mut Tally,
) -> anyhow::Result<()> {
    let mut queries = Vec::new();
    for (method, target, names) in QUERIES {
        let (status, response) = connection.send(method, &format!("/v1/{target}"), "")?;
        ensure!(status < 404, "{method} {target} reaches no handler: {status} {response}");
        queries.push((method, format!("/v1/{target}"), names));
    }
    for (path, item) in document["paths"].as_object().context("no paths")? {
        for flag in item["get"]["parameters"].as_array().into_iter().flatten() {
            let flag = flag["name"].as_str().context("no name")?;
            queries.push(("GET", format!("{}?{flag}=true&", sample(path)), "after limit"));
        }
    }
    ensure!(queries.len() >= QUERIES.len() + LISTS_MIN, "the document has too few lists");
    for (method, target, names) in queries {
        for (name, value) in with_each_value(names) {
            let text = serde_json::from_str::<String>(&value).unwrap_or(value);
            let escaped: Vec<_> = text.bytes().map(|byte| format!("%{byte:02x}")).collect();
            let target = format!("{target}{name}={}", escaped.concat());
            tally.send(connection, method, &target, "")?;
        }
    }
    Ok(())
}

/// Sends each nested field with each value. Some value must be accepted in each body; otherwise the
/// request is refused before the field is parsed.
fn send_nested(
    connection: &mut Connection<'_>,
    document: &Value,
    tally: &mut Tally,
) -> anyhow::Result<()> {
    let tune = routes(document)?.into_iter().find(|route| route.path == "/v1/sys/auth/x/tune");
    let settings: Vec<_> = tune.context("no tune route")?.fields.keys().cloned().collect();
    for (method, path, template, names) in NESTED {
        let (path, mut any_accepted) = (format!("/v1/{path}"), false);
        for (name, value) in with_each_value(&names.replace('*', &settings.join(" "))) {
            let body = template.replace('@', &pair(name, &value));
            let is_accepted = tally.send(connection, method, &path, &body)? < 300;
            if is_accepted && path.ends_with("/fresh") {
                ensure!(
                    tally.send(connection, "DELETE", &path, "")? < 300,
                    "{path} was not deleted"
                );
            }
            any_accepted |= is_accepted;
        }
        ensure!(any_accepted, "{method} {path} accepts no value in {template}");
    }
    Ok(())
}

fn with_each_value(names: &str) -> impl Iterator<Item = (&str, String)> {
    names.split(' ').flat_map(|name| values().into_iter().map(move |value| (name, value)))
}

/// The method, the target, and the query parameters that it reads.
const QUERIES: [(&str, &str, &str); 15] = [
    ("GET", "secret/data/x?", "version list scan help"),
    ("GET", "secret/subkeys/x?", "version depth"),
    ("LIST", "secret/metadata?", "after limit"),
    ("SCAN", "secret/metadata?", "after limit"),
    ("GET", "sys/health?", "standbyok perfstandbyok activecode"),
    ("GET", "sys/metrics?", "format"),
    ("GET", "sys/internal/specs/openapi?", "generic_mount_paths"),
    ("GET", "sys/leases?", "type"),
    ("GET", "sys/leases?type=irrevocable&", "limit"),
    ("GET", "sys/leases/count?", "type"),
    ("GET", "sys/locked-users?", "mount_accessor"),
    ("LIST", "identity/oidc/provider?", "allowed_client_id"),
    (
        "GET",
        "identity/oidc/provider/default/authorize?",
        "client_id redirect_uri response_type scope state nonce max_age code_challenge \
         code_challenge_method",
    ),
    ("DELETE", "auth/approle/role/x/secret-id/destroy?", "secret_id"),
    ("DELETE", "auth/approle/role/x/secret-id-accessor/destroy?", "secret_id_accessor"),
];

/// The method, the path, a body with `@` in place of the field, and the fields. `*` means every
/// tunable setting.
const NESTED: [(&str, &str, &str, &str); 11] = [
    ("POST", "secret/data/nested", r#"{"data":{},"options":{@}}"#, "cas"),
    ("PATCH", "secret/data/nested", r#"{"data":{},"options":{@}}"#, "cas other"),
    ("POST", "secret/metadata/nested", r#"{"custom_metadata":{@}}"#, "a"),
    ("PATCH", "secret/metadata/nested", r#"{"custom_metadata":{@}}"#, "a"),
    ("POST", "sys/mounts/fresh", r#"{"type":"kv","options":{@}}"#, "version other"),
    ("POST", "sys/mounts/fresh", r#"{"type":"kv","config":{@}}"#, "*"),
    ("POST", "sys/auth/fresh", r#"{"type":"userpass","config":{@}}"#, "*"),
    ("POST", "sys/mounts/plain/tune", r#"{"options":{@}}"#, "version other"),
    (
        "POST",
        "sys/auth/tuned/tune",
        r#"{"user_lockout_config":{@}}"#,
        "lockout_threshold lockout_duration lockout_counter_reset_duration lockout_disable",
    ),
    ("POST", "auth/token/create", r#"{"meta":{@}}"#, "a"),
    ("POST", "identity/entity/name/nested", r#"{"metadata":{@}}"#, "a"),
];

/// An operation that takes a body.
struct Route {
    method: &'static str,
    path: String,
    fields: Map<String, Value>,
    required: Vec<String>,
}

fn routes(document: &Value) -> anyhow::Result<Vec<Route>> {
    let mut routes = Vec::new();
    for (path, item) in document["paths"].as_object().context("no paths")? {
        for (name, method) in [("post", "POST"), ("patch", "PATCH"), ("delete", "DELETE")] {
            let content = &item[name]["requestBody"]["content"];
            let Some(media) = content.as_object().and_then(|content| content.values().next())
            else {
                continue;
            };
            let reference = media["schema"]["$ref"].as_str().context("no reference")?;
            let schema = document.pointer(reference.trim_start_matches('#'));
            let schema = schema.with_context(|| format!("{reference} is missing"))?;
            let fields = schema["properties"].as_object().context("no fields")?.clone();
            let required = schema["required"].as_array().into_iter().flatten();
            let required = required.filter_map(Value::as_str).map(str::to_owned).collect();
            routes.push(Route { method, path: sample(path), fields, required });
        }
    }
    Ok(routes)
}

/// Turns `/sys/mounts/{path}/tune` into `/v1/sys/mounts/x/tune`.
fn sample(path: &str) -> String {
    let segment = |segment: &str| match segment.starts_with('{') {
        true => "x".to_owned(),
        false => segment.to_owned(),
    };
    format!("/v1{}", path.split('/').map(segment).collect::<Vec<_>>().join("/"))
}

/// Each field with each value, first alone and then among valid values for the other fields, which
/// gets further into the handler. Also bodies that are not JSON objects.
fn bodies(fields: &Map<String, Value>) -> Vec<String> {
    let mut bodies: Vec<String> = NON_OBJECTS.map(str::to_owned).into();
    for field in fields.keys() {
        let others = fields.iter().filter(|(name, _)| *name != field);
        let others: Vec<_> =
            others.map(|(name, schema)| pair(name, &valid(name, schema))).collect();
        for value in values() {
            let alone = pair(field, &value);
            let all = [&[alone.clone()][..], &others[..]].concat().join(",");
            bodies.push(format!("{{{alone}}}"));
            bodies.push(format!("{{{all}}}"));
        }
    }
    bodies
}

fn pair(name: &str, value: &str) -> String {
    format!("{}:{value}", Value::from(name))
}

/// JSON values of every type.
fn values() -> Vec<String> {
    let deep = format!("{}1{}", "[".repeat(20), "]".repeat(20));
    let mut values = [
        "null",
        "true",
        "-1",
        "0",
        "1.5",
        "18446744073709551615",
        "1e308",
        "\"\"",
        "\"text\"",
        "\"\\u0000\\ud83d\\ude00/../*\"",
        "\"9999999999h\"",
        "[]",
        "[null]",
        "[\"a\",1,{}]",
        "{}",
        "{\"a\":null}",
        "{\"a\":{\"b\":[1]}}",
    ]
    .map(str::to_owned)
    .to_vec();
    values.push(format!("-1{}", "0".repeat(300)));
    values.push(deep);
    values
}

/// A valid value for a field.
fn valid(name: &str, schema: &Value) -> String {
    let known = VALID.iter().find(|(field, _)| *field == name);
    let by_type = match schema["type"].as_str().unwrap_or_default() {
        "integer" | "number" => "1",
        "boolean" => "true",
        "array" => "[\"x\"]",
        "object" => "{}",
        _ => "\"x\"",
    };
    known.map_or(by_type, |(_, value)| *value).to_owned()
}

/// Valid values for fields that do not accept every value of their type.
const VALID: [(&str, &str); 11] = [
    ("type", "\"kv\""),
    ("token_type", "\"service\""),
    ("listing_visibility", "\"hidden\""),
    ("rate", "1000000"),
    ("id", "\"\""),
    ("entity_alias", "\"\""),
    ("pgp_key", "\"\""),
    ("pgp_keys", "[]"),
    ("policy", "\"path \\\"x\\\" { capabilities = [\\\"read\\\"] }\""),
    // Hashing a password in every request would take minutes.
    ("password", "\"\""),
    ("password_hash", "\"\""),
];

/// Key ceremonies, whose attempts are rate limited.
const CEREMONIES: [&str; 2] = ["/v1/sys/generate-root", "/v1/sys/rekey"];

const NON_OBJECTS: [&str; 7] = ["true", "1", "\"a\"", "[]", "[{}]", "{", "{\"a\":}"];

/// The counts of statuses, and the unacceptable responses.
#[derive(Default)]
struct Tally {
    statuses: BTreeMap<u16, u32>,
    faults: Vec<String>,
    fields: usize,
    routes: usize,
    /// Requests that test query parameters and nested fields.
    other_requests: usize,
    last: String,
}

impl Tally {
    /// Sends a request that may be accepted or refused, and returns the status.
    fn send(
        &mut self,
        connection: &mut Connection<'_>,
        method: &str,
        target: &str,
        body: &str,
    ) -> anyhow::Result<u16> {
        let (status, response) = connection.send(method, target, body)?;
        *self.statuses.entry(status).or_default() += 1;
        self.other_requests += 1;
        if !(200..500).contains(&status) || status == 429 {
            self.faults.push(format!("{method} {target} {body}: {status} {}", response.trim_end()));
        }
        Ok(status)
    }

    fn record(&mut self, route: &Route, body: &str, status: u16, response: &str) {
        let name = format!("{} {}", route.method, route.path);
        if name != self.last {
            self.routes += 1;
            self.fields += route.fields.len();
            self.last.clone_from(&name);
        }
        *self.statuses.entry(status).or_default() += 1;
        let is_non_object = NON_OBJECTS.contains(&body);
        let lacks = |field: &String| !body.contains(&format!("\"{field}\":"));
        let is_refused = (400..500).contains(&status);
        // A 429 would hide how the handler responds.
        let fault = !(200..500).contains(&status)
            || status == 429 && !CEREMONIES.iter().any(|path| route.path.starts_with(path))
            || is_non_object && status != 400
            || route.required.iter().any(lacks) && !is_refused;
        if fault {
            self.faults.push(format!("{name} {body}: {status} {}", response.trim_end()));
        }
    }

    fn check(&self) -> anyhow::Result<()> {
        let Self { routes, fields, statuses, faults, .. } = self;
        println!("{routes} routes, {fields} fields, responses by status: {statuses:?}");
        println!("{} of them for queries and nested fields", self.other_requests);
        ensure!(
            *routes >= ROUTES_MIN && *fields >= FIELDS_MIN,
            "the document has too few routes or fields"
        );
        ensure!(faults.is_empty(), "{} faults:\n{}", faults.len(), faults.join("\n"));
        Ok(())
    }
}

/// Lower counts mean that the document has become incomplete.
const ROUTES_MIN: usize = 50;
const FIELDS_MIN: usize = 150;
const LISTS_MIN: usize = 20;

/// A keep-alive connection, which avoids a TLS handshake for each of the many requests.
struct Connection<'a> {
    api: &'a Api,
    /// `None` until the first request, and after the node has closed the connection.
    stream: Option<Box<dyn Stream>>,
}

impl Connection<'_> {
    /// Returns the status and the body of the response.
    fn send(&mut self, method: &str, target: &str, body: &str) -> anyhow::Result<(u16, String)> {
        let mut stream = self.stream.take().map_or_else(|| self.api.connect(), Ok)?;
        let media = match method {
            "PATCH" => "application/merge-patch+json",
            _ => "application/json",
        };
        let request = self.api.encode(method, target, &[("content-type", media)], body.as_bytes());
        let response = exchange(&mut stream, &request);
        let response = response.with_context(|| format!("{method} {target} {body}"))?;
        self.stream = (response.header("connection") != Some("close")).then_some(stream);
        Ok((response.status, String::from_utf8(response.body)?))
    }
}
