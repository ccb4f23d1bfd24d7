//! Finds out a program's type and version. A message with one field is decoded as that field.

use std::sync::Arc;

use bytes::Bytes;
use conclave_mount::catalog::PluginType;
use futures::future::{BoxFuture, FutureExt as _, ready};

use crate::{Callbacks, Instance, PluginError, Status};

/// The version that the plugin reports, or an empty string.
pub(crate) async fn version(instance: &Instance, kind: PluginType) -> Result<String, PluginError> {
    if kind == PluginType::Database {
        instance.call::<_, String>("/dbplugin.v5.Database/Type", &()).await?;
    } else {
        let broker_id = instance.serve(Arc::new(NoMount)).await?;
        let setup = instance.call::<_, String>("/pb.Backend/Setup", &broker_id).await;
        if !setup.is_ok_and(|error| error.is_empty()) {
            // Some backends cannot be set up without a mount's options.
            return Ok(String::new());
        }
        let actual = match instance.call("/pb.Backend/Type", &()).await? {
            1_u32 => PluginType::Secret,
            2 => PluginType::Auth,
            _ => kind,
        };
        if actual != kind {
            let (actual, kind) = (actual.as_str(), kind.as_str());
            return Err(PluginError::Invalid(format!("the plugin's type is {actual}, not {kind}")));
        }
    }
    match instance.call("/logical.PluginVersion/Version", &()).await {
        Err(error) if error.is_unimplemented() => Ok(String::new()),
        result => result,
    }
}

/// Responds with empty messages, which describe empty storage and default settings.
struct NoMount;

impl Callbacks for NoMount {
    fn call<'a>(&'a self, _: &'a str, _: Bytes) -> BoxFuture<'a, Result<Bytes, Status>> {
        ready(Ok(Bytes::new())).boxed()
    }
}
