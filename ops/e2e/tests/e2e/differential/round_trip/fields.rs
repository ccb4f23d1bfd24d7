//! Writes each field of one route in every way, and compares what the servers return and store.
//!
//! | case | the write |
//! |---|---|
//! | `empty` | creates the object with the field's empty value |
//! | `updated` | then sets the field |
//! | `set` | creates the object with the field |
//! | `null`, `omitted`, `cleared` | then sends `null`, no such field, or the empty value |
//!
//! Keys, values and the order of lists must be equal. `null` equals an empty list or object. Conclave may
//! return keys that Vault does not know.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Difference;
use super::area::{Area, Body, Mount, Route};
use super::openapi::{self, Documents, fill};
use super::pair::{Pair, status_difference, summary};
use crate::differential::compare::Response;

pub(super) struct RoundTrip<'a, 's> {
    mount: &'a Mount,
    route: &'a Route,
    common: &'a Route,
    documents: &'a Documents,
    pair: &'a mut Pair<'s>,
    write_path: String,
    read_path: String,
    /// The keys that Vault declares or has returned.
    vault_keys: BTreeSet<String>,
    /// Differing values that are in `found`. Each is reported for the first case that shows it.
    reported: BTreeSet<String>,
    found: Vec<Difference>,
}

/// The responses to a write and to the read after it, Vault's first.
struct Outcome {
    written: [Response; 2],
    read: [Response; 2],
}

impl<'a, 's> RoundTrip<'a, 's> {
    pub(super) fn new(
        mount: &'a Mount,
        route: &'a Route,
        common: &'a Area,
        documents: &'a Documents,
        pair: &'a mut Pair<'s>,
    ) -> Self {
        let name = route.name.as_deref().unwrap_or("sample");
        Self {
            mount,
            route,
            common: &common.mounts[0].routes[0],
            documents,
            pair,
            write_path: fill(&route.path, name),
            read_path: fill(route.read.as_ref().unwrap_or(&route.path), name),
            vault_keys: documents.vault_fields(&route.path),
            reported: BTreeSet::new(),
            found: Vec::new(),
        }
    }

    pub(super) fn run(&mut self) -> anyhow::Result<Vec<Difference>> {
        self.reset()?;
        let read = self.pair.send("GET", &self.read_path, &Body::new())?;
        self.compare_responses("object/absent", "", &read);
        let created = self.write(&self.route.base)?;
        let is_refused = created.written[0].status >= 300;
        if is_refused {
            self.report(
                "object/created/refused",
                format!("Vault {}", summary(&created.written[0])),
            );
        }
        if is_refused || !self.compare("object/created", &created) {
            return Ok(std::mem::take(&mut self.found));
        }
        let unknown = self.write(&with(&self.route.base, "no_such_field", "x".into()))?;
        if unknown.written.each_ref().map(|response| warns_of(response, "no_such_field"))
            == [true, false]
        {
            self.report("object/unknown/warning", "only Vault warns of an unknown field".into());
        }
        self.compare("object/unchanged", &self.write(&Body::new())?);

        let mut fields = self.documents.fields(&self.route.path);
        fields.extend(self.route.samples.keys().map(|name| (name.clone(), Value::Null)));
        for (name, schema) in fields.iter().filter(|(name, _)| !self.route.omitted.contains(name)) {
            let (sample, base) = self.sample(name, schema, &created);
            self.try_field(name, sample, &base, &created)?;
        }
        self.reset()?;
        Ok(std::mem::take(&mut self.found))
    }

    /// A value that is not the field's default, and the body to send it with.
    fn sample(&self, name: &str, schema: &Value, created: &Outcome) -> (Value, Body) {
        let mut base = self.route.base.clone();
        let listed = self.route.samples.get(name);
        let listed = listed.or(self.common.samples.get(name).filter(|_| !base.contains_key(name)));
        let sample = match (listed, base.get(name), &created.read[0].body["data"][name]) {
            (Some((value, _)), ..) | (None, Some(value), _) => value.clone(),
            (None, None, Value::Bool(default)) => (!default).into(),
            _ => openapi::sample(schema),
        };
        base.extend(listed.into_iter().flat_map(|(_, others)| others.clone()));
        base.retain(|key, value| key != name && !value.is_null());
        (sample, base)
    }

    fn try_field(
        &mut self,
        name: &str,
        sample: Value,
        base: &Body,
        created: &Outcome,
    ) -> anyhow::Result<()> {
        let empty = with(base, name, openapi::empty(&sample));
        let full = with(base, name, sample);
        self.reset()?;
        let set = self.write(&full)?;
        let [vault, conclave] = &set.written;
        let is_unknown = !self.vault_keys.contains(name)
            && !self.route.base.contains_key(name)
            && self.stable(set.data(0)) == self.stable(created.data(0));
        if is_unknown || LACKING.iter().any(|text| vault.body["errors"].to_string().contains(text))
        {
            let is_silent = conclave.status < 300 && conclave.body["warnings"].is_null();
            if is_silent && self.stable(set.data(1)) == self.stable(created.data(1)) {
                self.report(&format!("{name}/set/ignored"), "neither stored nor warned of".into());
            }
            return Ok(());
        }
        if vault.status >= 400 && conclave.status >= 400 {
            self.report(
                &format!("{name}/set/refused"),
                format!("by both; Vault {}", summary(vault)),
            );
        } else if self.compare(&format!("{name}/set"), &set) {
            let null = with(base, name, Value::Null);
            for (case, body) in [("null", &null), ("omitted", base), ("cleared", &empty)] {
                let outcome = self.write(body)?;
                self.compare(&format!("{name}/{case}"), &outcome);
                let has_changed =
                    |side| self.stable(outcome.data(side)) != self.stable(set.data(side));
                if case != "cleared" && (has_changed(0) || has_changed(1)) {
                    self.pair.send("POST", &self.write_path, &full)?;
                }
            }
        }
        self.reset()?;
        let is_alike = self.compare(&format!("{name}/empty"), &self.write(&empty)?);
        if is_alike && vault.status < 300 && conclave.status < 300 {
            self.compare(&format!("{name}/updated"), &self.write(&full)?);
        }
        Ok(())
    }

