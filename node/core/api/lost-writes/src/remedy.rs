//! Decides whether a finding's command still has something to do.
//!
//! The command states what the operator is to achieve, so no owner of a row needs a second hook. The
//! check only reads, and a command that it does not know leaves its finding open.

use std::collections::BTreeSet;

use bytes::Bytes;
use conclave_barrier::{NamespaceId, Transaction};
use conclave_kernel::errors::{contain_panic, from_barrier};
use conclave_kernel::mounts::{MountRecord, MountTable};
use conclave_kernel::pipeline::Pipeline;
use conclave_kernel::trash::entry_row;
use conclave_kernel::{Error, ErrorCode, Operation, tokens};
use conclave_mount::format_time;
use serde_json::Value;

use crate::findings::StoredFinding;
use crate::layout::id_of;
use crate::trash;

/// Whether a new finding is to close with its cause. That must be visible now, so that a read which
/// never shows it cannot close the finding.
pub(crate) async fn is_checkable(
    pipeline: &Pipeline,
    finding: &StoredFinding,
    mount: &[u8],
    now_ms: u64,
) -> bool {
    match Remedy::of(finding) {
        None => false,
        // Tracing a leak would delay the repair.
        Some(Remedy::RevokeLeak(_)) => true,
        Some(_) => is_done(pipeline, finding, mount, now_ms).await == Some(false),
    }
}

/// Whether the command has nothing left to do; `None` if that is unknown, as in a sealed namespace.
/// `mount` is the ID of the finding's mount, or empty.
pub(crate) async fn is_done(
    pipeline: &Pipeline,
    finding: &StoredFinding,
    mount: &[u8],
    now_ms: u64,
) -> Option<bool> {
    let (kernel, remedy) = (&*pipeline.kernel, Remedy::of(finding)?);
    let mut tx = kernel.transaction();
    kernel.enter(&mut tx, NamespaceId(id_of(&finding.namespace_id).ok()?)).ok()?;
    let enabled = kernel.mounts.at(&mut tx).ok()?;
    let trashed =
        if mount.is_empty() { None } else { trash::table_of(kernel, &mut tx, mount).ok()? };
    let table = trashed.unwrap_or(enabled);
    // Nothing is at the object's path after its mount has moved, and a new mount has other objects.
    let own = table.by_id(mount).filter(|it| !it.upgrading && finding.object.starts_with(&it.path));
    if own.is_none() && !mount.is_empty() {
        return None;
    }
    let mut check = Check { pipeline, tx, table: &table, mount: own.map(|it| &**it), now_ms };
    contain_panic(Box::pin(check.run(&remedy))).await.ok()
}

/// What a command achieves.
enum Remedy {
    Delete(String),
    /// Writes these fields to the object at a path.
    Write(String, Vec<(String, String)>),
    /// Destroys, deletes or undeletes versions of a KV secret.
    Versions {
        verb: String,
        numbers: Vec<u64>,
        path: String,
    },
    RevokeToken(String),
    /// Revokes what the leak report with this body lists.
    RevokeLeak(Value),
    Purge(String),
}

impl Remedy {
    fn of(finding: &StoredFinding) -> Option<Self> {
        let (object, words) = (&finding.object, words(&finding.command));
        // Their command may be only the first step, such as a read or the permission to delete.
        if finding.kind.ends_with("-deletion") {
            return Some(Self::Delete(object.clone()));
        }
        let words = words.iter().map(String::as_str).skip_while(|it| *it != "conclave").skip(1);
        Some(match Vec::from_iter(words).as_slice() {
            ["delete", path] => Self::Delete((*path).into()),
            ["write" | "patch", path, fields @ ..] if !fields.is_empty() => {
                let path = path.strip_suffix("/config").filter(|it| it == object).unwrap_or(path);
                Self::Write(path.into(), assignments(fields)?)
            }
            ["kv", verb, versions, path] => {
                let numbers = versions.strip_prefix("-versions=")?.split(',');
                let numbers = numbers.map(|it| it.parse().ok()).collect::<Option<_>>()?;
                Self::Versions { verb: (*verb).into(), numbers, path: (*path).into() }
            }
            ["token", "revoke", "-accessor", accessor] => Self::RevokeToken((*accessor).into()),
            ["access", "leak", "revoke", flags @ ..] => {
                let field = |(flag, value): (String, String)| {
                    (flag.trim_start_matches('-').replace('-', "_"), value)
                };
                Self::RevokeLeak(assignments(flags)?.into_iter().map(field).collect())
            }
            ["trash", "purge", id] => Self::Purge(id.strip_prefix("-id=")?.into()),
            _ => return None,
        })
    }
}

/// Reads in a transaction that is never committed.
struct Check<'a> {
    pipeline: &'a Pipeline,
    tx: Transaction,
    table: &'a MountTable,
    mount: Option<&'a MountRecord>,
    now_ms: u64,
}

