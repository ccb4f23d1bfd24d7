//! The command line: its tree, what every command takes, and one dash for two.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::num::ParseIntError;
use std::path::PathBuf;
use std::str::FromStr;

use clap::builder::BoolishValueParser;
use clap::{ArgAction, Args, Command as Tree, CommandFactory, Parser};

use crate::commands::Command;
use crate::output::Format;

/// A replicated cluster that keeps secrets.
#[derive(Debug, Parser)]
#[command(name = "conclave", version, arg_required_else_help = true, propagate_version = false)]
#[command(after_help = AFTER_HELP, args_override_self = true)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Flags that every command takes. One dash works as well as two.
#[derive(Args, Default)]
#[command(next_help_heading = "Connection and output")]
pub(crate) struct Global {
    /// URL of a node; several with commas, or by repeating the flag [env: CONCLAVE_ADDR]
    #[arg(long, global = true, value_name = "URL", value_delimiter = ',')]
    pub(crate) address: Vec<String>,
    /// PEM file with the cluster's certificate authority [env: CONCLAVE_CACERT]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) ca_cert: Option<PathBuf>,
    /// Folder of such files, where -ca-cert names none
    #[arg(long, global = true, hide = true)]
    pub(crate) ca_path: Option<PathBuf>,
    /// PEM file with a certificate of one's own
    #[arg(long, global = true, hide = true)]
    pub(crate) client_cert: Option<PathBuf>,
    /// PEM file with its key
    #[arg(long, global = true, hide = true)]
    pub(crate) client_key: Option<PathBuf>,
    /// The name that the nodes' certificates must carry [env: CONCLAVE_TLS_SERVER_NAME]
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) tls_server_name: Option<String>,
    /// Accept any certificate: whoever sits between can read everything [env: CONCLAVE_SKIP_VERIFY]
    #[arg(long, global = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    pub(crate) tls_skip_verify: Option<bool>,
    /// The token to act with; other users see a command line, so prefer [env: CONCLAVE_TOKEN]
    #[arg(long, global = true, value_name = "TOKEN", hide_env_values = true)]
    pub(crate) token: Option<String>,
    /// The namespace [env: CONCLAVE_NAMESPACE]
    #[arg(long, global = true, alias = "ns", value_name = "PATH")]
    pub(crate) namespace: Option<String>,
    /// Have the answer wrapped in a token that opens it once and lives this long [env: CONCLAVE_WRAP_TTL]
    #[arg(long, global = true, value_name = "DURATION")]
    pub(crate) wrap_ttl: Option<String>,
    /// How to print the answer [env: CONCLAVE_FORMAT]
    #[arg(long, global = true, value_enum, ignore_case = true, value_name = "FORMAT")]
    pub(crate) format: Option<Format>,
    /// A header for every request, NAME=VALUE
    #[arg(long, global = true, hide = true, value_name = "NAME=VALUE")]
    pub(crate) header: Vec<String>,
    /// Fail where a question would be asked
    #[arg(long, global = true, hide = true)]
    pub(crate) non_interactive: bool,
    /// Print the request as a line for `curl`, and do not send it
    #[arg(long, global = true, hide = true)]
    pub(crate) output_curl_string: bool,
    /// Print the policy that the request needs, and do not send it
    #[arg(long, global = true, hide = true)]
    pub(crate) output_policy: bool,
}

/// Of the whole program: each command's own help is long enough.
const AFTER_HELP: &str = "\
Seldom needed, with every command:
      --ca-path <FOLDER>      Like --ca-cert, with many files [env: CONCLAVE_CAPATH]
      --client-cert <FILE>    PEM file with a certificate of your own, for proxies that ask for one [env: CONCLAVE_CLIENT_CERT]
      --client-key <FILE>     PEM file with its key [env: CONCLAVE_CLIENT_KEY]
      --header <NAME=VALUE>   Send this header too, for a proxy or the audit log; repeat the flag for more
      --non-interactive       Fail instead of asking for a password, token, key or code
      --output-curl-string    Print the request as a line for curl instead of sending it
      --output-policy         Print the policy that the request needs instead of sending it

Alone:
      --autocomplete-install  Have your shells complete the words of this program";

impl std::fmt::Debug for Global {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Global").field("address", &self.address).finish_non_exhaustive()
    }
}

/// A number, or `-1`, which scripts write for a flag that is to count as left out.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Count(Option<u64>);

impl Count {
    pub(crate) fn given(self) -> Option<u64> {
        self.0
    }

    /// For flags to which 0 can mean nothing else either.
    pub(crate) fn positive(self) -> Option<u64> {
        self.0.filter(|count| *count > 0)
    }
}

impl FromStr for Count {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        (text != "-1").then(|| text.parse()).transpose().map(Self)
    }
}

/// Makes `-name` and `-name=value` into `--name` and `--name=value`, which is all clap takes.
/// Single letters (`-f`, `-n=5`), `-` alone and everything behind `--` stay. A flag that is only there or not may
/// say so: `-orphan=true`, `-orphan=false`.
pub(crate) fn rewrite(arguments: Vec<OsString>) -> Vec<OsString> {
    let switches = switches(&Cli::command());
    let mut ended = false;
    let rewrite_one = |(place, argument): (usize, OsString)| {
        let bytes = argument.as_encoded_bytes();
        ended |= bytes == b"--";
        if place == 0 || ended {
            return Some(argument);
        }
        let long = matches!(bytes, [b'-', first, second, ..] if first.is_ascii_alphabetic() && *second != b'=');
        let mut longer = OsString::from(if long { "-" } else { "" });
        longer.push(argument);
        resolve_switch(longer, &switches)
    };
    arguments.into_iter().enumerate().filter_map(rewrite_one).collect()
}

