//! The file syntaxes of `kv import` and `kv export`.

use std::fmt;

use clap::ValueEnum;
use serde::de::{Deserialize, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use serde_saphyr::NonFiniteFloatPolicy;

use crate::{Failure, Output, numbers, output, values, yaml};

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Syntax {
    #[value(alias = "dotenv")]
    Env,
    Shell,
    Json,
    #[value(alias = "yml")]
    Yaml,
}

impl Syntax {
    /// Decides by the file's extension, or else by its first line that is not a comment.
    pub(super) fn detect(file: &str, text: &str) -> Self {
        let extension = file.rsplit_once('.').map(|(_, extension)| extension);
        extension.and_then(|extension| Self::from_str(extension, true).ok()).unwrap_or_else(|| {
            let mut lines = text.split(['\r', '\n']).map(str::trim);
            match lines.find(|line| !line.is_empty() && !line.starts_with('#')).unwrap_or_default()
            {
                line if line.starts_with('{') => Self::Json,
                line if line.starts_with("---") || line.matches([':', '=']).next() == Some(":") => {
                    Self::Yaml
                }
                _ => Self::Env,
            }
        })
    }

    pub(super) fn parse(self, text: &str, source: &str) -> Result<Map<String, Value>, Failure> {
        let fields = match self {
            Self::Json => return values::object_from(text, source),
            Self::Yaml => parse_yaml(text),
            Self::Env | Self::Shell => conclave_dotenv::parse(text).map(|assignments| {
                assignments.into_iter().map(|(name, value)| (name, value.into())).collect()
            }),
        };
        fields.map_err(|problem| Failure::local(format!("{source}: {problem}")))
    }

    /// An `env` value that not all readers can get is an error. With `is_lenient`, it is quoted
    /// for a shell, with a warning.
    pub(super) fn render(
        self,
        fields: Map<String, Value>,
        is_lenient: bool,
    ) -> Result<Output, Failure> {
        match self {
            Self::Json => return Ok(Output::new(output::pretty(&fields.into()))),
            Self::Yaml => return Ok(Output::new(yaml::document(&fields.into()))),
            Self::Env | Self::Shell => {}
        }
        let invalid = |problem| Failure::local(format!("{problem}; use -syntax=json or yaml"));
        let mut output = Output::silent();
        for (name, value) in &fields {
            let value = numbers::to_env_value(value);
            let for_shell = conclave_dotenv::line(name, &value).map_err(invalid)?;
            output.text += &match conclave_dotenv::portable_line(name, &value).map_err(invalid)? {
                _ if self == Self::Shell => format!("export {for_shell}"),
                Some(line) => line,
                None if is_lenient => {
                    output.notes +=
                        &format!("warning: {name} {NOT_PORTABLE}; it is quoted for a shell\n");
                    for_shell
                }
                None => {
                    let advice = "use -syntax=shell or json, or `conclave run`";
                    return Err(Failure::local(format!("{name} {NOT_PORTABLE}; {advice}")));
                }
            };
        }
        Ok(output)
    }
}

const NOT_PORTABLE: &str = "has a value that shells and dotenv libraries cannot read alike";

/// YAML's type inference would alter values such as `007`, `0x1F` and `1.10`. The first pass
/// therefore finds only the structure, and the second reads each scalar's text.
fn parse_yaml(text: &str) -> Result<Map<String, Value>, String> {
    let options = || {
        serde_saphyr::options! {
            strict_booleans: true,
            reject_unsupported_tags: true,
            ignore_binary_tag_for_string: true,
            non_finite_float_policy: NonFiniteFloatPolicy::AsString,
        }
    };
    let pass = |shape: Option<&Value>| {
        serde_saphyr::with_deserializer_from_str_with_options(text, options(), |yaml| {
            Verbatim(shape).deserialize(yaml)
        })
    };
    match pass(None).and_then(|shape| pass(Some(&shape))) {
        Ok(Value::Object(fields)) => Ok(fields),
        Ok(_) => Err("expected a YAML mapping".into()),
        // The parser's own message quotes the file.
        Err(error) => Err(format!(
            "line {}: invalid YAML; use one document with unique keys, and quote values that \
             contain punctuation",
            error.location().map_or(1, |location| location.line())
        )),
    }
}

/// Deserializes a value, given the result of the first pass. A number that is not valid JSON
/// becomes a string.
struct Verbatim<'a>(Option<&'a Value>);

/// The first pass records only that a scalar is a number or a string.
macro_rules! placeholders {
    ($placeholder:literal for $($visit:ident($scalar:ty)),*) => {
        $(fn $visit<E>(self, _: $scalar) -> Result<Value, E> {
            Ok($placeholder.into())
        })*
    };
}

impl<'de> DeserializeSeed<'de> for Verbatim<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, yaml: D) -> Result<Value, D::Error> {
        match self.0 {
            Some(Value::String(_)) => String::deserialize(yaml).map(Value::from),
            Some(Value::Number(_)) => String::deserialize(yaml)
                .map(|text| numbers::parse(text.as_bytes()).unwrap_or(Value::from(text))),
            _ => yaml.deserialize_any(self),
        }
    }
}

impl<'de> Visitor<'de> for Verbatim<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a YAML value")
    }

    placeholders!(0 for visit_i64(i64), visit_u64(u64), visit_i128(i128), visit_u128(u128), visit_f64(f64));
    placeholders!("" for visit_str(&str));

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut mapping: A) -> Result<Value, A::Error> {
        let mut fields = Map::new();
        while let Some(name) = mapping.next_key::<String>()? {
            let value = mapping.next_value_seed(Verbatim(self.0.map(|shape| &shape[&name])))?;
            fields.insert(name, value);
        }
        Ok(fields.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) =
            sequence.next_element_seed(Verbatim(self.0.map(|shape| &shape[items.len()])))?
        {
            items.push(item);
        }
        Ok(items.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::numbers::Exact;

    #[test]
    fn yaml_scalars_keep_their_text() {
        let text = "a: &list [007, 0x1F, 1.10, 12e999, no, true, ~, '5', 5, '', $X]\n1: {b: *list}";
        let list = r#"["007","0x1F",1.10,"12e999","no",true,null,"5",5,"","$X"]"#;
        let fields = parse_yaml(text).unwrap();
        assert_eq!(Exact(&fields["a"]).to_string(), list);
        assert_eq!(fields["1"]["b"], fields["a"]);
        for digits in ["9".repeat(30), "9".repeat(60)] {
            assert_eq!(
                numbers::to_env_value(&parse_yaml(&format!("a: {digits}")).unwrap()["a"]),
                digits
            );
        }
    }

    #[test]
    fn yaml_that_would_lose_a_value_is_refused_without_quoting_it() {
        for text in
            ["a: !canary", "a: *canary", "a: canary\na: b", "a: 1\n---\nb: canary", "canary"]
        {
            assert!(!parse_yaml(text).expect_err(text).contains("canary"));
        }
    }
}
