//! A file sink that the writer opens, with retries. A missing, full or forbidden file blocks
//! requests, but not the rest of the node.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::file::FileSink;
use super::retention::Retention;
use super::rotation::Rotation;
use super::{AuditConfig, DeviceConfig, Target, blocking};
use crate::{AppendError, LINE_BYTES_MAX, Sink, SinkError, Tail};

pub(super) struct LazyFile {
    destination: Result<Destination, String>,
    retention: Option<Arc<Retention>>,
    open: Option<FileSink>,
}

/// A device and the restrictions to check whenever it is opened.
#[derive(Debug, Clone)]
pub struct Destination {
    /// The device.
    pub config: DeviceConfig,
    /// The node's settings, if the device was enabled through the API.
    pub from_api: Option<AuditConfig>,
}

impl LazyFile {
    /// With `Err`, the sink always fails for that reason.
    pub(super) fn new(
        destination: Result<Destination, String>,
        retention: Option<Arc<Retention>>,
    ) -> Self {
        Self { destination, retention, open: None }
    }
}

impl Destination {
    /// Checks the restrictions and opens the file.
    pub(super) async fn open(
        self,
        retention: Option<Arc<Retention>>,
    ) -> Result<(FileSink, Tail), SinkError> {
        let Self { config, from_api } = self;
        let Target::File { path, mode } = config.target.clone() else {
            return Err(SinkError::Unusable("the audit device is not a file".into()));
        };
        let prefix = config.device.prefix.clone();
        let rotation = Rotation::of(&config.device.shown)
            .map_err(|error| SinkError::Unusable(error.to_string()))?;
        if let Some(node) = from_api {
            blocking(move || {
                let checked = config.check_allowed(&node);
                checked.map_err(|error| SinkError::Unusable(error.to_string()))
            })
            .await?;
        }
        FileSink::open(path, mode, prefix, rotation, retention).await
    }
}

impl Sink for LazyFile {
    fn append(&mut self, lines: Vec<Bytes>) -> BoxFuture<'_, Result<(), AppendError>> {
        match &mut self.open {
            Some(file) => file.append(lines),
            None => {
                let error = SinkError::Unusable("the audit log is not open yet".into());
                let nothing = AppendError { lines: 0, bytes: 0, error };
                futures::future::ready(Err(nothing)).boxed()
            }
        }
    }

    fn sync(&mut self) -> BoxFuture<'static, Result<(), SinkError>> {
        match &mut self.open {
            Some(file) => file.sync(),
            None => futures::future::ready(Ok(())).boxed(),
        }
    }

    fn reopen(&mut self) -> BoxFuture<'_, Result<Tail, SinkError>> {
        let destination = self.destination.clone().map_err(SinkError::Unusable);
        async move {
            let (file, tail) = destination?.open(self.retention.clone()).await?;
            self.open = Some(file);
            Ok(tail)
        }
        .boxed()
    }

    fn line_bytes_max(&self) -> usize {
        LINE_BYTES_MAX
    }
}
