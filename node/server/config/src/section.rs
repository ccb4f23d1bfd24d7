//! Typed access to a configuration block. Keys that are never read are reported as unknown.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use conclave_hcl::{Body, Item, Value};
use conclave_system::text::parse_boolean;

use crate::source::Source;
use crate::{ConfigError, Location, Overrides, template};

/// A block, or the top level of all files.
pub(crate) struct Section {
    dotted_path: String,
    start: Location,
    values: BTreeMap<String, Vec<Occurrence>>,
    /// The location of each key, kept after it is read.
    locations: BTreeMap<String, Location>,
    known: BTreeSet<String>,
}

/// One occurrence of a key.
struct Occurrence {
    value: Value,
    location: Location,
    /// Orders the values of one key across files.
    file_number: usize,
}

impl Section {
    /// Merges all files. Later scalars and single blocks win; repeatable blocks accumulate.
    pub(crate) fn root(texts: Vec<(Arc<Source>, Body)>, start: Location) -> Self {
        let mut root = Self::empty(String::new(), start);
        for (file_number, (source, body)) in texts.into_iter().enumerate() {
            root.add(&source, body, file_number);
        }
        root
    }

    pub(crate) fn empty(dotted_path: String, start: Location) -> Self {
        let (values, locations, known) = Default::default();
        Self { dotted_path, start, values, locations, known }
    }

    /// `a "b" { … }` counts as `a { b { … } }`.
    fn add(&mut self, source: &Arc<Source>, body: Body, file_number: usize) {
        for Item { mut keys, value, position } in body.items {
            let inner = keys.split_off(1);
            let Some(first) = keys.pop() else { continue };
            let value = match inner.first().map(|key| key.position) {
                None => value,
                Some(position) => {
                    Value::Object(Body { items: vec![Item { keys: inner, value, position }] })
                }
            };
            let location = Location::new(source, position);
            self.locations.insert(first.text.clone(), location.clone());
            self.values.entry(first.text).or_default().push(Occurrence {
                value,
                location,
                file_number,
            });
        }
    }

    /// Replaces values with those of flags and environment variables. `prefix` selects the
    /// overrides of this block.
    pub(crate) fn apply(&mut self, overrides: &Overrides, prefix: &str) {
        for (key, value, origin) in overrides.below(prefix) {
            self.take_all(key);
            let location = Location::without_position(Source::new(origin, Path::new(""), true));
            self.locations.insert(key.to_owned(), location.clone());
            let value = Value::String(value.to_owned());
            self.values.insert(
                key.to_owned(),
                vec![Occurrence { value, location, file_number: usize::MAX }],
            );
        }
    }

    /// Moves `other_key` of `other` here as `key`, unless `key` is set.
    pub(crate) fn adopt(&mut self, key: &str, other: &mut Self, other_key: &str) {
        let given = other.take_all(other_key);
        if !given.is_empty() && !self.has_any(&[key]) {
            self.locations.insert(key.to_owned(), other.location(other_key));
            self.values.insert(key.to_owned(), given);
        }
    }

    /// The dotted path of `key`, or of the section if `key` is empty.
    pub(crate) fn key(&self, key: &str) -> String {
        match (self.dotted_path.is_empty(), key.is_empty()) {
            (true, _) => key.to_owned(),
            (false, true) => self.dotted_path.clone(),
            (false, false) => format!("{}.{key}", self.dotted_path),
        }
    }

    /// The location of `key`, or of the section if it is absent.
    pub(crate) fn location(&self, key: &str) -> Location {
        self.locations.get(key).unwrap_or(&self.start).clone()
    }

    pub(crate) fn invalid(&self, key: &str, expected: impl Into<String>) -> ConfigError {
        ConfigError::Wrong {
            place: self.location(key),
            key: self.key(key),
            expected: expected.into(),
        }
    }

    /// The error for a required key that is absent or misspelled.
    pub(crate) fn missing(&self, key: &str, expected: &'static str) -> ConfigError {
        let is_misspelling = |other: &str, given: &Occurrence| {
            given.location.is_strict() && nearest(other, [key]).is_some()
        };
        match self.unread().find(|(other, given)| is_misspelling(other, given)) {
            Some((other, given)) => ConfigError::Unknown {
                place: given.location.clone(),
                key: self.key(other),
                nearest: Some(key.to_owned()),
            },
            None => {
                ConfigError::Missing { place: self.start.clone(), key: self.key(key), expected }
            }
        }
    }

    pub(crate) fn unsupported(&self, key: &str, reason: &'static str) -> ConfigError {
        ConfigError::Unsupported { place: self.location(key), key: self.key(key), reason }
    }

    /// Removes all occurrences of `key`.
    fn take_all(&mut self, key: &str) -> Vec<Occurrence> {
        self.recognize(key);
        self.values.remove(key).unwrap_or_default()
    }

