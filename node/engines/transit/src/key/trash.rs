//! Restores and erases deleted keys. An item's name is the key's API path, `keys/NAME`.

use conclave_mount::trash::{Action, Item, Permission, Trash};
use conclave_mount::{Context, EngineError, MountOptions};

use super::{KeyRecord, store};

/// What a caller could do with a key under a new name, and so must be allowed under the old one.
const USES: [(&str, &str); 5] = [
    ("read", "keys/"),
    ("update", "encrypt/"),
    ("update", "decrypt/"),
    ("update", "sign/"),
    ("update", "hmac/"),
];

pub(crate) struct DeletedKeys;

impl Trash for DeletedKeys {
    fn permissions(&self, _: &MountOptions, item: &Item<'_>, action: Action) -> Vec<Permission> {
        let name = item.name.strip_prefix("keys/").unwrap_or(item.name);
        match action {
            Action::Restore => vec![Permission::new("update", "keys/", name)],
            Action::Rename => {
                let uses = USES.map(|(capability, route)| Permission::new(capability, route, name));
                let export = [
                    Permission::new("update", item.name, "/config"),
                    Permission::new("read", "backup/", name),
                ];
                uses.into_iter().chain(export).collect()
            }
            _ => vec![Permission::new("delete", "keys/", name)],
        }
    }

    fn restore(
        &self,
        cx: &mut Context<'_>,
        item: &Item<'_>,
        path: &str,
    ) -> Result<(), EngineError> {
        let name = path.strip_prefix("keys/");
        let name = name.ok_or_else(|| EngineError::invalid("'to' must be a path below 'keys/'"))?;
        store::check_name(name)?;
        if store::load(cx, name)?.is_some() {
            return Err(EngineError::invalid(
                "a key exists at this path; delete it, or set 'to' to another path",
            ));
        }
        let key: KeyRecord = item.load(cx.storage())?;
        store::release(cx, name)?;
        store::save(cx, name, &key)
    }

    fn expire(&self, cx: &mut Context<'_>, item: &Item<'_>) -> Result<(), EngineError> {
        let key: KeyRecord = item.load(cx.storage())?;
        store::erase_archive(cx, &key)
    }
}