    /// Deletes the object, or else replaces its mount. A built-in setting keeps its last value.
    fn reset(&mut self) -> anyhow::Result<()> {
        if self.route.name.is_none() && self.documents.serves("DELETE", &self.route.path) {
            let responses = self.pair.send("DELETE", &self.write_path, &Body::new())?;
            if responses.iter().all(|response| response.status < 300 || response.status == 404) {
                return Ok(());
            }
        }
        if self.mount.switch().is_some() { self.pair.mount(self.mount) } else { Ok(()) }
    }

    fn write(&self, body: &Body) -> anyhow::Result<Outcome> {
        let written = self.pair.send("POST", &self.write_path, body)?;
        Ok(Outcome { written, read: self.pair.send("GET", &self.read_path, &Body::new())? })
    }

    /// Returns whether the servers agree on whether the write is valid.
    fn compare(&mut self, case: &str, outcome: &Outcome) -> bool {
        let [theirs, ours] = outcome.written.each_ref().map(|response| response.status < 300);
        if theirs != ours {
            let detail = status_difference(&outcome.written).unwrap_or_default();
            self.report(&format!("{case}/status"), detail);
            return false;
        }
        self.compare_responses(case, "", &outcome.read);
        self.compare_responses(case, "response.", &outcome.written);
        true
    }

    fn compare_responses(&mut self, case: &str, prefix: &str, responses: &[Response; 2]) {
        if let Some(detail) = status_difference(responses) {
            if self.reported.insert(format!("{prefix} {detail}")) {
                self.report(&format!("{case}/{prefix}status"), detail);
            }
            return;
        }
        let [theirs, ours] =
            responses.each_ref().map(|response| self.stable(&response.body["data"]));
        self.vault_keys.extend(theirs.keys().cloned());
        for key in self.vault_keys.clone() {
            let [theirs, ours] = [&theirs, &ours].map(|data| data.get(&key));
            if !is_alike(theirs, ours) {
                let [theirs, ours] =
                    [theirs, ours].map(|value| value.map_or("nothing".into(), Value::to_string));
                let detail = format!("Vault {theirs:.300}, Conclave {ours:.300}");
                if self.reported.insert(format!("{key} {detail}")) {
                    self.report(&format!("{case}/{prefix}{key}"), detail);
                }
            }
        }
    }

    /// The data with nested objects flattened to `outer.inner`, and without volatile values.
    fn stable(&self, data: &Value) -> Body {
        let mut flat = Body::new();
        for (key, value) in data.as_object().into_iter().flatten() {
            if self.route.volatile.contains(key) || self.common.volatile.contains(key) {
                flat.insert(key.clone(), "volatile".into());
            } else if NESTED.contains(&key.as_str()) && value.is_object() {
                let inner = self.stable(value).into_iter();
                flat.extend(inner.map(|(inner, value)| (format!("{key}.{inner}"), value)));
            } else {
                flat.insert(key.clone(), value.clone());
            }
        }
        flat
    }

    fn report(&mut self, id: &str, detail: String) {
        self.found.push(Difference::new(&self.route.path, id, detail));
    }
}

impl Outcome {
    fn data(&self, side: usize) -> &Value {
        &self.read[side].body["data"]
    }
}

fn with(base: &Body, name: &str, value: Value) -> Body {
    let mut body = base.clone();
    body.insert(name.to_owned(), value);
    body
}

fn warns_of(response: &Response, field: &str) -> bool {
    let warnings = response.body["warnings"].as_array().into_iter().flatten();
    let mut warnings = warnings.filter_map(Value::as_str);
    warnings.any(|warning| warning.contains("unrecognized parameters") && warning.contains(field))
}

fn is_alike(theirs: Option<&Value>, ours: Option<&Value>) -> bool {
    match (theirs, ours) {
        (Some(Value::Null), Some(other)) | (Some(other), Some(Value::Null)) => {
            other.is_null()
                || (other.is_array() || other.is_object()) && *other == openapi::empty(other)
        }
        (Some(Value::Number(theirs)), Some(Value::Number(ours))) => {
            theirs.as_f64() == ours.as_f64()
        }
        _ => theirs == ours,
    }
}

/// Objects whose members are compared one by one.
const NESTED: [&str; 2] = ["config", "connection_details"];

/// Vault's errors for a field that it does not implement. Only Conclave is checked for such a field.
const LACKING: [&str; 4] = ["community edition", "Enterprise", "enterprise", "unknown fields"];