    /// Marks `key` as known and merges its case variants into it: `API_ADDR` and `ApiAddr` are both
    /// `api_addr`, as in Vault.
    fn recognize(&mut self, key: &str) {
        #[cfg(test)]
        super::tests::record_key(&self.dotted_path, key);
        self.known.insert(key.to_owned());
        let joined = key.replace('_', "");
        let is_variant = |other: &String| {
            other != key && (other.eq_ignore_ascii_case(key) || other.eq_ignore_ascii_case(&joined))
        };
        for variant in self.keys().into_iter().filter(is_variant) {
            let given = self.values.remove(&variant).unwrap_or_default();
            let all = self.values.entry(key.to_owned()).or_default();
            all.extend(given);
            all.sort_by_key(|given| given.file_number);
            self.locations.extend(all.last().map(|last| (key.to_owned(), last.location.clone())));
        }
    }

    /// Removes the single value of `key`. An empty string or `null` counts as absent.
    pub(crate) fn take(&mut self, key: &str) -> Result<Option<Value>, ConfigError> {
        let mut given = self.take_all(key);
        let Some(last) = given.pop() else { return Ok(None) };
        if let Some(first) =
            given.iter().find(|first| first.location.is_in_same_file(&last.location))
            && last.location.is_strict()
        {
            return Err(ConfigError::Twice {
                place: last.location.clone(),
                key: self.key(key),
                first: first.location.clone(),
            });
        }
        Ok(Some(last.value).filter(|value| value.as_str() != Some("")))
    }

