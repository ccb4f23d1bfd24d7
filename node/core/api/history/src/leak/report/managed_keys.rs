//! The tasks for the managed keys that a leak has used.

use std::collections::BTreeMap;

use conclave_kernel::Error;
use conclave_kernel::internal::bound_keys;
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
            let mut paths = Vec::from_iter(bound.iter().map(|it| [&*base, &it.object].concat()));
            paths.dedup();
            for path in paths {
                let Some((span, _)) = activity.get(&(path.clone(), Action::Use)) else { continue };
                let key = Section::Activity.key(&scope.prefix, &[&path, "managed"]);
                let (task, time) =
                    (task(Kind::Review, &path, USED), scope.wall.format(span.last_ms));
                self.manual.add_occurrence(&key, span.last_ms, task, time)?;
            }
            yield_now().await;
        }
        Ok(())
    }
}

const USED: &str = "Distrust what the key signed or decrypted during the leak. Its managed key \
                    cannot be exported, so it need not be replaced.";
