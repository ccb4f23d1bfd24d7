//! Reads a YAML mapping without altering its scalars.

use std::fmt;

use serde::de::{Deserialize, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use serde_saphyr::NonFiniteFloatPolicy;

use crate::numbers;

/// YAML's type inference would alter values such as `007`, `0x1F` and `1.10`. The first pass
/// therefore finds only the structure, and the second reads each scalar's text.
pub fn parse_yaml(text: &str) -> Result<Map<String, Value>, String> {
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
