//! The cubbyhole of a token. That of a wrapping token holds the wrapped response.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use bytes::Bytes;
use conclave_kernel::mounts::MountStorage;
use conclave_kernel::request::without_body;
use conclave_kernel::rows;
use conclave_mount::{Caller, EngineError, Operation, Request, path};

use crate::target::block_on;
use crate::{Error, Fields, Namespace, Result, View};

pub(super) struct Cubbyhole<'a> {
    namespace: &'a Namespace,
    source: View,
}

impl<'a> Cubbyhole<'a> {
    /// A token without a `cubbyhole_id` has a UUID or a custom ID. Its directory is
    /// `SHA-1(mount UUID ‖ salted ID)`.
    pub(super) fn of(namespace: &'a Namespace, token: &Fields, salted_id: &str) -> Result<Self> {
        let mut directory = token.text("cubbyhole_id")?;
        if directory.is_empty() {
            let salted = [namespace.cubbyhole_uuid.as_str(), salted_id].concat();
            directory = hex::encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, salted.as_bytes()));
        }
        Ok(Self { namespace, source: namespace.cubbyhole.below(&(directory + "/")) })
    }

    /// The path of the request whose response is wrapped. After a rewrap, it is not the token's path.
    pub(super) fn take_creation_path(&self) -> Result<Option<String>> {
        let Some(info) = self.source.get("wrapinfo")? else { return Ok(None) };
        info.ignore(&["creation_time", "creation_ttl"]);
        Ok(Some(info.text("creation_path")?).filter(|path| !path.is_empty()))
    }

    /// Imports the secrets of the token with this hash. Of a wrapping token, only its response.
    pub(super) fn import(&self, hash: &[u8; 32], accessor: &str, wraps: bool) -> Result {
        for name in self.source.keys("").filter(|name| !wraps || *name == "response") {
            self.source.object(name, || {
                self.source.report_as(&format!("{name} of the token with the accessor {accessor}"));
                let value = self.source.get_raw(name)?.unwrap_or_default();
                self.write(hash, name, &value)
            })?;
        }
        Ok(())
    }

    fn write(&self, hash: &[u8; 32], name: &str, value: &[u8]) -> Result {
        path::check(name).map_err(|rule| {
            Error::failed(format!("the path is not canonical: {rule}; write the secret again"))
        })?;
        let request = Request {
            body: Bytes::copy_from_slice(value),
            caller: Caller { token_id: rows::encode(hash), ..Caller::default() },
            ..without_body(Operation::Write, name)
        };
        self.namespace.transact(move |kernel, tx, _| {
            let mounts = kernel.mounts.at(tx)?;
            let mount = mounts.get("cubbyhole/").ok_or_else(EngineError::not_found)?;
            let engine = kernel.engines.of(mount)?;
            block_on(engine.handle(&request, &mut MountStorage::new(tx, mount))).map(drop)
        })
    }
}