/// `--name=true` as `--name`, `--name=false` as nothing, where that is a switch.
fn resolve_switch(argument: OsString, switches: &BTreeSet<String>) -> Option<OsString> {
    let parts = argument.to_str().and_then(|text| text.split_once('='));
    match parts.filter(|(name, _)| switches.contains(*name)) {
        Some((name, "true" | "True" | "TRUE" | "t" | "T" | "1")) => Some(name.into()),
        Some((_, "false" | "False" | "FALSE" | "f" | "F" | "0")) => None,
        _ => Some(argument),
    }
}

/// The flags that take no value wherever they occur, with their dashes.
fn switches(root: &Tree) -> BTreeSet<String> {
    let (mut with_value, mut without) = (BTreeSet::new(), BTreeSet::new());
    let mut todo = vec![root];
    while let Some(command) = todo.pop() {
        for argument in command.get_arguments() {
            let is_switch = matches!(argument.get_action(), ArgAction::SetTrue);
            let names = argument.get_long_and_visible_aliases().unwrap_or_default();
            let kind = if is_switch { &mut without } else { &mut with_value };
            kind.extend(names.into_iter().map(|name| format!("--{name}")));
            kind.extend(argument.get_short().map(|letter| format!("-{letter}")));
        }
        todo.extend(command.get_subcommands());
    }
    &without - &with_value
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(line: &str) -> String {
        let words = rewrite(line.split(' ').map(OsString::from).collect());
        words.iter().map(|word| word.to_string_lossy().into_owned()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn one_dash_becomes_two_where_it_begins_a_name() {
        assert_eq!(
            rewritten("conclave kv get -field=a -format json --mount=s -h x"),
            "conclave kv get --field=a --format json --mount=s -h x"
        );
        assert_eq!(rewritten("conclave kv put a -"), "conclave kv put a -");
        assert_eq!(rewritten("conclave kv put -cas=1 a k=-v"), "conclave kv put --cas=1 a k=-v");
        assert_eq!(rewritten("conclave x -- -field=a"), "conclave x -- -field=a");
        assert_eq!(rewritten("-odd version"), "-odd version");
    }

    #[test]
    fn a_switch_may_say_whether_it_is_on() {
        assert_eq!(
            rewritten("vault token create -orphan=true -no-default-policy=false -renewable=false"),
            "vault token create --orphan --renewable=false"
        );
        assert_eq!(rewritten("vault kv get -field=true a"), "vault kv get --field=true a");
        assert_eq!(rewritten("vault write -force=1 a --force=f"), "vault write --force a");
    }

    #[test]
    fn a_single_letter_may_have_its_value_behind_an_equals_sign() {
        assert_eq!(rewritten("vault operator init -n=1 -t=1"), "vault operator init -n=1 -t=1");
        assert_eq!(rewritten("vault write -f=True a -f=FALSE"), "vault write -f a");
    }

    #[test]
    fn minus_one_is_no_count_and_other_negative_numbers_are_mistakes() {
        let given = |text: &str| text.parse().map(Count::given).ok();
        assert_eq!(["-1", "0", "-2"].map(given), [Some(None), Some(Some(0)), None]);
    }

    #[test]
    fn the_tree_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn both_spellings_of_a_value_are_taken_before_and_behind_the_command() {
        for line in [
            "conclave -format=json -address=https://a:1,https://b:2 status",
            "conclave status -format json -address https://a:1 -address https://b:2",
        ] {
            let words = rewrite(line.split(' ').map(OsString::from).collect());
            let cli = Cli::try_parse_from(words).expect("a valid line");
            assert_eq!(cli.global.address, ["https://a:1", "https://b:2"], "{line}");
            assert_eq!(cli.global.format, Some(Format::Json), "{line}");
        }
    }

    /// A flag of all commands fills whatever has its id in one of them: a token that is only to be
    /// looked up would become the token to act with.
    #[test]
    fn no_command_has_a_word_with_the_id_of_a_global_flag() {
        let root = Cli::command();
        let global: BTreeSet<_> =
            root.get_arguments().map(|argument| argument.get_id().clone()).collect();
        let mut todo: Vec<_> = root.get_subcommands().collect();
        while let Some(command) = todo.pop() {
            for argument in command.get_arguments() {
                let (name, id) = (command.get_name(), argument.get_id());
                assert!(!global.contains(id), "{name}: {id}");
            }
            todo.extend(command.get_subcommands());
        }
    }

    #[test]
    fn flags_may_stand_behind_values() {
        let line = "conclave kv put -mount=secret app k=v - x=- -cas=1 -format=json";
        let words = rewrite(line.split(' ').map(OsString::from).collect());
        let cli = Cli::try_parse_from(words).expect("a valid line");
        assert_eq!(cli.global.format, Some(Format::Json));
    }

    #[test]
    fn help_is_as_agreed() {
        let mut root = Cli::command();
        root.build();
        let mut todo = vec![(String::from("conclave"), root)];
        while let Some((name, mut command)) = todo.pop() {
            let help = command.render_help().to_string();
            crate::golden::check(&format!("help/{}.txt", name.replace(' ', "-")), &help);
            let below = command.get_subcommands().filter(|below| below.get_name() != "help");
            todo.extend(below.map(|below| (format!("{name} {}", below.get_name()), below.clone())));
        }
    }
}
