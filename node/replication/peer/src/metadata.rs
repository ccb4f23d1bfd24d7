//! The wire encoding of the fields that travel in gRPC metadata. No other module reads or writes it.
//!
//! Nodes of 0.2.0 expect these entries, and the released message types cannot gain fields. A node
//! ignores entries that it does not know.
//!
//! | Message | Entries |
//! |---|---|
//! | Join request | [`LABELS`] |
//! | Request for the seal record | [`NODE_NAME`] |
//! | Join redirect | [`LEADER`] |
//! | Announcement | [`REACHED`] |
//! | Status response | [`LABELS`], [`MISSING_PLUGINS`], [`LEADER_SETTINGS`], [`SHARED_SETTINGS`], [`HEALTH`] |
//! | Status refusal | [`HEALTH`] |

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::Bytes;
use conclave_proto::v1;
use conclave_system::Address;
use conclave_topology::{HealthReport, Labels, MissingPlugins};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Response, Status};

use crate::MemberReport;

pub(crate) fn encode_join(message: v1::JoinRequest, labels: &Labels) -> Request<v1::JoinRequest> {
    let mut request = Request::new(message);
    insert(request.metadata_mut(), LABELS, Some(labels.to_bytes()));
    request
}

pub(crate) fn decode_join(request: Request<v1::JoinRequest>) -> (v1::JoinRequest, Labels) {
    let labels = labels(request.metadata()).unwrap_or_default();
    (request.into_inner(), labels)
}

pub(crate) fn encode_show_seal(name: Option<&str>) -> Request<v1::ShowSealRequest> {
    let mut request = Request::new(v1::ShowSealRequest {});
    insert(request.metadata_mut(), NODE_NAME, name.map(Vec::from));
    request
}

pub(crate) fn decode_show_seal(request: &Request<v1::ShowSealRequest>) -> Option<String> {
    text(request.metadata(), NODE_NAME)
}

pub(crate) fn encode_redirect(mut refusal: Status, leader: Option<String>) -> Status {
    if let Some(Ok(address)) = leader.map(|address| address.parse()) {
        refusal.metadata_mut().insert(LEADER, address);
    }
    refusal
}

pub(crate) fn decode_redirect(refusal: &Status) -> Option<Address> {
    Address::parse(refusal.metadata().get(LEADER)?.to_str().ok()?)
}

pub(crate) fn encode_announcement(
    message: v1::AnnounceRequest,
    reached: impl IntoIterator<Item = (u64, SocketAddr)>,
) -> Request<v1::AnnounceRequest> {
    let entries = reached.into_iter().take(REACHED_MAX).map(|(id, at)| format!("{id}={at}"));
    let mut request = Request::new(message);
    if let Ok(list) = entries.collect::<Vec<_>>().join(",").parse() {
        request.metadata_mut().insert(REACHED, list);
    }
    request
}

/// Returns the message, and the members that its sender reaches if it lists them.
pub(crate) fn decode_announcement(
    request: Request<v1::AnnounceRequest>,
) -> (v1::AnnounceRequest, Option<BTreeMap<u64, SocketAddr>>) {
    let entry = |text: &str| {
        let (node_id, address) = text.split_once('=')?;
        Some((node_id.parse().ok()?, address.parse().ok()?))
    };
    let list = request.metadata().get(REACHED).and_then(|value| value.to_str().ok());
    let reached = list.map(|list| list.split(',').take(REACHED_MAX).filter_map(entry).collect());
    (request.into_inner(), reached)
}

pub(crate) fn encode_status(
    message: v1::StatusReply,
    report: MemberReport,
) -> Response<v1::StatusReply> {
    let MemberReport { labels, missing_plugins, health, leader_settings, shared_settings } = report;
    let mut response = Response::new(message);
    let metadata = response.metadata_mut();
    insert(metadata, LABELS, labels.map(|labels| labels.to_bytes()));
    insert(metadata, MISSING_PLUGINS, Some(missing_plugins.to_bytes()));
    let settings = leader_settings.map(|settings| settings.join("\n").into_bytes());
    insert(metadata, LEADER_SETTINGS, settings.filter(|it| it.len() <= SETTINGS_BYTES_MAX));
    // An empty entry tells settings that are too large from a version that has none.
    let bounded =
        |shared: Bytes| if shared.len() <= SHARED_BYTES_MAX { shared.into() } else { Vec::new() };
    insert(metadata, SHARED_SETTINGS, shared_settings.map(bounded));
    insert(metadata, HEALTH, health.map(|health| health.to_bytes()));
    response
}

pub(crate) fn decode_status(
    response: Response<v1::StatusReply>,
) -> (v1::StatusReply, MemberReport) {
    let (metadata, message, _) = response.into_parts();
    (message, report(&metadata))
}

