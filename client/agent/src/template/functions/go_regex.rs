//! Compiles regular expressions in Go's syntax, where it differs from that of the `regex` crate.

use std::sync::LazyLock;

use regex::{Captures, Regex};

pub(super) fn compile(pattern: &str) -> Option<Regex> {
    Regex::new(&translate(pattern, &TOKEN)).ok()
}

fn translate(text: &str, tokens: &Regex) -> String {
    let token = |found: &Captures| match (found.name("quoted"), found.name("class")) {
        (Some(quoted), _) => regex::escape(quoted.as_str()),
        (_, Some(class)) => format!("[{}]", translate(class.as_str(), &CLASS_TOKEN)),
        _ => equivalent(&found[0]).to_owned(),
    };
    tokens.replace_all(text, token).into_owned()
}

/// Go's shorthand classes are ASCII, and fewer of its characters are operators.
fn equivalent(token: &str) -> &str {
    match token {
        r"\d" => "[0-9]",
        r"\D" => "[^0-9]",
        r"\w" => "[0-9A-Za-z_]",
        r"\W" => "[^0-9A-Za-z_]",
        r"\s" => r"[\t\n\f\r ]",
        r"\S" => r"[^\t\n\f\r ]",
        r"\b" => r"(?-u:\b)",
        r"\B" => r"(?-u:\B)",
        r"\<" => "<",
        r"\>" => ">",
        "{" => r"\{",
        "[" => r"\[",
        "&" => r"\&",
        "~" => r"\~",
        same => same,
    }
}

static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r"(?sx)
          \\Q (?<quoted> .*? ) (?: \\E | $ )
        | \[ (?<class> \^? \]? (?: \[:\^?[a-z]+:\] | \\. | [^\]] )* ) \]
        | \\[pPx]\{ | \\.
        | \{ (?: [0-9]+ ,? [0-9]* \} )?";
    Regex::new(pattern).expect("the pattern is valid")
});

static CLASS_TOKEN: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\[:\^?[a-z]+:\]|\\.|[\[&~]").expect("the pattern is valid"));
