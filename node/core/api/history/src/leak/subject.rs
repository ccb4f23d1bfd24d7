//! Identifies the leaked token, secret ID or entity, even if it no longer exists.

use std::collections::BTreeSet;

use conclave_barrier::HashPurpose;
use conclave_budget::Charge;
use conclave_kernel::endpoint::Context;
use conclave_kernel::internal::Named;
use conclave_kernel::internal::clock::SetBacks;
use conclave_kernel::transaction::READ_BATCH;
use conclave_kernel::{Error, Kernel, identity, login, namespaces, tokens};
use conclave_mount::internal::Logins;
use conclave_mount::internal::consequence::{self, Consequence};
use conclave_routes::leaks::Leak;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::scope::{Scope, field};
use crate::config::{FEATURE, FEATURE_LEVEL};
use crate::journal::{Segments, yield_now};
use crate::origins::Walk;
use crate::query::{self, cursor};
use crate::record::{Actor, Credential, Kind, Object, Segment, digest, weight};
use crate::recorder::{object, secret_id_digest};

/// Where a report continues.
#[derive(Serialize, Deserialize)]
pub(super) struct Cursor {
    /// The first page's `since` as a cluster time, because a duration would shift with each page.
    pub(super) since_ms: u64,
    /// The number of changed secrets. The first page counts them, so that later pages compare only
    /// their own secrets.
    pub(super) secrets_changed: u64,
    /// The last key of each list; `None` if the list has ended.
    pub(super) after: [Option<String>; 4],
}

/// A request field that names the subject.
#[derive(Clone, Copy, Default)]
enum Field {
    #[default]
    Token,
    Accessor,
    SecretId,
    SecretIdAccessor,
    Entity,
}

impl Field {
    fn name(self) -> &'static str {
        match self {
            Self::Token => "token",
            Self::Accessor => "accessor",
            Self::SecretId => "secret_id",
            Self::SecretIdAccessor => "secret_id_accessor",
            Self::Entity => "entity",
        }
    }

    fn is_secret_id(self) -> bool {
        matches!(self, Self::SecretId | Self::SecretIdAccessor)
    }

    fn is_accessor(self) -> bool {
        matches!(self, Self::Accessor | Self::SecretIdAccessor)
    }
}

#[derive(Default)]
pub(super) struct Subject {
    pub(super) cursor: Option<Cursor>,
    pub(super) since_ms: u64,
    pub(super) limit: usize,
    /// The leaked credentials themselves. The first record of each is the most complete.
    pub(super) credentials: Vec<Credential>,
    /// The entity, and those that were merged into it.
    pub(super) entity_ids: BTreeSet<String>,
    /// The entity's name, if it can still log in.
    pub(super) enabled_entity: Option<String>,
    /// If the entity is disabled, a time since which it has been.
    pub(super) disabled_ms: Option<u64>,
    /// The stored ID of the request's namespace.
    pub(super) home: Vec<u8>,
    /// The keys of the certificates that were found so far, which can log in to any namespace.
    pub(super) certificates: BTreeSet<Vec<u8>>,
    /// When the entity was created; 0 if that is unknown, or others were merged into it.
    entity_ms: u64,
    /// The request field that names the subject.
    field: Field,
    accessor: Option<String>,
    digest: Option<Vec<u8>>,
    /// A role's path, and the body of a lookup of its secret ID.
    lookup: Option<(String, Value)>,
    is_known: bool,
}