pub(crate) fn encode_status_refusal(mut refusal: Status, health: Option<HealthReport>) -> Status {
    insert(refusal.metadata_mut(), HEALTH, health.map(|health| health.to_bytes()));
    refusal
}

pub(crate) fn decode_status_refusal(refusal: &Status) -> MemberReport {
    report(refusal.metadata())
}

fn report(metadata: &MetadataMap) -> MemberReport {
    let missing_plugins = get(metadata, MISSING_PLUGINS).unwrap_or_default();
    MemberReport {
        labels: labels(metadata),
        leader_settings: text(metadata, LEADER_SETTINGS)
            .map(|list| list.lines().map(str::to_owned).collect()),
        shared_settings: get(metadata, SHARED_SETTINGS),
        missing_plugins: MissingPlugins::from_bytes(&missing_plugins),
        health: get(metadata, HEALTH).and_then(|bytes| HealthReport::from_bytes(&bytes)),
    }
}

fn labels(metadata: &MetadataMap) -> Option<Labels> {
    Labels::from_bytes(&get(metadata, LABELS)?)
}

fn text(metadata: &MetadataMap, key: &'static str) -> Option<String> {
    String::from_utf8(get(metadata, key)?.into()).ok()
}

fn get(metadata: &MetadataMap, key: &'static str) -> Option<Bytes> {
    metadata.get_bin(key)?.to_bytes().ok()
}

fn insert(metadata: &mut MetadataMap, key: &'static str, value: Option<Vec<u8>>) {
    if let Some(value) = value {
        metadata.insert_bin(key, MetadataValue::from_bytes(&value));
    }
}

const LABELS: &str = "conclave-labels-bin";
const MISSING_PLUGINS: &str = "conclave-missing-plugins-bin";
const NODE_NAME: &str = "conclave-node-name-bin";
/// One setting on each line.
const LEADER_SETTINGS: &str = "conclave-leader-settings-bin";
const SETTINGS_BYTES_MAX: usize = 2048;
const SHARED_SETTINGS: &str = "conclave-shared-settings-bin";
/// In base64 and with the other entries, this stays below the limit of 16 KiB on headers.
const SHARED_BYTES_MAX: usize = 8192;
const HEALTH: &str = "conclave-health-bin";
/// The leader's peer address, as `host:port`.
const LEADER: &str = "conclave-leader";
/// A list such as `1=10.0.0.1:8201,7=10.0.0.2:8201`.
const REACHED: &str = "conclave-reached";
/// Keeps the list below the listener's limit on headers.
const REACHED_MAX: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;

    fn in_region() -> Labels {
        let mut labels = Labels::default();
        labels.region = "eu".into();
        labels
    }

    #[test]
    fn a_status_has_the_released_encoding() {
        let health = Some(HealthReport::new(Vec::new(), vec![3]));
        let missing_plugins = MissingPlugins::new(7, vec![2]);
        let report = MemberReport {
            labels: Some(in_region()),
            missing_plugins,
            health,
            leader_settings: Some(Vec::new()),
            shared_settings: Some(Bytes::from_static(b"{}")),
        };
        let response = encode_status(v1::StatusReply::default(), report.clone());
        let entry = |key| get(response.metadata(), key).unwrap().to_vec();
        assert_eq!(entry("conclave-labels-bin"), b"\x0a\x02eu");
        assert_eq!(entry("conclave-missing-plugins-bin"), [0x08, 7, 0x12, 1, 2]);
        assert_eq!(decode_status(response).1, report);
        let refusal = encode_status_refusal(Status::unavailable(""), report.health.clone());
        assert_eq!(decode_status_refusal(&refusal).health, report.health);
    }

    #[test]
    fn joins_and_announcements_have_the_released_encoding() {
        let join = encode_join(v1::JoinRequest::default(), &in_region());
        assert_eq!(get(join.metadata(), "conclave-labels-bin").unwrap().to_vec(), b"\x0a\x02eu");
        assert_eq!(decode_join(join).1, in_region());
        let redirect = encode_redirect(Status::failed_precondition(""), Some("a:1".into()));
        assert_eq!(redirect.metadata().get("conclave-leader").unwrap(), "a:1");

        let reached = [(1, "10.0.0.1:2"), (7, "[::1]:3")].map(|(id, at)| (id, at.parse().unwrap()));
        let request = encode_announcement(v1::AnnounceRequest::default(), reached);
        assert_eq!(request.metadata().get("conclave-reached").unwrap(), "1=10.0.0.1:2,7=[::1]:3");
        assert_eq!(decode_announcement(request).1, Some(reached.into()));
    }

    #[test]
    fn messages_without_metadata_are_accepted() {
        assert_eq!(decode_status(Response::new(Default::default())).1, MemberReport::default());
        assert_eq!(decode_join(Request::new(Default::default())).1, Labels::default());
        assert_eq!(decode_announcement(Request::new(Default::default())).1, None);
    }
}
