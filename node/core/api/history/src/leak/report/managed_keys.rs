//! The tasks for the managed keys that a leak has used.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::Error;
use conclave_kernel::internal::bound_keys;
use conclave_mount::internal::managed_keys::BoundKey;
use conclave_routes::tasks::Kind;

use super::task_list::task;
use super::{Report, Section};
use crate::journal::yield_now;
use crate::leak::scope::Scope;
use crate::record::{Action, Span};

impl Report<'_> {
    /// Adds a task for each object with a managed key whose use is in `activity`. A CA is used
    /// through its roles, and its certificates are listed as credentials.
    pub(super) async fn add_managed_keys(
        &mut self,
        scope: &Scope<'_>,
        activity: &BTreeMap<(String, Action), (Span, bool)>,
    ) -> Result<(), Error> {
        for mount in Vec::from_iter(scope.mounts.all()) {
            let base = format!("{}{}", scope.prefix, mount.path);
            let first = activity.range((base.clone(), Action::Read)..).next();
            if !first.is_some_and(|((path, _), _)| path.starts_with(&base)) {
                continue;
            }
            let bound = bound_keys(scope.kernel, &mut scope.begin()?, mount)?;
            for used in bound.chunk_by(|a, b| a.object == b.object) {
                let path = [&*base, &used[0].object].concat();
                let Some((span, _)) = activity.get(&(path.clone(), Action::Use)) else { continue };
                let key = Section::Activity.key(&scope.prefix, &[&path, "managed"]);
                let (task, time) = (
                    task(Kind::Review, &path, advice(scope, used)?),
                    scope.wall.format(span.last_ms),
                );
                self.manual.add_occurrence(&key, span.last_ms, task, time)?;
            }
            yield_now().await;
        }
        Ok(())
    }
}

/// `used` are the managed keys of one object. A caller who can sign with it can forge what every
/// other object with one of those keys signs.
fn advice(scope: &Scope<'_>, used: &[BoundKey]) -> Result<String, Error> {
    let is_used = |other: &&BoundKey| {
        used.iter().any(|BoundKey { binding, .. }| {
            binding.name == other.binding.name
                || !binding.public_key.is_empty() && binding.public_key == other.binding.public_key
        })
    };
    let mut users = BTreeSet::new();
    for mount in scope.mounts.all() {
        let bound = bound_keys(scope.kernel, &mut scope.begin()?, mount)?;
        users.extend(bound.iter().filter(is_used).map(|it| [&*mount.path, &it.object].concat()));
    }
    let names = Vec::from_iter(used.iter().map(|it| format!("{:?}", it.binding.name))).join(", ");
    let consequence = if users.len() > 1 {
        let users = Vec::from_iter(users.into_iter().take(USERS_SHOWN_MAX)).join(", ");
        format!("These objects share that key, so replace each CA among them: {users}.")
    } else {
        "The leak could not copy that key, so it need not be replaced.".into()
    };
    Ok(format!(
        "Distrust what the managed key {names} signed or decrypted during the leak. {consequence}"
    ))
}

const USERS_SHOWN_MAX: usize = 20;
