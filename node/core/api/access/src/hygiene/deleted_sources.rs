//! Finds the tokens whose user or role was deleted.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_kernel::Error;
use conclave_kernel::mounts::{MountRecord, MountStorage};
use conclave_kernel::tokens::{self, TokenRecord};

use crate::reader::Reader;
use crate::roles::{Layout, TOKEN_ROLES};
use crate::token_source;

/// Caches the look-ups that many tokens share.
#[derive(Default)]
pub(super) struct DeletedSources {
    /// By the parent of their tokens.
    methods: BTreeMap<Vec<u8>, Option<Method>>,
    /// By that parent and the path of the user or role.
    is_deleted: BTreeMap<(Vec<u8>, String), bool>,
}

/// An auth method in which every login has a user or role, and the pattern of those.
type Method = (Arc<MountRecord>, &'static str);

impl DeletedSources {
    /// Returns the path of the user or role that issued a token, if the user or role was deleted
    /// and the token is still usable. The token may be of any namespace. Returns `None` for an auth
    /// method with group mappings, such as LDAP, where a login needs no stored user.
    pub(super) async fn of(
        &mut self,
        reader: &mut Reader<'_>,
        token: &TokenRecord,
    ) -> Result<Option<String>, Error> {
        if token.role.is_empty() && token.mount_path_bytes == 0 {
            return Ok(None);
        }
        if self.methods.len() + self.is_deleted.len() > ENTRIES_MAX {
            *self = Self::default();
        }
        let (kernel, before) = (reader.kernel, reader.tx.namespace());
        kernel.enter(&mut reader.tx, token.namespace()?)?;
        let path = self.in_namespace(reader, token).await;
        kernel.enter(&mut reader.tx, before)?;
        let Some(path) = path? else { return Ok(None) };
        Ok(token_source::is_usable(reader, token)?.then_some(path))
    }

    async fn in_namespace(
        &mut self,
        reader: &mut Reader<'_>,
        token: &TokenRecord,
    ) -> Result<Option<String>, Error> {
        if !token.role.is_empty() {
            let role = tokens::load_role(&mut reader.tx, &token.role)?;
            return Ok(role.is_none().then(|| [TOKEN_ROLES, &token.role].concat()));
        }
        let (kernel, table) = (reader.kernel, reader.kernel.mounts.at(&mut reader.tx)?);
        let method = self.methods.entry(token.parent.clone()).or_insert_with(|| {
            let mount = table.mounts().find(|mount| mount.token_parent == token.parent)?;
            let method = (table.get(&mount.path)?.clone(), token_source::pattern(kernel, mount)?);
            (!Layout::of(kernel, mount).has_mappings).then_some(method)
        });
        let Some((mount, pattern)) = method else { return Ok(None) };
        let path = token_source::path(pattern, &token.metadata);
        let Some(path) = path.filter(|it| conclave_mount::path::check(it).is_ok()) else {
            return Ok(None);
        };
        let (engine, storage) =
            (kernel.engines.of(mount)?, &mut MountStorage::new(&mut reader.tx, mount));
        let path =
            engine.stored_path(&path, storage)?.or_else(|| engine.fold_case(&path)).unwrap_or(path);
        let key = (token.parent.clone(), path.clone());
        let is_deleted = match self.is_deleted.get(&key) {
            Some(known) => *known,
            None => reader.get(mount, &path, &[]).await?.is_null(),
        };
        self.is_deleted.insert(key, is_deleted);
        Ok(is_deleted.then(|| format!("{}{path}", mount.path)))
    }
}

const ENTRIES_MAX: usize = 4096;