impl Subject {
    /// Validates the request, and looks up the leaked token or entity in the current state. A
    /// subject that is not found is no error yet, because the history may know it.
    pub(super) async fn new(
        cx: &Context<'_>,
        body: Leak,
        memory: &mut Charge,
    ) -> Result<Self, Error> {
        let (kernel, namespace) = (cx.kernel, cx.tx.namespace());
        kernel.require_feature_level(FEATURE_LEVEL, FEATURE)?;
        let (field, text) = selector(&body)?;
        let role = given(&body.role).map(|role| role.trim_matches('/').to_owned());
        if role.is_some() && !field.is_secret_id() {
            return Err(Error::invalid("'role' applies only to a secret ID"));
        }
        let since_ms = query::since_ms(cx, body.since.as_deref())?;
        let cursor: Option<Cursor> = cursor::decode(body.after.as_deref())?;
        let mut subject = Self {
            since_ms: cursor.as_ref().map_or(since_ms, |cursor| cursor.since_ms),
            cursor,
            limit: query::limit(body.limit)?,
            home: namespaces::stored_id(namespace),
            field,
            accessor: field.is_accessor().then(|| text.to_owned()),
            lookup: role.map(|role| (role, json!({field.name(): text}))),
            ..Self::default()
        };
        // The revocation changes these rows, so they must not be conditions of the request.
        let (barrier, tx) = (&kernel.barrier, &mut kernel.transaction());
        kernel.enter(tx, namespace)?;
        let mut live = None;
        match field {
            Field::Token => {
                live = tokens::find(barrier, tx, text)?;
                let plain = || barrier.keyed_hash(HashPurpose::Token, text.as_bytes());
                subject.digest = Some(digest(&live.as_ref().map_or_else(plain, |(hash, _)| *hash)));
                // Only a tombstone is left of a used wrapping token.
                live = live.filter(|(_, token)| token.has_accessor() || token.is_batch());
            }
            Field::Accessor => live = tokens::find_by_accessor(barrier, tx, text)?,
            Field::SecretId => subject.digest = Some(secret_id_digest(barrier, text)),
            Field::Entity => {
                subject.find_entity(kernel, tx, text).map_err(|error| Error {
                    message: format!("'entity': {}", error.message),
                    ..error
                })?;
                if let (_, Some(ambiguity)) = Named::find_one(kernel, tx, text)? {
                    cx.state(Consequence::new(consequence::Kind::SurvivingCredentials, ambiguity));
                }
                let mut charged = Ok(());
                tokens::visit_all(barrier, tx, cx.call.now_ms, |tx, hash, token| {
                    if charged.is_ok() && subject.entity_ids.contains(&token.entity_id) {
                        if token.is_of(tx) {
                            let credential = Credential::of_token(hash, &token);
                            charged = memory.add(weight(&credential));
                            subject.credentials.push(credential);
                        } else {
                            live = Some((*hash, token));
                        }
                    }
                })
                .await?;
                charged?;
                // Another namespace's token only explains why the entity is unknown here.
                live = live.filter(|_| !subject.is_known && subject.credentials.is_empty());
            }
            Field::SecretIdAccessor => {}
        }
        if let Some((hash, token)) = live {
            refuse_descendant(cx, &token)?;
            subject
                .credentials
                .extend(token.is_of(tx).then(|| Credential::of_token(&hash, &token)));
        }
        Ok(subject)
    }

    fn find_entity(
        &mut self,
        kernel: &Kernel,
        tx: &mut conclave_barrier::Transaction,
        text: &str,
    ) -> Result<(), Error> {
        identity::validate::name(text)?;
        let Some(entity) = login::find_entity(kernel, tx, text)? else {
            let departure = crate::tasks::Departure::load(tx, text)?;
            self.is_known = departure.is_some();
            self.entity_ids.extend(departure.into_iter().flat_map(|it| it.merged_ids));
            self.entity_ids.insert(text.to_owned());
            return Ok(());
        };
        self.is_known = true;
        let created_ms = SetBacks::load(tx.view().as_ref())?.earliest(entity.created_ms);
        self.entity_ms = if entity.merged_ids.is_empty() { created_ms } else { 0 };
        self.disabled_ms = entity.disabled.then_some(entity.updated_ms);
        self.enabled_entity = (!entity.disabled).then_some(entity.name);
        self.entity_ids.extend(entity.merged_ids.into_iter().chain([entity.id]));
        Ok(())
    }

    /// Finds the leaked credential or entity in its namespace's history and stored origins, and
    /// adds its records to `self.credentials`. Fails if neither they nor the current state know it.
    pub(super) async fn find_in(
        &mut self,
        scope: &Scope<'_>,
        history: &Segments,
    ) -> Result<(), Error> {
        let mut found = Vec::new();
        if let Some((role, body)) = self.lookup.take() {
            found.extend(self.look_up(scope, &role, body).await?);
        }
        let visit = history.visit_of(
            |_| false,
            |segment| {
                self.search(segment, &mut found);
                Ok(())
            },
        );
        visit.await?;
        // Without its history, an ended credential is known only from the origins of others.
        let mut walk = Some(Walk::default());
        while !self.is_known
            && self.credentials.is_empty()
            && found.is_empty()
            && let Some(position) = walk
        {
            let rows;
            (rows, walk) = position.step(&scope.begin()?, READ_BATCH)?;
            let credentials = rows.into_iter().map(|(_, origin)| origin.credential).collect();
            self.search(Segment { credentials, ..Segment::default() }, &mut found);
            yield_now().await;
        }
        found.sort_by_key(|record| record.created_ms == 0);
        self.credentials.extend(found);
        if self.is_known || !self.credentials.is_empty() {
            return Ok(());
        }
        let hint = if self.is_secret_id() { "; for an unused secret ID, add 'role'" } else { "" };
        let field = self.field.name();
        Err(Error::invalid(format!(
            "'{field}' matches nothing in this namespace or its history{hint}"
        )))
    }

