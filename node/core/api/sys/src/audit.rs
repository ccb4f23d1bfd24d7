//! `sys/audit`: audit devices, hashes and anchors.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::audit_devices::{
    DeviceAnchors, DeviceRecord, WantedDevice, read_anchors, read_table, write_table,
};
use conclave_kernel::endpoint::Context;
use conclave_kernel::internal::audit_anchors::Cluster;
use conclave_kernel::pause::Pause;
use conclave_kernel::{Error, Response};
use conclave_mount::fields::Boolean;
use conclave_mount::format_time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub(crate) fn list(cx: &mut Context<'_>) -> Result<Response, Error> {
    let devices = devices(cx)?;
    let devices = devices.iter().map(|device| (device.path.as_str(), View::of(device)));
    Response::json(&devices.collect::<BTreeMap<_, _>>())
}

/// The devices from this node's configuration, and those enabled through the API, which a drill
/// does not open.
fn devices(cx: &mut Context<'_>) -> Result<Vec<WantedDevice>, Error> {
    let mut devices = cx.kernel.audit_devices.places.configured();
    let is_drill = Pause::at(cx.tx)?.is_drill();
    for record in read_table(cx.tx)?.devices.iter().filter(|_| !is_drill) {
        devices.push(record.wanted()?);
    }
    Ok(devices)
}

pub(crate) async fn enable(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    if Pause::at(cx.tx)?.is_drill() {
        return Err(Error::invalid(
            "a drill or rehearsal uses only the audit devices in its nodes' configuration",
        ));
    }
    let record = new_device(cx, body)?;
    record.check_sizes()?;
    let mut table = read_table(cx.tx)?;
    let others = devices(cx)?;
    if others.iter().any(|device| device.path == record.path) {
        return Err(Error::invalid("path already in use; disable the existing device first"));
    }
    cx.kernel.audit_devices.places.probe(&record.wanted()?, &others).await?;
    let warnings = crate::no_effect([("local", record.local, crate::NOT_REPLICATED)]);
    table.devices.push(record);
    write_table(cx.tx, &table)?;
    Ok(Response { warnings, ..Response::empty() })
}

/// Succeeds even if it does not exist.
pub(crate) fn disable(cx: &mut Context<'_>) -> Result<Response, Error> {
    let path = path(cx);
    let configured = cx.kernel.audit_devices.places.configured();
    if configured.iter().any(|device| device.path == path) {
        return Err(Error::invalid(
            "the node's configuration enables this device; remove it there and restart the node",
        ));
    }
    let mut table = read_table(cx.tx)?;
    let before = table.devices.len();
    table.devices.retain(|device| device.path != path);
    if table.devices.len() < before {
        write_table(cx.tx, &table)?;
    }
    Ok(Response::empty())
}

pub(crate) fn hash(cx: &mut Context<'_>, Input { input }: Input) -> Result<Response, Error> {
    let input = input.ok_or_else(|| Error::invalid("missing 'input'"))?;
    let enabled = cx.kernel.audit_devices.at(cx.tx)?;
    let hash = enabled.audit.hash(&path(cx), input.as_bytes());
    let hash = hash.map_err(|error| Error::invalid(error.to_string()))?;
    Response::json(&json!({"hash": hash}))
}

/// Covers every device of every node, including removed ones.
///
/// A member's anchors from another cluster's backup are listed as `inherited`, because its log may
/// be another. Those of any other node remain the anchors of its log.
pub(crate) async fn anchors(cx: &mut Context<'_>) -> Result<Response, Error> {
    let nodes = read_anchors(cx.tx)?;
    let cluster = Cluster::of(&cx.kernel.audit_devices, &**cx.tx.view())?;
    let mut members = Vec::new();
    if nodes.iter().flat_map(|node| &node.devices).any(|device| !cluster.owns(device)) {
        members = cx.kernel.operator.members().await?.members;
    }
    let mut anchors = Vec::new();
    for node in &nodes {
        let is_member = members.iter().any(|member| member.name == node.node);
        let mut seen = BTreeSet::new();
        for device in node.devices.iter().filter(|device| seen.insert(&device.id)) {
            let mut all = Vec::from_iter(node.devices.iter().filter(|it| it.id == device.id));
            let own = all.iter().position(|it| cluster.owns(it)).or((!is_member).then_some(0));
            let own = own.map(|at| all.remove(at));
            let newest = own.unwrap_or(device).anchors.last();
            anchors.push(AnchorsView {
                node: &node.node,
                device: &device.path,
                device_id: hex::encode(&device.id),
                anchors: heads(own)?,
                inherited: heads(all.first().copied())?,
                time: format_time(newest.map_or(0, |newest| newest.time_ms)),
            });
        }
    }
    Response::json(&json!({"anchors": anchors}))
}

fn new_device(cx: &Context<'_>, body: Body) -> Result<DeviceRecord, Error> {
    let Body { kind, description, options, local } = body;
    Ok(DeviceRecord {
        path: path(cx),
        kind: kind.unwrap_or_default(),
        description: description.unwrap_or_default(),
        options: strings(options.unwrap_or_default())?,
        id: cx.call.unique.to_vec(),
        salt: cx.kernel.ports.random::<32>().to_vec(),
        local: matches!(local, Some(Boolean(true))),
    })
}

fn path(cx: &Context<'_>) -> String {
    [cx.name(), "/"].concat()
}

fn strings(options: BTreeMap<String, Value>) -> Result<BTreeMap<String, String>, Error> {
    let mut strings = BTreeMap::new();
    for (name, value) in options {
        let text = match value {
            Value::Null => continue,
            Value::String(text) => text,
            Value::Bool(value) => value.to_string(),
            Value::Number(value) => value.to_string(),
            Value::Array(_) | Value::Object(_) => {
                return Err(Error::invalid("each option must be a string, a number or a boolean"));
            }
        };
        strings.insert(name, text);
    }
    Ok(strings)
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// `file`, `syslog` or `socket`.
    #[serde(rename = "type")]
    #[schemars(required)]
    kind: Option<String>,
    /// A description.
    description: Option<String>,
    /// Device options, as strings by name.
    options: Option<BTreeMap<String, Value>>,
    /// Causes a warning: nothing is replicated to other clusters.
    local: Option<Boolean>,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Input {
    /// The string to hash.
    #[schemars(required)]
    input: Option<String>,
}

#[derive(Serialize)]
struct View<'a> {
    description: &'a str,
    local: bool,
    options: &'a BTreeMap<String, String>,
    path: &'a str,
    #[serde(rename = "type")]
    kind: &'a str,
}

impl<'a> View<'a> {
    fn of(device: &'a WantedDevice) -> Self {
        Self {
            description: &device.description,
            local: device.local,
            options: &device.options,
            path: &device.path,
            kind: &device.kind,
        }
    }
}

/// The committed anchors of one log, oldest first.
#[derive(Serialize)]
struct AnchorsView<'a> {
    node: &'a str,
    device: &'a str,
    device_id: String,
    /// In the format of `conclave audit verify --anchor`.
    anchors: Vec<String>,
    /// The anchors that the cluster of a restored backup committed under the same names.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    inherited: Vec<String>,
    /// The time of the newest anchor.
    time: String,
}

fn heads(device: Option<&DeviceAnchors>) -> Result<Vec<String>, Error> {
    let anchors = device.into_iter().flat_map(|device| &device.anchors);
    anchors.map(|anchor| Ok(anchor.head()?.to_string())).collect()
}
