//! Restores with options, and pausing the cluster's changes to external systems.

use std::collections::BTreeMap;
use std::io::{self, Read};

use conclave_proto::ErrorCode;
use conclave_proto::v1::recovery_client::RecoveryClient;
use conclave_proto::v1::restore_request::Part;
use conclave_proto::v1::{self, PauseStatusRequest, RestoreRequest};

use crate::cluster::Route;
use crate::error::Error;
use crate::logical::Operation;
use crate::operator::{Operator, route};
use crate::retry::Replay;
use crate::snapshot::{Upload, reopen_failed, unreadable};

/// The options of [`Operator::restore`].
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct RestoreOptions {
    /// Accept another cluster's snapshot. All nodes then seal, and need that cluster's keys.
    pub force: bool,
    /// Run revocations, rotations and scheduled backups afterwards. Without it, another cluster's
    /// snapshot starts paused, and a paused cluster stays paused.
    pub resume: bool,
    /// Verify the snapshot and return the report. Nothing changes.
    pub dry_run: bool,
}

/// What a restore did, or would do.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RestoreReport {
    /// The log index at which the snapshot took effect; 0 for a dry run.
    pub revision: u64,
    /// The cluster's epoch after the call.
    pub epoch: u64,
    /// Whether the cluster is paused after the restore.
    pub paused: bool,
    /// For the cluster's own snapshot, the later changes by kind: `revoked_certificates`,
    /// `key_versions`, `rotated_passwords` and `issued_credentials`.
    pub undone: BTreeMap<String, UndoneChanges>,
    /// Messages for the operator.
    pub warnings: Vec<String>,
}

/// The changes of one kind that a restore undoes.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct UndoneChanges {
    /// Their number.
    pub count: u64,
    /// The paths of the first 1,000.
    pub names: Vec<String>,
}

/// Why and since when a cluster is paused.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Paused {
    /// `operator` or `restore`.
    pub cause: String,
    /// In RFC 3339.
    pub since: String,
}

impl Operator {
    /// Stops the cluster's revocations, rotations and scheduled backups.
    pub async fn pause(&self) -> Result<(), Error> {
        self.client.logical().call(Operation::Write, "sys/pause", None).await.map(drop)
    }

    /// Ends a pause, including that of a restored copy.
    pub async fn resume(&self) -> Result<(), Error> {
        self.client.logical().call(Operation::Write, "sys/resume", None).await.map(drop)
    }

    /// The pause that the node at `address`, or any node, has applied. Needs no token.
    pub async fn paused(&self, address: Option<&str>) -> Result<Option<Paused>, Error> {
        let status = self.pause_status(route(address, Route::Any)?).await?;
        let status = status.filter(|status| status.paused);
        Ok(status.map(|status| Paused { cause: status.cause, since: status.since }))
    }

    /// [`Self::restore_snapshot`] with options and a report.
    pub async fn restore<R>(
        &self,
        options: RestoreOptions,
        open: impl Fn() -> io::Result<R>,
    ) -> Result<RestoreReport, Error>
    where
        R: Read + Send + 'static,
    {
        let RestoreOptions { force, resume, dry_run } = options;
        open().map_err(unreadable)?;
        if self.pause_status(Route::Leader).await?.is_none() {
            return self.restore_on_older_server(options, open).await;
        }
        let client = self.client.long_running();
        let part = |part| RestoreRequest { part: Some(part) };
        let response = client
            .call(Route::Leader, Replay::Once, |channel| {
                let start = part(Part::Start(v1::RestoreOptions { force, resume, dry_run }));
                let upload = open()
                    .map(|file| Upload::start(start, move |data| part(Part::Data(data)), file));
                let client = &client;
                async move {
                    let (upload, parts) = upload.map_err(reopen_failed)?;
                    let mut service = RecoveryClient::new(channel);
                    upload.watch(self, service.restore(client.request(parts))).await
                }
            })
            .await?;
        let v1::RestoreResponse { revision, epoch, paused, undone, warnings } = response;
        let undone = undone
            .into_iter()
            .map(|(kind, found)| (kind, UndoneChanges { count: found.count, names: found.names }))
            .collect();
        Ok(RestoreReport { revision, epoch, paused, undone, warnings })
    }

    async fn restore_on_older_server<R: Read + Send + 'static>(
        &self,
        options: RestoreOptions,
        open: impl Fn() -> io::Result<R>,
    ) -> Result<RestoreReport, Error> {
        if options.dry_run {
            let message = "the leader is too old for a dry run; upgrade it".to_owned();
            return Err(Error::Argument { message });
        }
        let restored = self.restore_snapshot(options.force, open).await?;
        let warning = "The leader is too old to pause, or to report what the restore has undone.";
        let (revision, epoch) = (restored.revision, restored.epoch);
        Ok(RestoreReport { revision, epoch, warnings: vec![warning.into()], ..Default::default() })
    }

    /// `None` if the node lacks the `Recovery` service.
    async fn pause_status(&self, route: Route) -> Result<Option<v1::PauseStatusResponse>, Error> {
        let client = &self.client;
        let status = client.call(route, Replay::Free, |channel| {
            let request = client.request(PauseStatusRequest {});
            async move { RecoveryClient::new(channel).pause_status(request).await }
        });
        match status.await {
            Err(error) if error.code() == Some(ErrorCode::UnsupportedOperation) => Ok(None),
            status => status.map(Some),
        }
    }
}