    pub(crate) fn string(&mut self, key: &str) -> Result<Option<String>, ConfigError> {
        match self.take(key)? {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text)),
            Some(Value::Number(number)) => Ok(Some(number.as_str().to_owned())),
            Some(_) => Err(self.invalid(key, "a string")),
        }
    }

    /// A keyword, in lower case.
    pub(crate) fn keyword(&mut self, key: &str) -> Result<Option<String>, ConfigError> {
        Ok(self.string(key)?.map(|text| text.trim().to_ascii_lowercase()))
    }

    /// An address or URL, with its `{{ … }}` templates evaluated.
    pub(crate) fn address(&mut self, key: &str) -> Result<Option<String>, ConfigError> {
        let Some(text) = self.string(key)? else { return Ok(None) };
        let rendered = template::render(text.trim()).map_err(|reason| {
            self.invalid(key, format!("an address, or a template that yields one ({reason})"))
        });
        rendered.map(Some)
    }

    /// A list of strings, each of which may hold several items separated by commas.
    pub(crate) fn items(&mut self, key: &str) -> Result<Vec<String>, ConfigError> {
        let lists = self.strings(key)?;
        let items = lists.iter().flat_map(|list| list.split(','));
        Ok(items.map(|item| item.trim().to_owned()).collect())
    }

    /// The path of a file to read. Vault resolves it from the working directory, so that is tried
    /// if the file is not next to the configuration.
    pub(crate) fn input_file(&mut self, key: &str) -> Result<Option<PathBuf>, ConfigError> {
        let Some(text) = self.string(key)? else { return Ok(None) };
        let (path, relative) = (self.location(key).base().join(&text), PathBuf::from(text));
        Ok(Some(if !path.exists() && relative.is_file() { relative } else { path }))
    }

    /// A limit within `range`. Zero selects the default; a negative or larger number selects the
    /// highest limit.
    pub(crate) fn limit(
        &mut self,
        key: &str,
        range: std::ops::RangeInclusive<u64>,
    ) -> Result<Option<u64>, ConfigError> {
        let Some(value) = self.take(key)? else { return Ok(None) };
        match as_integer(&value).map(|number| u64::try_from(number).unwrap_or(u64::MAX)) {
            Some(0) => Ok(None),
            Some(number) if number >= *range.start() => Ok(Some(number.min(*range.end()))),
            _ => Err(self.invalid(
                key,
                format!("an integer of at least {}, or 0 for the default", range.start()),
            )),
        }
    }

    /// A list of strings, or a single string.
    pub(crate) fn strings(&mut self, key: &str) -> Result<Vec<String>, ConfigError> {
        let values = match self.take(key)? {
            Some(Value::List(elements)) => elements.into_iter().map(|one| one.value).collect(),
            one => Vec::from_iter(one),
        };
        let texts = values.iter().map(|value| value.as_str().map(str::to_owned));
        texts.collect::<Option<_>>().ok_or_else(|| self.invalid(key, "a list of strings"))
    }

    /// The unread keys.
    pub(crate) fn keys(&self) -> Vec<String> {
        self.values.keys().cloned().collect()
    }

    /// A path, resolved against the directory of its file.
    pub(crate) fn path(&mut self, key: &str) -> Result<Option<PathBuf>, ConfigError> {
        let text = self.string(key)?;
        Ok(text.map(|text| self.location(key).base().join(text)))
    }

    /// A boolean, quoted or not.
    pub(crate) fn boolean(&mut self, key: &str) -> Result<Option<bool>, ConfigError> {
        let Some(value) = self.take(key)? else { return Ok(None) };
        match as_boolean(&value) {
            Some(flag) => Ok(Some(flag)),
            None => Err(self.invalid(key, "true or false")),
        }
    }

    /// An integer in `range`, quoted or not.
    pub(crate) fn integer(
        &mut self,
        key: &str,
        range: std::ops::RangeInclusive<u64>,
    ) -> Result<Option<u64>, ConfigError> {
        let Some(value) = self.take(key)? else { return Ok(None) };
        let number = as_integer(&value).and_then(|number| u64::try_from(number).ok());
        match number.filter(|number| range.contains(number)) {
            Some(number) => Ok(Some(number)),
            None => {
                Err(self
                    .invalid(key, format!("an integer from {} to {}", range.start(), range.end())))
            }
        }
    }

    /// A duration: a number of seconds, or a string like `90s`, `1.5h` or `1h30m`. Zero selects the
    /// default.
    pub(crate) fn duration(&mut self, key: &str) -> Result<Option<Duration>, ConfigError> {
        self.take(key)?.map_or(Ok(None), |value| self.to_duration(key, &value))
    }

    /// Like [`Self::duration`], for a value that was already taken.
    pub(crate) fn to_duration(
        &self,
        key: &str,
        value: &Value,
    ) -> Result<Option<Duration>, ConfigError> {
        let duration = match value {
            Value::Number(number) => {
                number.as_i64().and_then(|seconds| seconds.try_into().ok()).map(Duration::from_secs)
            }
            Value::String(text) => conclave_duration::parse(text.trim()),
            _ => None,
        };
        match duration.filter(|duration| *duration <= DURATION_MAX) {
            Some(duration) => Ok(Some(duration).filter(|duration| !duration.is_zero())),
            None => Err(self.invalid(key, "a duration like \"90s\", \"500ms\", \"2m\" or \"1h\"")),
        }
    }

    /// A single block. A later file's block replaces an earlier one.
    pub(crate) fn section(&mut self, key: &str) -> Result<Option<Self>, ConfigError> {
        self.keep_latest(key);
        let mut found = self.sections(key)?;
        match found.len() {
            0 | 1 => Ok(found.pop()),
            _ => Err(self.invalid(key, "one object")),
        }
    }

    /// Keeps only the occurrences of `key` in the last file that has it.
    pub(crate) fn keep_latest(&mut self, key: &str) {
        self.recognize(key);
        let Some(given) = self.values.get_mut(key) else { return };
        let Some(last) = given.last().map(|last| last.location.clone()) else { return };
        given.retain(|one| one.location.is_in_same_file(&last));
    }

    /// Any number of blocks, or a list of them.
    pub(crate) fn sections(&mut self, key: &str) -> Result<Vec<Self>, ConfigError> {
        let given = self.take_all(key);
        self.objects(key, given)
    }

    /// A block with arbitrary keys. Numbers become strings, which preserves octal digits.
    pub(crate) fn values(
        &mut self,
        key: &str,
    ) -> Result<BTreeMap<String, serde_json::Value>, ConfigError> {
        let mut values = BTreeMap::new();
        for section in self.sections(key)? {
            for (name, mut given) in section.values {
                values.extend(given.pop().map(|given| (name, into_json(given.value))));
            }
        }
        Ok(values)
    }

    /// Whether any of `keys` is set.
    pub(crate) fn has_any(&mut self, keys: &[&str]) -> bool {
        keys.iter().for_each(|key| self.recognize(key));
        keys.iter().any(|key| self.values.contains_key(*key))
    }

    /// Treats each key as the label of a nested block.
    pub(crate) fn into_labelled(mut self) -> Result<Vec<(String, Self)>, ConfigError> {
        let mut blocks = Vec::new();
        for (label, given) in std::mem::take(&mut self.values) {
            let inner = self.objects(&label, given)?;
            blocks.extend(inner.into_iter().map(|section| (label.clone(), section)));
        }
        Ok(blocks)
    }

    /// Labelled blocks, such as `listener "tcp" { … }`. In JSON they can be `{"tcp": {…}}`,
    /// `{"tcp": [{…}, {…}]}` or `[{"tcp": {…}}, …]`.
    pub(crate) fn labelled(&mut self, key: &str) -> Result<Vec<(String, Self)>, ConfigError> {
        let mut blocks = Vec::new();
        for outer in self.sections(key)? {
            let inner = outer.into_labelled()?.into_iter();
            blocks.extend(inner.map(|(label, section)| (label.to_ascii_lowercase(), section)));
        }
        Ok(blocks)
    }

    /// Converts occurrences to sections. Each must be an object or a list of objects.
    fn objects(&self, key: &str, given: Vec<Occurrence>) -> Result<Vec<Self>, ConfigError> {
        let mut bodies = Vec::new();
        for Occurrence { value, location, .. } in given {
            match value {
                Value::Object(body) => bodies.push((body, location)),
                Value::List(elements) => {
                    for element in elements {
                        let location = Location::new(location.source(), element.position);
                        let Value::Object(body) = element.value else {
                            return Err(self.invalid(key, OBJECTS));
                        };
                        bodies.push((body, location));
                    }
                }
                Value::String(text) if text.is_empty() => {}
                _ => return Err(self.invalid(key, OBJECTS)),
            }
        }
        let numbered = bodies.len() > 1;
        let sections = bodies.into_iter().enumerate().map(|(number, (body, location))| {
            let dotted_path = self.key(key);
            let dotted_path =
                if numbered { format!("{dotted_path}[{number}]") } else { dotted_path };
            let source = Arc::clone(location.source());
            let mut section = Self::empty(dotted_path, location);
            section.add(&source, body, 0);
            section
        });
        Ok(sections.collect())
    }

    /// Accepts a key that has no effect. If there is a `reason`, warns unless the key is empty or
    /// false.
    pub(crate) fn ignore(&mut self, key: &str, reason: Option<&str>, warnings: &mut Vec<String>) {
        let given = self.take_all(key);
        let is_enabled = |given: &Occurrence| {
            given.value.as_str() != Some("") && as_boolean(&given.value) != Some(false)
        };
        if let (Some(reason), true) = (reason, given.iter().any(is_enabled)) {
            warnings.push(format!("`{}` has no effect: {reason}", self.key(key)));
        }
    }

    /// The unread keys, in source order.
    fn unread(&self) -> impl Iterator<Item = (&str, &Occurrence)> {
        let mut left: Vec<_> = self
            .values
            .iter()
            .filter_map(|(key, given)| Some((key.as_str(), given.first()?)))
            .collect();
        left.sort_by_key(|(_, given)| given.location.position());
        left.into_iter()
    }

    /// Warns about each unknown key. In HCL, a misspelling of a known key is an error instead,
    /// because the intended setting may be security-relevant.
    pub(crate) fn finish(self, warnings: &mut Vec<String>) -> Result<(), ConfigError> {
        for (key, given) in self.unread() {
            // Ignoring it would let a node hold keys that was meant to have none.
            if nearest(key, ["tiebreaker"]).is_some() && as_boolean(&given.value) != Some(false) {
                return Err(self.unsupported(key, "set `tiebreaker` in the `storage` block"));
            }
            let nearest = nearest(key, self.known.iter().map(String::as_str));
            let key = self.key(key);
            if given.location.is_strict() && nearest.is_some() {
                let nearest = nearest.map(str::to_owned);
                return Err(ConfigError::Unknown { place: given.location.clone(), key, nearest });
            }
            warnings.push(match nearest {
                Some(nearest) => {
                    format!("unknown key `{key}` is ignored; did you mean `{nearest}`?")
                }
                None => format!("unknown key `{key}` is ignored"),
            });
        }
        Ok(())
    }
}

