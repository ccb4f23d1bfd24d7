//! The global flags, and the translation of Go-style flags (`-name value`) for clap.

use std::ffi::{OsStr, OsString};
use std::num::ParseIntError;
use std::path::PathBuf;
use std::str::FromStr;

use clap::builder::BoolishValueParser;
use clap::{Arg, ArgAction, Args};

use crate::output::Format;

/// Flags that every command takes. One dash works as well as two.
#[derive(Args, Clone, Default)]
#[command(next_help_heading = "Connection and output")]
pub struct Global {
    /// URL of a node; separate several with commas or repeat the flag. Commands for a single node
    /// use the first [env: CONCLAVE_ADDR]
    #[arg(long, global = true, value_name = "URL")]
    pub address: Vec<String>,
    /// Profile to use, or for `login` to save [env: CONCLAVE_PROFILE]
    #[arg(long, global = true, hide = true, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub profile: Option<String>,
    /// PEM file with CA certificates [default: the system's trust store] [env: CONCLAVE_CACERT]
    #[arg(long, global = true, value_name = "FILE")]
    pub ca_cert: Option<PathBuf>,
    /// Directory of PEM files with CA certificates, used without -ca-cert
    #[arg(long, global = true, hide = true)]
    pub ca_path: Option<PathBuf>,
    /// PEM file with a TLS client certificate
    #[arg(long, global = true, hide = true)]
    pub client_cert: Option<PathBuf>,
    /// PEM file with the certificate's private key
    #[arg(long, global = true, hide = true)]
    pub client_key: Option<PathBuf>,
    /// Host name to expect in the server's certificate [env: CONCLAVE_TLS_SERVER_NAME]
    #[arg(long, global = true, value_name = "NAME")]
    pub tls_server_name: Option<String>,
    /// Skip certificate verification, which allows interception [env: CONCLAVE_SKIP_VERIFY]
    #[arg(long, global = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    pub tls_skip_verify: Option<bool>,
    /// Token to use; prefer the variable, because other users can see command lines [env:
    /// CONCLAVE_TOKEN]
    #[arg(long, global = true, value_name = "TOKEN", hide_env_values = true)]
    pub token: Option<String>,
    /// Namespace of the request [env: CONCLAVE_NAMESPACE]
    #[arg(long, global = true, alias = "ns", value_name = "PATH")]
    pub namespace: Option<String>,
    /// Wrap the response in a single-use token with this TTL [env: CONCLAVE_WRAP_TTL]
    #[arg(long, global = true, value_name = "DURATION")]
    pub wrap_ttl: Option<String>,
    /// Output format [env: CONCLAVE_FORMAT]
    #[arg(long, global = true, value_enum, ignore_case = true, value_name = "FORMAT")]
    pub format: Option<Format>,
    /// URL of an agent, which takes precedence over -address
    #[arg(long, global = true, hide = true, value_name = "URL")]
    pub agent_address: Option<String>,
    /// Accepted for compatibility: redirects are never followed
    #[arg(long = "disable-redirects", global = true, hide = true)]
    pub _disable_redirects: bool,
    /// Additional HTTP header; can be repeated
    #[arg(long, global = true, hide = true, value_name = "NAME=VALUE")]
    pub header: Vec<String>,
    /// Fail instead of prompting
    #[arg(long, global = true, hide = true)]
    pub non_interactive: bool,
    /// Print an equivalent curl command instead of sending the request
    #[arg(long, global = true, hide = true)]
    pub output_curl_string: bool,
    /// Print the policy that the request needs instead of sending it
    #[arg(long, global = true, hide = true)]
    pub output_policy: bool,
}

impl std::fmt::Debug for Global {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Global").field("address", &self.address).finish_non_exhaustive()
    }
}

/// A number, or `-1`, which Vault's CLI treats as an omitted flag.
#[derive(Debug, Clone, Copy)]
pub struct Count(Option<u64>);

impl Count {
    /// The number, unless it was `-1`.
    pub fn given(self) -> Option<u64> {
        self.0
    }

    /// For flags where 0 also means omitted.
    pub fn positive(self) -> Option<u64> {
        self.0.filter(|count| *count > 0)
    }
}

impl FromStr for Count {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        (text != "-1").then(|| text.parse()).transpose().map(Self)
    }
}

