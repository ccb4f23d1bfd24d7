//! Writes, with what their callers supplied. A caller who writes a value knows it too.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use conclave_barrier::{Barrier, Transaction};
use conclave_kernel::identity::ENTITIES;
use conclave_kernel::{Error, Operation, transaction};
use conclave_mount::effects::ALL;
use conclave_mount::embedded;
use conclave_mount::fields::StringList;
use conclave_mount::internal::{Logins, is_rotation};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::{Caller, Located, Recorder, Sink, number, object};
use crate::buffer::Key;
use crate::declared;
use crate::fingerprint::{self, Format};
use crate::record::{Access, Action, Actor};
use crate::supplied::{Field, Supplied};

/// What a write's request contains, before its values are parsed.
#[derive(Clone)]
pub(super) enum Input {
    Settings,
    Rotation,
    Values(Format, Bytes),
    /// A body whose `fields` may hold credentials.
    Fields {
        fields: &'static [&'static str],
        body: Bytes,
        is_password: bool,
    },
    Members(Vec<String>),
    /// A change of members that had no effect.
    Unchanged,
}

#[derive(Default, Deserialize)]
struct MemberChanges {
    add_entity_names: Option<StringList>,
    remove_entity_names: Option<StringList>,
}

#[derive(Deserialize)]
struct MemberOutcome {
    changed: bool,
}

impl Recorder<'_> {
    /// Classifies the request, which must be a write.
    pub(super) fn input(&self, tx: &mut Transaction) -> Result<Input, Error> {
        let (kernel, fields, request) = (&self.sink.kernel, self.effects.secret, self.seen.request);
        let Some(mount) = self.seen.mount else {
            // Anyone who knows a device's PIN or credential can use its keys without the cluster.
            if self.seen.path.starts_with("sys/managed-keys/") {
                return Ok(Input::Fields {
                    fields,
                    body: request.body.clone(),
                    is_password: false,
                });
            }
            let is_of_members = request.operation == Operation::Patch
                && self.seen.path.starts_with("identity/group/name/");
            return if is_of_members { self.members(tx) } else { Ok(Input::Settings) };
        };
        let (body, format) = (request.body.clone(), Format::of(self.effects));
        let facts = kernel.engines.facts(mount);
        Ok(match () {
            () if is_rotation(&facts, self.pattern, self.effects) => Input::Rotation,
            () if fields.is_empty() => Input::Settings,
            () if matches!(format, Format::Versioned)
                || declared::stores_secrets(kernel, mount) =>
            {
                Input::Values(format, body)
            }
            () if fields == ALL => Input::Settings,
            () => {
                let is_password = facts.logins == Logins::Passwords;
                Input::Fields { fields, body, is_password }
            }
        })
    }

    /// Counts a write of an object. The values are parsed only if the write takes effect.
    pub(super) fn count_write(
        &self,
        (hash, token): Caller<'_>,
        (mount, path): Located,
        input: Input,
    ) {
        let (namespace, now_ms) = (self.seen.namespace, self.seen.now_ms);
        let Sink { buffer, kernel, .. } = self.sink.clone();
        let (hash, token) = (*hash, Arc::clone(token));
        self.seen.defer(move || {
            let is_unversioned_write = declared::is_unversioned(&kernel, &mount);
            // Writes before and after a mount's upgrade are different entries.
            let checksum = input.checksum() ^ u32::from(is_unversioned_write);
            let (action, actor) = (Action::Write, || Actor::new(&hash, &token));
            let key =
                Key { token: number(&hash), checksum, mount: number(&mount.id), path, action };
            buffer.count(namespace, key, now_ms, actor, |key| Access {
                object: object(&mount, &key.path),
                action: action as i32,
                is_unversioned_write,
                ..input.describe(&kernel.barrier)
            });
        });
    }

    /// Finds the entities that the request added to a group. A removal may lift a restriction, so it
    /// counts as a change of the group's settings.
    fn members(&self, tx: &mut Transaction) -> Result<Input, Error> {
        let data = self.seen.response.data.as_deref().unwrap_or_default();
        if serde_json::from_slice::<MemberOutcome>(data).is_ok_and(|it| !it.changed) {
            return Ok(Input::Unchanged);
        }
        let changes: MemberChanges =
            serde_json::from_slice(&self.seen.request.body).unwrap_or_default();
        if !changes.remove_entity_names.unwrap_or_default().0.is_empty() {
            return Ok(Input::Settings);
        }
        let (tx, mut ids) = (&mut transaction::aside(&self.sink.kernel.barrier, tx), Vec::new());
        for name in changes.add_entity_names.unwrap_or_default().0 {
            ids.extend(ENTITIES.by_name(tx, &name)?.map(|entity| entity.id));
        }
        Ok(Input::Members(ids))
    }
}

impl Input {
    fn checksum(&self) -> u32 {
        match self {
            Self::Settings => 0,
            Self::Rotation => 2,
            Self::Unchanged => 4,
            Self::Values(_, body) | Self::Fields { body, .. } => crc32fast::hash(body),
            Self::Members(ids) => crc32fast::hash(ids.concat().as_bytes()),
        }
    }

    fn describe(self, barrier: &Barrier) -> Access {
        let (mut supplied, mut fingerprints) = (Supplied::default(), Vec::new());
        match self {
            Self::Settings => {}
            Self::Rotation => supplied.is_rotation = true,
            Self::Values(format, body) => fingerprints = fingerprint::of(barrier, format, &body).1,
            Self::Fields { fields, body, is_password } => {
                let sent: BTreeMap<String, &RawValue> =
                    serde_json::from_slice(&body).unwrap_or_default();
                for name in fields.chunks(1) {
                    if !sent.get(name[0]).is_some_and(|value| is_credential(value.get())) {
                        continue;
                    }
                    // A password's fingerprint would be far cheaper to guess than its stored hash.
                    let of_value = || fingerprint::of(barrier, Format::Field(name), &body).1;
                    let all = if is_password { Vec::new() } else { of_value() };
                    // The last is that of the password in an address, which outlasts a new host.
                    let fingerprint = all.last().copied().filter(|_| all.len() <= 2);
                    let fingerprint =
                        fingerprint.unwrap_or_else(|| all.iter().fold(0, |a, b| a ^ b));
                    supplied.fields.push(Field { name: name[0].into(), fingerprint });
                }
            }
            Self::Members(ids) => supplied.members = ids,
            Self::Unchanged => supplied.is_unchanged = true,
        }
        Access { fingerprints, supplied: Some(Box::new(supplied)), ..Access::default() }
    }
}

/// Returns whether the JSON value of a secret field is a credential. An empty value is not, nor a
/// certificate, nor an address that has no password or only a placeholder for one.
fn is_credential(json: &str) -> bool {
    let text = fingerprint::unquoted(json);
    match () {
        () if !json.starts_with('"') || text.is_empty() => false,
        () if ["://", "{{", "-----BEGIN"].iter().any(|mark| text.contains(mark)) => {
            embedded::credentials(&text).any(|it| !it.starts_with("{{"))
        }
        () => true,
    }
}