    /// Searches one segment for the subject. It adds to `found` each record of the leaked
    /// credential, and a partial record wherever the credential appears only as the caller of a
    /// request.
    fn search(&mut self, segment: Segment, found: &mut Vec<Credential>) {
        let mut actors = Vec::from_iter(segment.activities.into_iter().map(|it| it.actor));
        for mut credential in segment.credentials {
            actors.extend(credential.creator.take().map(|creator| *creator));
            found.extend(credential.presented.take().map(|it| *it).filter(|it| self.is(it)));
            found.extend(self.is(&credential).then_some(credential));
        }
        for actor in actors.into_iter().filter(|actor| actor.namespace == self.home) {
            self.is_known |= self.entity_ids.contains(&actor.entity_id);
            found.extend(token_of(actor).filter(|token| self.is(token)));
        }
        found.dedup();
    }

    /// Returns the time from which a complete report needs a history without gaps: the start of the
    /// leak, or the subject's creation if that is later. `first_ms` is when recording began.
    pub(super) fn needed_ms(&self, first_ms: u64) -> u64 {
        let created_ms = self.credentials.iter().map(|it| it.created_ms).filter(|&ms| ms > 0).min();
        self.since_ms.max(match self.entity_ms {
            _ if self.entity_ids.is_empty() => created_ms.unwrap_or(1),
            0 => created_ms.unwrap_or(first_ms).min(first_ms),
            entity_ms => entity_ms,
        })
    }

    fn is(&self, credential: &Credential) -> bool {
        let has_kind = match credential.kind() {
            Kind::Token | Kind::BatchToken => !self.is_secret_id(),
            Kind::SecretId => self.is_secret_id(),
            _ => false,
        };
        has_kind
            && (self.accessor.as_ref() == Some(&credential.id)
                || self.digest.as_ref() == Some(&credential.digest))
    }

    fn is_secret_id(&self) -> bool {
        self.field.is_secret_id()
    }

    async fn look_up(
        &self,
        scope: &Scope<'_>,
        role: &str,
        body: Value,
    ) -> Result<Option<Credential>, Error> {
        let found = scope.mounts.split(role).filter(|(mount, role)| {
            scope.kernel.engines.facts(mount).logins == Logins::SecretIds
                && conclave_mount::pattern::matches("role/:name", role)
        });
        let (mount, role) = found.ok_or_else(|| {
            Error::invalid("'role' must be the path of an AppRole, such as auth/approle/role/ci")
        })?;
        let path = format!("{role}/{}/lookup", self.field.name().replace('_', "-"));
        let data = scope.call(&mut scope.begin()?, mount, &path, Some(body)).await?;
        let accessor = field(data, "secret_id_accessor");
        Ok(accessor.as_str().map(|id| Credential::new(Kind::SecretId, id, object(mount, role), 0)))
    }
}

/// Returns the one field that identifies the leaked credential or entity, and its value.
/// Fails unless exactly one is set.
fn selector(body: &Leak) -> Result<(Field, &str), Error> {
    let fields = [
        (Field::Token, &body.token),
        (Field::Accessor, &body.accessor),
        (Field::SecretId, &body.secret_id),
        (Field::SecretIdAccessor, &body.secret_id_accessor),
        (Field::Entity, &body.entity),
    ];
    let mut sent = fields.into_iter().filter_map(|(field, value)| Some((field, given(value)?)));
    sent.next().filter(|_| sent.next().is_none()).ok_or_else(|| {
        Error::invalid(
            "specify exactly one of 'token', 'accessor', 'secret_id', 'secret_id_accessor' and \
             'entity'",
        )
    })
}

/// Refuses a token of a descendant namespace with an error that names the namespace. It does so
/// only if the caller may send the request there.
fn refuse_descendant(cx: &Context<'_>, token: &tokens::TokenRecord) -> Result<(), Error> {
    let table = cx.kernel.namespaces.at(&mut cx.kernel.transaction())?;
    if let Some(home) = table.by_id(token.namespace()?).filter(|home| !home.removed)
        && home.below(&cx.call.location.namespace.path).is_some()
        && cx.call.is_allowed_in(cx.kernel, &home.path)
    {
        return Err(Error::invalid(format!(
            "the token belongs to the namespace {:?}; send the request there",
            home.path
        )));
    }
    Ok(())
}

fn given(value: &Option<String>) -> Option<&str> {
    value.as_deref().map(str::trim).filter(|text| !text.is_empty())
}

/// Builds a partial credential from an actor, for a service token whose creation is not in the
/// history. Returns `None` if the actor has no accessor.
fn token_of(actor: Actor) -> Option<Credential> {
    let token = Credential::new(Kind::Token, &actor.accessor, Object::default(), 0);
    (!token.id.is_empty()).then_some(Credential {
        digest: actor.digest,
        wraps: actor.wraps,
        ..token
    })
}
