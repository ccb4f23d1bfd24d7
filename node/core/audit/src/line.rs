//! Formats a record as a JSON line compatible with Vault's audit log.

use conclave_duration::rfc3339;

use crate::chain::{CLOSING_BYTES_MAX, Hashing, OpenLine};
use crate::device::DeviceOptions;
use crate::key::HashKey;
use crate::object::{Object, truncate, write_string};
use crate::record::{AuthPart, MountPart, Record, RequestPart, ResponsePart, TokenPart, WrapPart};
use crate::scope::{RouteFields, Scope};
use crate::values::{Form, Rules, write_body, write_single_hash};
use crate::{filter, query};

/// Longer errors, warnings and headers are truncated.
const TEXT_BYTES_MAX: usize = 4096;

const BRIEF_TEXT_BYTES_MAX: usize = 256;

/// The most warnings, and values of headers, in one line.
const TEXTS_MAX: usize = 64;

/// The line exceeds the device's limit even with the least detail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TooLong;

/// The line format of one device.
#[derive(Clone, Copy)]
pub(crate) struct Format<'a> {
    pub(crate) options: &'a DeviceOptions,
    pub(crate) key: &'a HashKey,
    pub(crate) line_bytes_max: usize,
}

impl Format<'_> {
    /// Formats a line with its prefix, but without the chain fields.
    pub(crate) fn line(
        self,
        record: &Record<'_>,
        response: Option<&ResponsePart<'_>>,
    ) -> Result<OpenLine, TooLong> {
        let bytes_max = self.line_bytes_max.saturating_sub(CLOSING_BYTES_MAX);
        let route = record.told.and_then(|shared| shared.route.as_ref());
        let route = route.unwrap_or(&RouteFields::UNDECLARED);
        for detail in [Detail::Values, Detail::Bodies, Detail::Brief] {
            let (text, hashing) = Line { format: self, route, detail }.write(record, response);
            if text.len() <= bytes_max {
                return Ok(OpenLine::new(text, self.options.prefix.len(), hashing));
            }
        }
        Err(TooLong)
    }
}

pub(crate) fn subject<'a>(record: &Record<'a>) -> filter::Subject<'a> {
    let request = &record.request;
    filter::Subject {
        mount_type: request.mount.kind,
        mount_point: request.mount.point,
        operation: request.operation,
        namespace: request.namespace.path,
        path: request.path,
    }
}

#[derive(Clone, Copy)]
struct Line<'a> {
    format: Format<'a>,
    route: &'a RouteFields,
    detail: Detail,
}

/// The level of detail, which is reduced until the line fits.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Detail {
    /// Bodies value by value.
    Values,
    /// One hash for each body, and one for the query.
    Bodies,
    /// Also omits metadata, policies, headers and warnings, which a caller could inflate to evade
    /// the log. The caller, the operation and the outcome remain.
    Brief,
}