fn as_boolean(value: &Value) -> Option<bool> {
    match value {
        Value::Bool(flag) => Some(*flag),
        Value::Number(number) => number.as_i64().map(|number| number != 0),
        Value::String(text) => parse_boolean(text),
        _ => None,
    }
}

fn as_integer(value: &Value) -> Option<i64> {
    match value {
        Value::Number(number) => number.as_i64(),
        Value::String(text) => text.trim().parse().ok(),
        _ => None,
    }
}

fn into_json(value: Value) -> serde_json::Value {
    match value {
        Value::String(text) => text.into(),
        Value::Number(number) => number.as_str().into(),
        Value::Bool(flag) => flag.into(),
        Value::List(elements) => elements.into_iter().map(|one| into_json(one.value)).collect(),
        Value::Object(_) => serde_json::json!({}),
    }
}

/// The name of which `key` is probably a misspelling.
fn nearest<'a>(key: &str, names: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let edits = |name: &&str| strsim::damerau_levenshtein(&key.to_ascii_lowercase(), name);
    let is_close = |name: &&str| edits(name) <= (name.len() / 4).min(EDITS_MAX);
    names.into_iter().filter(is_close).min_by_key(edits)
}

const OBJECTS: &str = "an object or an array of objects";
const EDITS_MAX: usize = 2;
/// About 290 years, as in Go. Sums of such durations cannot overflow.
const DURATION_MAX: Duration = Duration::from_nanos(i64::MAX.unsigned_abs());
