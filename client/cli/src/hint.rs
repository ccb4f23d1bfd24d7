//! Suggestions after common mistakes. The server's messages are often fixed by Vault's clients, so
//! the CLI adds the next step.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue};
use conclave_sdk::{Error, ErrorCode, Reason};

/// The next step after a request to `path` has failed.
pub(crate) fn for_request(path: &str, has_token: bool, error: &Error) -> Option<String> {
    let is_login = path.split('/').any(|part| ["login", "oidc", "mfa"].contains(&part));
    match error.code()? {
        ErrorCode::PermissionDenied if path.starts_with("sys/generate-root") => Some(
            "this needs an administrator's token; if none can log in, run `conclaved recover-admin \
             NAME` on the leader's machine, with the recovery or unseal shares"
                .into(),
        ),
        ErrorCode::PermissionDenied if is_login => None,
        ErrorCode::PermissionDenied if !has_token => {
            Some("you are not logged in; run `conclave login`, or set CONCLAVE_TOKEN".into())
        }
        ErrorCode::PermissionDenied => Some(match error.reason() {
            Some(Reason::InvalidToken) => {
                "the token is wrong, has expired or was revoked; run `conclave login`".into()
            }
            Some(Reason::HiddenMount) => format!("you have no access there, or the path is misspelt; {WHOAMI}"),
            _ => for_kv_path(path).unwrap_or_else(|| WHOAMI.into()),
        }),
        ErrorCode::NotFound if error.reason() == Some(Reason::MissingRoute) => {
            for_missing_mount(path)
        }
        _ => None,
    }
}

/// Detects an API path that was given to a `kv` command, which then added its own prefix.
pub(crate) fn for_kv_path(path: &str) -> Option<String> {
    let parts = Vec::from_iter(path.split('/'));
    let is_prefix = |part: &&str| ["data", "metadata"].contains(part);
    let start = parts.windows(2).position(|pair| pair.iter().all(is_prefix))?;
    let intended = [&parts[..start], &parts[start + 2..]].concat().join("/");
    Some(format!("`kv` commands add {}/ to the path; did you mean {intended}?", parts[start]))
}

/// Suggests the subcommands that are one edit away from an unknown one, or that have its name one
/// level down. clap's own measure misses swapped letters in short names.
pub(crate) fn add_subcommand(
    error: &mut clap::Error,
    root: &clap::Command,
    arguments: &[OsString],
) {
    let Some(ContextValue::String(typed)) = error.get(ContextKind::InvalidSubcommand) else {
        return;
    };
    let before = arguments.iter().skip(1).take_while(|argument| *argument != typed.as_str());
    let parent = before.fold(root, |parent, name| parent.find_subcommand(name).unwrap_or(parent));
    let names = parent.get_subcommands().map(|command| command.get_name().to_owned());
    let mut similar =
        Vec::from_iter(names.filter(|it| strsim::damerau_levenshtein(typed, it) == 1));
    let name = if typed == "backup" { "snapshot" } else { typed };
    for group in parent.get_subcommands() {
        similar.extend(group.find_subcommand(name).map(|_| format!("{} {name}", group.get_name())));
    }
    if !similar.is_empty() {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(similar));
    }
}

fn for_missing_mount(path: &str) -> Option<String> {
    let (command, noun, rest) = match path.strip_prefix("auth/") {
        Some(rest) => ("auth", "auth method", rest),
        None => ("secrets", "secrets engine", path),
    };
    let name =
        rest.split('/').next().filter(|name| !["sys", "identity", "token"].contains(name))?;
    Some(format!(
        "no {noun} is enabled at this path; see `conclave {command} list`, or run \
         `conclave {command} enable -path={name} TYPE`"
    ))
}

const WHOAMI: &str = "`conclave whoami` lists what you may use";
