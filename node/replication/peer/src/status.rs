//! The status call. A member's health report travels in the metadata of the response, or of the
//! refusal if Raft is not running. Older nodes ignore that entry and do not send it.

use conclave_proto::v1;
use conclave_raft::{PeerError, Target};
use conclave_topology::{HealthReport, Labels, MissingPlugins};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tonic::Response;
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::failure::Failure;
use crate::{TonicTransport, labels, missing_plugins};

/// A status response, the labels unless the member is too old to have any, and its missing plugins.
type MemberStatus = Result<(v1::StatusReply, Option<Labels>, MissingPlugins), PeerError>;

impl TonicTransport {
    /// Requests a member's status.
    pub fn status_with_labels(
        &self,
        target: &Target,
        request: v1::StatusRequest,
    ) -> BoxFuture<'static, MemberStatus> {
        self.status_with_health(target, request).map(|(status, _)| status).boxed()
    }

    /// Requests a member's status and health report. A member without Raft returns only the report.
    pub fn status_with_health(
        &self,
        target: &Target,
        request: v1::StatusRequest,
    ) -> BoxFuture<'static, (MemberStatus, Option<HealthReport>)> {
        let node_id = target.node_id;
        let decode = move |response: Result<Response<_>, Failure>| match response {
            Ok(response) => {
                let (metadata, reply, _) = response.into_parts();
                let status = (reply, labels::get(&metadata), missing_plugins::get(&metadata));
                (Ok(status), get_report(&metadata))
            }
            Err(failure) => {
                let report = match &failure {
                    Failure::Status(status) => get_report(status.metadata()),
                    _ => None,
                };
                (Err(failure.into_peer_error(node_id)), report)
            }
        };
        self.call_status(target, request).map(decode).boxed()
    }
}

pub(crate) fn insert_report(metadata: &mut MetadataMap, report: Option<HealthReport>) {
    if let Some(report) = report {
        metadata.insert_bin(KEY, MetadataValue::from_bytes(&report.to_bytes()));
    }
}

fn get_report(metadata: &MetadataMap) -> Option<HealthReport> {
    HealthReport::from_bytes(&metadata.get_bin(KEY)?.to_bytes().ok()?)
}

const KEY: &str = "conclave-health-bin";
