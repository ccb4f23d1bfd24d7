//! Parses `key=value`, `key=@file`, `key=-`, `@file.json` and `-` into one JSON object.

use std::io::{self, Read, Write};

use conclave_formats::{input, numbers};
use serde_json::{Map, Value};

use crate::Error;

/// Standard input, or a test's replacement.
pub trait Input: Read {
    /// Whether a value must be asked for with a prompt.
    fn is_terminal(&self) -> bool {
        false
    }
}

impl Input for io::Stdin {
    fn is_terminal(&self) -> bool {
        io::IsTerminal::is_terminal(self)
    }
}

impl Input for &[u8] {}

/// Asks for a value on the terminal, without echo.
pub fn prompt(key: &str) -> io::Result<String> {
    conclave_platform::read_hidden(&format!("Value of {key} (will be hidden): "))
}

/// Parses the arguments after a path. A repeated key makes a list. `stdin` is read at most once.
///
/// The content of `key=@file` and `key=-` is decoded as text and loses its byte order mark.
pub fn parse(arguments: &[String], stdin: impl Input) -> Result<Map<String, Value>, Error> {
    parse_with(arguments, stdin, |bytes| input::decode(&bytes))
}

/// Like [`parse`], for a secret: the content of `key=@file` and `key=-` is kept byte for byte.
pub fn parse_exact(arguments: &[String], stdin: impl Input) -> Result<Map<String, Value>, Error> {
    parse_with(arguments, stdin, |bytes| {
        let is_utf16 = matches!(bytes[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
        let found = if is_utf16 { "UTF-16" } else { "not UTF-8 text" };
        String::from_utf8(bytes).map_err(|_| {
            io::Error::other(format!("it is {found}; save it as UTF-8 or encode it as base64"))
        })
    })
}

fn parse_with(
    arguments: &[String],
    stdin: impl Input,
    decode_value: fn(Vec<u8>) -> io::Result<String>,
) -> Result<Map<String, Value>, Error> {
    let (is_terminal, mut stdin) = (stdin.is_terminal(), Some(stdin));
    // `None` is standard input.
    let mut read = |file: Option<&str>, decode: fn(Vec<u8>) -> io::Result<String>| {
        let bytes = match (file, stdin.take_if(|_| file.is_none())) {
            (Some(path), _) => std::fs::read(path),
            (None, Some(mut stdin)) => {
                let mut bytes = Vec::new();
                stdin.read_to_end(&mut bytes).map(|_| bytes)
            }
            (None, None) => Err(io::Error::other("it can be used for one value only")),
        };
        bytes.and_then(decode)
    };
    let mut object = Map::new();
    // An unset shell variable in quotes leaves an empty argument.
    for argument in arguments.iter().filter(|argument| !argument.is_empty()) {
        match argument.split_once('=') {
            _ if argument == "-" || argument.starts_with('@') => {
                let file = argument.strip_prefix('@');
                let source = file.unwrap_or(STDIN);
                let json = read(file, |bytes| input::decode(&bytes))
                    .map_err(|error| Error(format!("cannot read {source}: {error}")))?;
                object.extend(object_from(&json, source)?);
            }
            Some(("", _)) | None => return Err(malformed(argument)),
            Some((key, value)) => {
                let failed = |error| Error(format!("cannot read {STDIN}: {error}"));
                let value = match value.strip_prefix('@') {
                    None if value == "-" && is_terminal => prompt(key).map_err(failed)?,
                    None if value == "-" => {
                        let text = read(None, decode_value).map_err(failed)?;
                        if text.is_empty() {
                            // A command that fails in a pipeline prints nothing.
                            let _ = writeln!(
                                io::stderr(),
                                "warning: {key} is empty: {STDIN} had no data"
                            );
                        }
                        text
                    }
                    Some(path) => {
                        read(Some(path), decode_value).map_err(|it| unreadable(key, path, &it))?
                    }
                    // A literal leading `@` is written `\@`.
                    None if value.starts_with("\\@") => value[1..].to_owned(),
                    None => value.to_owned(),
                };
                add(&mut object, key, Value::String(value));
            }
        }
    }
    Ok(object)
}

/// The name of a file that does not exist may be a secret that starts with `@`.
fn unreadable(key: &str, path: &str, error: &io::Error) -> Error {
    Error(if std::path::Path::new(path).exists() {
        format!("cannot read {path}: {error}")
    } else {
        format!("cannot read the file for {key}: {error}; write a literal @ as '{key}=\\@...'")
    })
}

const STDIN: &str = "standard input";

/// Inserts a value, or appends it to a list if the key is repeated.
fn add(object: &mut Map<String, Value>, key: &str, value: Value) {
    match object.get_mut(key) {
        None => drop(object.insert(key.to_owned(), value)),
        Some(Value::Array(items)) => items.push(value),
        Some(one) => *one = Value::Array(vec![one.take(), value]),
    }
}

/// Parses the `key=value` values of a repeatable flag.
pub fn pairs(arguments: &[String]) -> Result<Map<String, Value>, Error> {
    let pair = |argument: &String| match argument.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), Value::from(value))),
        _ => Err(Error("invalid flag value; use -flag=key=value".into())),
    };
    arguments.iter().filter(|argument| !argument.is_empty()).map(pair).collect()
}