/// Rewrites `-name`, `-name=value` and `-name value` as `--name` and `--name=value`, the forms that
/// clap accepts. A boolean flag may have a value, as in `-orphan=false`. Values, a lone `-` and
/// everything after `--` are unchanged.
pub fn rewrite(root: &clap::Command, arguments: Vec<OsString>) -> Vec<OsString> {
    // Track the subcommand: `-prefix` is a boolean in one command and has a value in another.
    let mut command = root;
    let mut rest = arguments.into_iter().peekable();
    let mut rewritten = Vec::from_iter(rest.next());
    while let Some(argument) = rest.next() {
        if argument == "--" {
            rewritten.push(argument);
            break;
        }
        // The destination and everything after it belong to ssh.
        if command.get_name() == "ssh" && !argument.as_encoded_bytes().starts_with(b"-") {
            rewritten.extend(["--".into(), argument]);
            break;
        }
        command = command.find_subcommand(&argument).unwrap_or(command);
        let argument = with_two_dashes(argument);
        let find = |argument: &OsStr| {
            command
                .get_arguments()
                .chain(root.get_arguments())
                .find(|flag| is_named(flag, argument))
        };
        match find(&argument) {
            Some(flag) if matches!(flag.get_action(), ArgAction::SetTrue) => {
                add_switch(&mut rewritten, flag, argument);
            }
            Some(flag) if !flag.is_require_equals_set() => {
                // After an unset shell variable, the next flag must not become the value.
                let is_value = |next: &OsString| find(&with_two_dashes(next.clone())).is_none();
                rewritten.extend(with_value(argument, || rest.next_if(is_value)));
            }
            _ => rewritten.push(argument),
        }
    }
    rewritten.extend(rest);
    rewritten
}

/// Short flags (`-f`, `-n=5`) keep their single dash.
fn with_two_dashes(argument: OsString) -> OsString {
    let is_long = match argument.as_encoded_bytes() {
        [b'-', first, second, ..] => first.is_ascii_alphabetic() && *second != b'=',
        _ => false,
    };
    let mut rewritten = OsString::from(if is_long { "-" } else { "" });
    rewritten.push(argument);
    rewritten
}

/// Whether `argument` is `flag` under any of its names, with or without a value.
fn is_named(flag: &Arg, argument: &OsStr) -> bool {
    let argument = argument.to_string_lossy();
    let name = argument.split('=').next().unwrap_or_default();
    let mut long = flag.get_long().into_iter().chain(flag.get_all_aliases().unwrap_or_default());
    long.any(|long| name == format!("--{long}"))
        || flag.get_short().is_some_and(|character| name == format!("-{character}"))
}

/// `--name=true` becomes `--name`. `--name=false` removes the flag's earlier occurrences.
fn add_switch(rewritten: &mut Vec<OsString>, flag: &Arg, argument: OsString) {
    match argument.to_str().and_then(|text| text.split_once('=')) {
        Some((name, "true" | "True" | "TRUE" | "t" | "T" | "1")) => rewritten.push(name.into()),
        Some((_, value)) if is_false(value) => {
            rewritten.retain(|earlier| !is_named(flag, earlier));
        }
        _ => rewritten.push(argument),
    }
}

/// Joins a flag and its value, so that a value that starts with a dash is not parsed as a flag.
/// Returns `None` if the flag counts as omitted.
fn with_value(mut argument: OsString, next: impl FnOnce() -> Option<OsString>) -> Option<OsString> {
    if !argument.as_encoded_bytes().contains(&b'=')
        && let Some(value) = next()
    {
        argument.push("=");
        argument.push(value);
    }
    let is_absent = ABSENT_IF_EMPTY.iter().any(|name| argument == *format!("--{name}="));
    (!is_absent).then_some(argument)
}

/// Flags that count as omitted when empty, because scripts fill them from variables that may be
/// unset. For other flags, an empty value has a meaning (`-description`, `-namespace`) or omitting
/// them is dangerous: a token without `-role` gets all of its parent's policies, and `-mount`
/// selects what is deleted.
const ABSENT_IF_EMPTY: [&str; 9] = [
    "after",
    "agent-address",
    "ca-cert",
    "ca-path",
    "client-cert",
    "client-key",
    "display-name",
    "format",
    "tls-server-name",
];

/// The values that Go's `strconv.ParseBool` reads as true.
pub fn is_true(text: &str) -> bool {
    matches!(text, "1" | "t" | "T" | "true" | "TRUE" | "True")
}

/// The values that Go's `strconv.ParseBool` reads as false.
pub fn is_false(argument: &str) -> bool {
    matches!(argument, "false" | "False" | "FALSE" | "f" | "F" | "0")
}
