//! Restores with options, and pausing the cluster's changes to external systems.

use std::collections::BTreeMap;
use std::io::{self, Read};

use conclave_proto::ErrorCode;
use conclave_proto::v1::backup_client::BackupClient;
use conclave_proto::v1::recovery_client::RecoveryClient;
use conclave_proto::v1::restore_request::Part;
use conclave_proto::v1::{self, PauseStatusRequest, RestoreRequest, backup_upload};
use conclave_routes::restore::{FEATURE_LEVEL, Options, Outcome, Undone};
use conclave_routes::status::HEALTH;
use conclave_routes::{ResponseData as _, UNEXPECTED};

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
    /// The later changes by kind, if the cluster's own snapshot is restored without merging the
    /// state that it replaces: `revoked_certificates`, `key_versions`, `rotated_passwords` and
    /// `issued_credentials`. After a merge, the report of lost writes has the rest.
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

/// A restore with all the options of the HTTP API.
#[derive(Debug, Clone, Default)]
pub struct Restore {
    /// As in [`RestoreOptions`].
    pub force: bool,
    /// As in [`RestoreOptions`].
    pub dry_run: bool,
    /// The others.
    pub options: Options,
}

/// The response to a [`Restore`].
#[derive(Debug)]
pub struct Restored {
    /// The log index at which the snapshot took effect; 0 for a dry run.
    pub revision: u64,
    /// What it did, or would do.
    pub outcome: Outcome,
    /// Messages for the operator.
    pub warnings: Vec<String>,
}

/// Like [`Operator::restore`], with all options and the whole outcome.
///
/// # Errors
/// `Argument` if an older server might ignore an option.
pub async fn restore<R: Read + Send + 'static>(
    operator: &Operator,
    Restore { force, dry_run, options }: &Restore,
    open: impl Fn() -> io::Result<R>,
) -> Result<Restored, Error> {
    open().map_err(unreadable)?;
    let (force, dry_run, client) = (*force, *dry_run, operator.client.long_running());
    let health = operator.client.logical().call_typed(&HEALTH.call(&[], &())).await;
    if !health.as_ref().is_ok_and(|it| it.feature_level >= Some(FEATURE_LEVEL)) {
        if options.needs_feature_level() {
            health?;
            let message =
                "these options need an unsealed cluster in which every member is upgraded";
            return Err(Error::Argument { message: message.into() });
        }
        let older = RestoreOptions { force, resume: options.resume, dry_run };
        let RestoreReport { revision, epoch, paused, undone, warnings } =
            operator.restore(older, open).await?;
        let undone = undone.into_iter();
        let undone = undone.map(|(kind, it)| (kind, Undone { count: it.count, names: it.names }));
        let outcome = Outcome { epoch, paused, undone: undone.collect(), ..Outcome::default() };
        return Ok(Restored { revision, outcome, warnings });
    }
    let part = |part| v1::BackupUpload { part: Some(part) };
    let response = client.call(Route::Leader, Replay::Once, |channel| {
        let start = v1::BackupUploadStart { force, dry_run, query: options.to_query() };
        let (start, client) = (part(backup_upload::Part::Start(start)), &client);
        let data = move |data| part(backup_upload::Part::Data(data));
        let upload = open().map(|file| Upload::start(start, data, file));
        async move {
            let (upload, parts) = upload.map_err(reopen_failed)?;
            let mut service = BackupClient::new(channel);
            upload.watch(operator, service.upload(client.request(parts))).await
        }
    });
    let v1::LogicalResponse { revision, data, warnings, .. } = response.await?;
    let outcome = serde_json::from_slice(&data).ok().as_ref().and_then(Outcome::parse);
    let outcome = outcome.ok_or_else(|| Error::Answer { message: UNEXPECTED.into() })?;
    Ok(Restored { revision, outcome, warnings })
}