impl Line<'_> {
    /// Returns the line and its partial hash.
    fn write(self, record: &Record<'_>, response: Option<&ResponsePart<'_>>) -> (Vec<u8>, Hashing) {
        let request = &record.request;
        let bodies = request.body.len() + response.map_or(0, |response| response.data.len());
        let mut out = Vec::with_capacity(LINE_BYTES_USUAL + 2 * bodies.min(LINE_BYTES_USUAL));
        out.extend_from_slice(self.format.options.prefix.as_bytes());
        let mut line = Object::begin(&mut out);
        line.string("time", &rfc3339(record.time_ms));
        line.string("type", if response.is_some() { "response" } else { "request" });
        let write_shared = |line: &mut Object<'_>| self.shared(record, line);
        let hashing = match record.told.filter(|_| self.detail == Detail::Values) {
            Some(cache) => cache.write_cached(&self.format.options.path, &mut line, write_shared),
            None => write_shared(&mut line),
        };
        if let Some(response) = response {
            line.object("response", |object| self.response(request, response, object));
        }
        if !record.error.is_empty() {
            line.string("error", &self.message(record.error));
        }
        line.string("alarm", record.alarm);
        line.flag("locked_out", record.told.is_some_and(|shared| shared.is_locked_out));
        line.string("forwarded_from", record.forwarded_from);
        line.number("state_age_ms", record.told.map_or(0, |shared| shared.state_age_ms));
        line.flag("brief", self.detail == Detail::Brief);
        (out, hashing)
    }

    /// Writes the fields that a request's two lines share, and returns their hash.
    fn shared(self, record: &Record<'_>, line: &mut Object<'_>) -> Hashing {
        let (start, mut prefix_end) = (line.buffer().len(), 0);
        if let Some(auth) = &record.auth {
            line.object("auth", |object| self.auth(auth, object));
        }
        line.object("request", |object| {
            self.recurring(&record.request, object);
            prefix_end = object.buffer().len();
            self.request(&record.request, object);
        });
        let mut hashing = self.format.key.prefixes.hash(&line.buffer()[start..prefix_end]);
        hashing.add(&line.buffer()[prefix_end..]);
        hashing
    }

    fn auth(self, auth: &AuthPart<'_>, object: &mut Object<'_>) {
        self.token(["client_token", "accessor"], &auth.token, object);
        object.string("display_name", self.truncate(auth.display_name));
        object.strings("policies", strings(self.unless_brief(auth.policies)));
        object.strings("token_policies", strings(self.unless_brief(auth.token_policies)));
        object.strings("identity_policies", strings(self.unless_brief(auth.identity_policies)));
        object.flag("no_default_policy", auth.no_default_policy);
        if let Some(metadata) =
            self.unless_brief(auth.metadata).filter(|metadata| !metadata.is_empty())
        {
            object.object("metadata", |object| {
                for (name, value) in metadata {
                    write_string(value, object.escaped_field(name));
                }
            });
        }
        object.number("num_uses", auth.num_uses);
        object.number("remaining_uses", auth.remaining_uses);
        object.string("entity_id", auth.entity_id);
        object.flag("entity_created", auth.entity_created);
        object.string("token_type", auth.token_type);
        object.number("token_ttl", auth.token_ttl_s);
        object.time("token_issue_time", auth.token_issue_time_ms);
        let Some(results) = &auth.policy_results else { return };
        object.object("policy_results", |object| {
            let allowed: &[u8] = if results.allowed { b"true" } else { b"false" };
            object.field("allowed").extend_from_slice(allowed);
            if self.unless_brief(results.granting_policies).is_empty() {
                return;
            }
            let out = object.field("granting_policies");
            for (number, policy) in results.granting_policies.iter().enumerate() {
                out.push(if number == 0 { b'[' } else { b',' });
                let mut object = Object::begin(out);
                object.string("name", &policy.name);
                object.string("namespace_id", &policy.namespace_id);
                object.string("type", policy.kind);
                object.end();
            }
            out.push(b']');
        });
    }

    /// Writes the fields of a request that the caller's next one is likely to repeat.
    fn recurring(self, request: &RequestPart<'_>, object: &mut Object<'_>) {
        object.string("client_id", request.client_id);
        object.string("operation", request.operation);
        self.mount(&request.mount, object);
        self.token(["client_token", "client_token_accessor"], &request.token, object);
        object.object("namespace", |object| {
            object.string("id", request.namespace.id);
            self.path("path", request.namespace.path, object);
        });
    }

    fn request(self, request: &RequestPart<'_>, object: &mut Object<'_>) {
        object.string("id", request.id);
        self.path("path", request.path, object);
        self.request_data(request, object);
        object.string("remote_address", request.remote_address);
        object.number("remote_port", request.remote_port.into());
        object.number("wrap_ttl", request.wrap_ttl_s);
        self.headers(request, object);
        object.string(
            "client_certificate_serial_number",
            self.truncate(request.client_certificate_serial_number),
        );
    }

    fn mount(self, mount: &MountPart<'_>, object: &mut Object<'_>) {
        self.path("mount_point", mount.point, object);
        object.string("mount_type", mount.kind);
        object.string("mount_accessor", mount.accessor);
        object.string("mount_class", mount.class);
    }

    fn request_data(self, request: &RequestPart<'_>, object: &mut Object<'_>) {
        let rules = self.rules(request.mount.readable_request_keys, Scope::Request);
        if self.detail == Detail::Values {
            self.path("request_uri", &query::uri(request, rules), object);
        }
        self.body(request.body, rules, object);
        let Some(query) = request.query.filter(|query| !query.is_empty()) else { return };
        let out = object.field(if request.body.is_empty() { "data" } else { "query" });
        if self.detail != Detail::Values {
            let text = serde_json::to_vec(query).expect("a map of strings serializes");
            return write_single_hash(&text, rules.key, out);
        }
        query::write_object(query, rules, out);
    }

    fn response(
        self,
        request: &RequestPart<'_>,
        response: &ResponsePart<'_>,
        object: &mut Object<'_>,
    ) {
        if let Some(auth) = &response.auth {
            object.object("auth", |object| self.auth(auth, object));
        }
        self.mount(&request.mount, object);
        if !response.lease_id.is_empty() {
            object.object("secret", |object| self.path("lease_id", response.lease_id, object));
        }
        let lists = matches!(request.operation, "list" | "scan");
        let count_lists = lists && self.format.options.elide_list_responses;
        let rules = self.rules(request.mount.readable_response_keys, Scope::Response);
        self.body(response.data, Rules { lists, count_lists, ..rules }, object);
        let warnings = self.unless_brief(response.warnings).iter().take(TEXTS_MAX);
        let warnings: Vec<_> = warnings.map(|warning| self.message(warning)).collect();
        object.strings("warnings", strings(&warnings));
        self.path("redirect", response.redirect, object);
        if let Some(wrap) = &response.wrap {
            object.object("wrap_info", |object| self.wrap(wrap, object));
        }
    }

    fn wrap(self, wrap: &WrapPart<'_>, object: &mut Object<'_>) {
        object.number("ttl", wrap.ttl_s);
        self.secret("token", wrap.token, object);
        self.accessor("accessor", wrap.accessor, object);
        object.string("creation_time", wrap.creation_time);
        self.path("creation_path", wrap.creation_path, object);
        self.accessor("wrapped_accessor", wrap.wrapped_accessor, object);
    }

    fn unless_brief<T: Default>(self, part: T) -> T {
        if self.detail == Detail::Brief { T::default() } else { part }
    }

    fn truncate(self, text: &str) -> &str {
        truncate(
            text,
            if self.detail == Detail::Brief { BRIEF_TEXT_BYTES_MAX } else { TEXT_BYTES_MAX },
        )
    }

    fn rules<'r>(&'r self, readable: &'r [String], scope: Scope) -> Rules<'r> {
        let DeviceOptions { hmac_names: hashes_names, danger_log_raw: raw, .. } =
            *self.format.options;
        let (key, route) = (self.format.key, self.route);
        Rules { key, route, scope, readable, lists: false, count_lists: false, hashes_names, raw }
    }

    /// Hashes the quoted or bracketed parts of an error or warning, which are caller input. Paths
    /// are not quoted, so with `hash_paths` the entire message is hashed.
    fn message(self, text: &str) -> String {
        let DeviceOptions { hash_paths, danger_log_raw, .. } = *self.format.options;
        if hash_paths && !danger_log_raw && !text.is_empty() {
            return self.format.key.hash(text.as_bytes());
        }
        let (mut message, mut rest) = (String::new(), text);
        while let Some(at) = rest.find(['"', '[']).filter(|_| !danger_log_raw) {
            let (before, quoted) = rest.split_at(at + 1);
            let closing = if before.ends_with('[') { "]" } else { "\"" };
            // Match the last delimiter, because the input may contain one.
            let (input, after) = quoted.rsplit_once(closing).unwrap_or((quoted, ""));
            message.extend([before, &self.format.key.hash(input.as_bytes()), closing]);
            rest = after;
        }
        self.truncate(&(message + rest)).to_owned()
    }

    /// Writes `data`, and `data_form` if the body is a single hash.
    fn body(self, body: &[u8], rules: Rules<'_>, object: &mut Object<'_>) {
        if body.is_empty() {
            return;
        }
        let out = object.field("data");
        let form = match self.detail {
            Detail::Values => write_body(body, rules, out),
            Detail::Bodies | Detail::Brief => {
                write_single_hash(body, rules.key, out);
                Form::SingleHash("too long for one line")
            }
        };
        if let Form::SingleHash(why) = form {
            object.string("data_form", why);
        }
    }

    fn headers(self, request: &RequestPart<'_>, object: &mut Object<'_>) {
        let (Some(headers), Some(rules)) =
            (self.unless_brief(request.headers), request.header_rules)
        else {
            return;
        };
        let sent = |(name, hmac)| {
            let (_, values) = headers.iter().find(|(sent, _)| sent.eq_ignore_ascii_case(name))?;
            Some((name, values, hmac))
        };
        let mut allowed = rules.iter().filter_map(sent).peekable();
        if allowed.peek().is_none() {
            return;
        }
        object.object("headers", |object| {
            for (name, values, hmac) in allowed {
                let out = object.escaped_field(name);
                out.push(b'[');
                for (number, value) in values.iter().take(TEXTS_MAX).enumerate() {
                    if number > 0 {
                        out.push(b',');
                    }
                    match hmac {
                        true => self.format.key.write(value.as_bytes(), out),
                        false => write_string(truncate(value, TEXT_BYTES_MAX), out),
                    }
                }
                out.push(b']');
            }
        });
    }

    /// Writes a token and its accessor under these field names.
    fn token(self, names: [&'static str; 2], token: &TokenPart<'_>, object: &mut Object<'_>) {
        let options = self.format.options;
        let hashes_both = options.hmac_accessor && !options.danger_log_raw;
        let has_both = !token.text.is_empty() && !token.accessor.is_empty();
        let Some(hash) = token.hash.filter(|_| hashes_both && has_both) else {
            self.secret(names[0], token.text, object);
            return self.accessor(names[1], token.accessor, object);
        };
        let hashed = self.format.key.hash_token(hash, token.text, token.accessor);
        for (name, hashed) in names.into_iter().zip(&hashed) {
            object.field(name).extend_from_slice(hashed);
        }
    }

    fn secret(self, name: &'static str, value: &str, object: &mut Object<'_>) {
        match (value.is_empty(), self.format.options.danger_log_raw) {
            (true, _) => (),
            (false, true) => object.string(name, value),
            (false, false) => self.format.key.write(value.as_bytes(), object.field(name)),
        }
    }

    fn accessor(self, name: &'static str, value: &str, object: &mut Object<'_>) {
        match self.format.options.hmac_accessor {
            true => self.secret(name, value, object),
            false => object.string(name, value),
        }
    }

    fn path(self, name: &'static str, value: &str, object: &mut Object<'_>) {
        // A long path must not keep a request out of a device with short lines, such as syslog.
        let is_too_long =
            self.detail == Detail::Brief && value.len() > self.format.line_bytes_max / 15;
        match self.format.options.hash_paths || is_too_long {
            true => self.secret(name, value, object),
            false => object.string(name, value),
        }
    }
}

fn strings(strings: &[String]) -> impl Iterator<Item = &str> {
    strings.iter().map(String::as_str)
}

const LINE_BYTES_USUAL: usize = 1536;