impl Check<'_> {
    async fn run(&mut self, remedy: &Remedy) -> Result<bool, Error> {
        Ok(match remedy {
            Remedy::Delete(path) => self.read(path).await?.is_null(),
            Remedy::Write(path, fields) => {
                let shown = self.read(path).await?;
                fields.iter().all(|(name, wanted)| has_value(&shown[name], wanted))
            }
            Remedy::Versions { verb, numbers, path } => {
                let (secret, now) = (self.read(path).await?, format_time(self.now_ms));
                numbers.iter().all(|number| is_version_done(verb, &secret, *number, &now))
            }
            Remedy::RevokeToken(accessor) => {
                let barrier = &self.pipeline.kernel.barrier;
                match tokens::find_by_accessor(barrier, &mut self.tx, accessor)? {
                    Some((_, token)) => !tokens::is_valid(&mut self.tx, &token, self.now_ms)?,
                    None => true,
                }
            }
            // Like the finding's count, this covers only its own namespace.
            Remedy::RevokeLeak(body) => {
                let body = body.to_string().into();
                let report = self.send(Operation::Write, LEAK_REPORT, body).await?;
                ["remaining", "pending", "irrevocable"].iter().all(|it| report[it] == 0)
            }
            Remedy::Purge(id) => self.tx.revision_of(&entry_row(id)).map_err(from_barrier)? == 0,
        })
    }

    /// An object's settings, or a versioned secret's metadata; `null` if it does not exist.
    async fn read(&mut self, path: &str) -> Result<Value, Error> {
        let engines = &self.pipeline.kernel.engines;
        let versioned = self.mount.filter(|mount| {
            engines.of(mount).is_ok_and(|it| it.serves_versioned_secrets(&mount.options))
        });
        let path = versioned.map_or(path.to_owned(), |mount| {
            path.replacen(&mount.path, &format!("{}metadata/", mount.path), 1)
        });
        match self.send(Operation::Read, &path, Bytes::new()).await {
            Err(Error { code: ErrorCode::NotFound | ErrorCode::InvalidRequest, .. }) => {
                Ok(Value::Null)
            }
            outcome => outcome,
        }
    }

    /// Returns the response's data.
    async fn send(
        &mut self,
        operation: Operation,
        path: &str,
        body: Bytes,
    ) -> Result<Value, Error> {
        let (table, tx) = (Some(self.table), &mut self.tx);
        let response = self.pipeline.act_on(table, tx, operation, path, body, self.now_ms).await?;
        let data = response.data.map_or(Ok(Value::Null), |data| serde_json::from_slice(&data));
        data.map_err(|_| Error::internal("a response is not JSON"))
    }
}

/// A secret that is gone counts as deleted but not as destroyed, because the trash may keep it.
fn is_version_done(verb: &str, secret: &Value, number: u64, now: &str) -> bool {
    let version = &secret["versions"][number.to_string()];
    let is_destroyed =
        version["destroyed"] == true || secret["oldest_version"].as_u64() > Some(number);
    // Up to the seconds, these times sort as text.
    let deletion = version["deletion_time"].as_str().and_then(|it| it.get(..SECONDS_CHARS));
    let is_readable = !version.is_null() && !is_destroyed && deletion.is_none_or(|it| it > now);
    match verb {
        "destroy" => is_destroyed,
        "delete" => !is_readable,
        "undelete" => is_readable,
        _ => false,
    }
}

/// Whether a field has the value of a command's argument. The order of a list does not matter.
fn has_value(shown: &Value, wanted: &str) -> bool {
    match shown {
        Value::String(text) => text == wanted,
        Value::Bool(flag) => wanted.parse::<bool>() == Ok(*flag),
        Value::Number(number) => wanted.trim_end_matches('s') == number.to_string(),
        Value::Array(items) => {
            let items = BTreeSet::from_iter(items.iter().map(Value::as_str));
            items == wanted.split_terminator(',').map(Some).collect()
        }
        Value::Null | Value::Object(_) => false,
    }
}

fn assignments(words: &[&str]) -> Option<Vec<(String, String)>> {
    let split = |word: &&str| word.split_once('=').map(|(name, it)| (name.into(), it.into()));
    words.iter().map(split).collect()
}

/// Splits a command as a shell does.
fn words(command: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), String::new(), None);
    let mut characters = command.chars();
    while let Some(character) = characters.next() {
        match (quote, character) {
            (None, ' ') => words.push(std::mem::take(&mut word)),
            (None, '\'' | '"') => quote = Some(character),
            (None | Some('"'), '\\') => word.extend(characters.next()),
            _ if quote == Some(character) => quote = None,
            _ => word.push(character),
        }
    }
    words.push(word);
    words
}

const LEAK_REPORT: &str = "sys/access/leak/report";
const SECONDS_CHARS: usize = "2000-01-01T00:00:00".len();