/// Parses a JSON object. `source` names its origin in errors.
pub fn object_from(text: &str, source: &str) -> Result<Map<String, Value>, Error> {
    match numbers::parse(text.as_bytes()) {
        Ok(Value::Object(object)) if text.trim_start().starts_with('{') => Ok(object),
        Ok(_) => Err(Error(format!("{source} must contain a JSON object"))),
        // A syntax error names its kind and position, never the text, which may be secret.
        Err(error) => Err(Error(format!("invalid JSON in {source}: {error}"))),
    }
}

/// The argument is not quoted, because it may be a secret whose key was forgotten.
fn malformed(_: &str) -> Error {
    Error("invalid argument; use key=value, key=@file, key=-, @file.json or -".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn read(arguments: &[&str], stdin: &str) -> Result<Value, String> {
        let arguments: Vec<String> =
            arguments.iter().map(|argument| (*argument).to_owned()).collect();
        match parse(&arguments, stdin.as_bytes()) {
            Ok(object) => Ok(Value::Object(object)),
            Err(failure) => Err(failure.to_string()),
        }
    }

    #[test]
    fn pairs_files_and_standard_input() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("v.json");
        std::fs::write(&file, r#"{"n": 1, "a": "file"}"#).expect("a file");
        let file = file.to_str().expect("text");
        assert_eq!(read(&["a=b", "c=d=e", "e="], ""), Ok(json!({"a": "b", "c": "d=e", "e": ""})));
        assert_eq!(read(&["a=-"], "typed\n"), Ok(json!({"a": "typed\n"})));
        assert_eq!(read(&["-", "a=b"], r#"{"x": [1]}"#), Ok(json!({"a": "b", "x": [1]})));
        assert_eq!(
            read(&[&format!("@{file}"), "a=b"], ""),
            Ok(json!({"n": 1, "a": ["file", "b"]}))
        );
        assert_eq!(read(&["a=1", "a=2", "a=3"], ""), Ok(json!({"a": ["1", "2", "3"]})));
        let text = std::fs::read_to_string(file).expect("it is there");
        assert_eq!(read(&[&format!("a=@{file}")], ""), Ok(json!({"a": text})));
        assert_eq!(read(&[r"a=\@home"], ""), Ok(json!({"a": "@home"})));
    }

    #[test]
    fn errors_do_not_quote_the_secret() {
        for arguments in [
            &["canary"][..],
            &["=canary"],
            &["a=@canary"],
            &["a=-", "b=-"],
            &["-"],
            &["@/no/such/file"],
        ] {
            let message = read(arguments, "[\"canary\"").expect_err("a mistake");
            assert!(!message.contains("canary"), "{message}");
        }
    }
}
