//! The canonical forms of the shared blocks. Patterns have no `..`, so a new field must be added.

use std::time::Duration;

use conclave_audit::sinks::{DeviceConfig, SocketAddress, Target};
use conclave_kernel::settings::UserLockout;
use conclave_metrics::Telemetry;
use conclave_network::ValidationRule;
use conclave_system::text::parse_boolean;

use super::absolute;
use super::setting::{Blocks, Fields, Value, duration};
use crate::{
    AzureAuth, AzureLocation, Bucket, BucketKey, Destination, GoogleLocation, NodeConfig,
    PeerUnseal, RaftTiming, S3Location, Schedule,
};

pub(super) fn backup(config: &NodeConfig) -> Blocks {
    let block = |Schedule { name, interval, retain, thin_out, destination }: &Schedule| {
        let mut services = destination_fields(destination);
        // Only a directory can be thinned out.
        services.extend(fields([("thin_out", thin_out.map(Value::plain))]));
        let block = fields([
            ("interval", Some(Value::duration(*interval))),
            ("retain", Some(Value::plain(*retain))),
            ("", Some(Value::Regional(services))),
        ]);
        (vec![name.clone()], Value::Block(block))
    };
    config.backups.iter().map(block).collect()
}

fn destination_fields(destination: &Destination) -> Fields {
    let credential = |key: &BucketKey| (!key.expose().is_empty()).then_some(Value::Credential);
    match destination {
        Destination::Directory(path) => fields([
            ("storage_type", text("local")),
            ("path_prefix", Some(Value::Backups(absolute(path)))),
        ]),
        Destination::S3(S3Location { bucket, prefix, region, endpoint, kms_key, path_style }) => {
            fields([
                ("storage_type", text("aws-s3")),
                ("path_prefix", text(prefix)),
                ("aws_s3_bucket", text(bucket)),
                ("aws_s3_region", text(region)),
                ("aws_s3_endpoint", url(endpoint)),
                ("aws_s3_kms_key", text(kms_key)),
                ("aws_s3_force_path_style", unless(*path_style, true)),
            ])
        }
        Destination::Bucket(Bucket::Azure(location)) => {
            let AzureLocation { account, container, prefix, environment, endpoint, auth } =
                location;
            let (mode, key, client_id) = match auth {
                AzureAuth::Shared(key) => ("shared", credential(key), None),
                AzureAuth::Managed(id) => ("managed", None, text(id)),
                AzureAuth::Environment(id) => ("environment", None, text(id)),
            };
            fields([
                ("storage_type", text("azure-blob")),
                ("path_prefix", text(prefix)),
                ("azure_account_name", text(account)),
                ("azure_container_name", text(container)),
                ("azure_blob_environment", text(environment)),
                ("azure_endpoint", url(endpoint)),
                ("azure_auth_mode", text(mode)),
                ("azure_account_key", key),
                ("azure_client_id", client_id),
            ])
        }
        Destination::Bucket(Bucket::Google(GoogleLocation { bucket, prefix, endpoint, key })) => {
            fields([
                ("storage_type", text("google-gcs")),
                ("path_prefix", text(prefix)),
                ("google_gcs_bucket", text(bucket)),
                ("google_endpoint", url(endpoint)),
                ("google_service_account_key", credential(key)),
            ])
        }
    }
}

pub(super) fn audit(config: &NodeConfig) -> Blocks {
    let block = |config: &DeviceConfig| {
        let device = &config.device;
        let mut options = target_fields(&config.target);
        for (name, form) in AUDIT_OPTIONS {
            let value = device.shown.get(*name).and_then(|text| form.read(text, &config.target));
            options.extend(fields([(*name, value)]));
        }
        let block = fields([
            ("description", text(&device.description)),
            ("options", Some(Value::Block(options))),
        ]);
        let labels = [device.kind, device.path.trim_end_matches('/')];
        (labels.map(str::to_owned).into(), Value::Block(block))
    };
    config.audit.devices.iter().map(block).collect()
}

fn target_fields(target: &Target) -> Fields {
    match target {
        Target::File { path, mode } => fields([
            ("file_path", Some(Value::LogFile(absolute(path)))),
            ("mode", (*mode != 0o600).then(|| Value::plain(format!("{mode:04o}")))),
        ]),
        Target::Stdout => fields([("file_path", text("stdout"))]),
        Target::Discard => fields([("file_path", text("discard"))]),
        Target::Syslog { socket, facility: _, tag, message_bytes_max } => fields([
            ("socket", (socket.as_os_str() != "/dev/log").then(|| Value::Local(absolute(socket)))),
            ("tag", unless(tag.as_str(), "conclave")),
            ("max_message_size", unless(*message_bytes_max, 8096)),
        ]),
        Target::Socket { address, write_timeout } => {
            let (kind, address) = match address {
                SocketAddress::Tcp(address) => ("tcp", url(address)),
                SocketAddress::Udp(address) => ("udp", url(address)),
                SocketAddress::Unix(path) => ("unix", Some(Value::Local(absolute(path)))),
            };
            let receiver = fields([("socket_type", text(kind)), ("address", address)]);
            fields([
                ("", Some(Value::Regional(receiver))),
                ("write_timeout", duration(*write_timeout, Duration::from_secs(2))),
            ])
        }
    }
}

/// How an audit option becomes canonical.
pub(super) enum Form {
    /// With its default.
    Boolean(bool),
    Number,
    Duration,
    Text,
    Facility,
    /// Log services take their API token as the prefix of each line on a socket.
    Prefix,
    /// It is part of the device's [`Target`], or has no effect.
    Elsewhere,
}

/// Every option of an audit device.
pub(super) const AUDIT_OPTIONS: &[(&str, Form)] = &[
    ("rotate_bytes", Form::Number),
    ("rotate_max_files", Form::Number),
    ("rotate_min_age", Form::Duration),
    ("facility", Form::Facility),
    ("prefix", Form::Prefix),
    ("filter", Form::Text),
    ("fallback", Form::Boolean(false)),
    ("hmac_accessor", Form::Boolean(true)),
    ("hmac_names", Form::Boolean(true)),
    ("hash_paths", Form::Boolean(false)),
    ("elide_list_responses", Form::Boolean(false)),
    ("sync", Form::Boolean(false)),
    ("danger_log_raw", Form::Boolean(false)),
    ("file_path", Form::Elsewhere),
    ("mode", Form::Elsewhere),
    ("socket", Form::Elsewhere),
    ("tag", Form::Elsewhere),
    ("max_message_size", Form::Elsewhere),
    ("address", Form::Elsewhere),
    ("socket_type", Form::Elsewhere),
    ("write_timeout", Form::Elsewhere),
    ("format", Form::Elsewhere),
    ("skip_test", Form::Elsewhere),
];

impl Form {
    /// `None` for the default, and for an option that this type of device ignores.
    fn read(&self, given: &str, target: &Target) -> Option<Value> {
        match (self, target) {
            (Self::Boolean(default), _) => unless(parse_boolean(given)?, *default),
            (Self::Number, Target::File { .. }) => given.parse::<u64>().ok().map(Value::plain),
            (Self::Duration, Target::File { .. }) => {
                conclave_duration::parse(given).map(Value::duration)
            }
            (Self::Facility, Target::Syslog { .. }) => {
                unless(given.to_ascii_uppercase().as_str(), "AUTH")
            }
            (Self::Prefix, Target::Socket { .. }) => text(given).map(|_| Value::Credential),
            (Self::Text | Self::Prefix, _) => text(given),
            (Self::Number | Self::Duration | Self::Facility | Self::Elsewhere, _) => None,
        }
    }
}

/// The effective settings of each method, as one block for `all` if they are equal.
pub(super) fn user_lockout(config: &NodeConfig) -> Option<Value> {
    let of = |method| config.settings.user_lockout.get(method).copied().unwrap_or_default();
    let effective = |method| {
        let (UserLockout { threshold, duration: lockout, counter_reset, disabled }, all) =
            (of(method), of("all"));
        let period = |value: Option<Duration>| duration(value?, Duration::from_secs(15 * 60));
        block([
            ("lockout_threshold", threshold.or(all.threshold).and_then(|it| unless(it, 5))),
            ("lockout_duration", period(lockout.or(all.duration))),
            ("lockout_counter_reset", period(counter_reset.or(all.counter_reset))),
            ("disable_lockout", disabled.or(all.disabled).and_then(|it| unless(it, false))),
        ])
    };
    match (effective("userpass"), effective("ldap")) {
        (userpass, ldap) if userpass == ldap => block([("all", userpass)]),
        (userpass, ldap) => block([("userpass", userpass), ("ldap", ldap)]),
    }
}

pub(super) fn acme(config: &NodeConfig) -> Option<Value> {
    let ValidationRule { allow_loopback, http_port, tls_port } =
        conclave_network::internal::validation(&config.outbound_allow);
    block([
        ("allow_loopback", Some(Value::plain(allow_loopback))),
        ("http_port", unless(http_port, ValidationRule::default().http_port)),
        ("tls_port", unless(tls_port, ValidationRule::default().tls_port)),
    ])
}

pub(super) fn telemetry(config: &NodeConfig) -> Option<Value> {
    let (own, default) = (&config.telemetry, Telemetry::default());
    let filter =
        |(prefix, allows): &(String, bool)| format!("{}{prefix}", if *allows { '+' } else { '-' });
    let period = own.usage_period.map_or_else(|| Value::plain("none"), Value::duration);
    block([
        ("metrics_prefix", unless(own.prefix.as_str(), &default.prefix)),
        ("prefix_filter", Value::set(own.filters.iter().map(filter).collect())),
        ("filter_default", unless(own.filter_default, default.filter_default)),
        ("enable_hostname_label", unless(own.has_host_label, default.has_host_label)),
        ("usage_gauge_period", (own.usage_period != default.usage_period).then_some(period)),
        ("maximum_gauge_cardinality", unless(own.series_max, default.series_max)),
    ])
}

/// The timeouts are always named, because `performance_multiplier` changes their defaults.
pub(super) fn raft(config: &NodeConfig) -> Option<Value> {
    let RaftTiming { heartbeat, election_timeout_min, election_timeout_max, read_linger } =
        config.raft;
    let ms = |value: Duration| u64::try_from(value.as_millis()).ok().map(Value::plain);
    block([
        ("heartbeat_ms", ms(heartbeat)),
        ("election_timeout_ms_min", ms(election_timeout_min)),
        ("election_timeout_ms_max", ms(election_timeout_max)),
        ("read_linger_ms", ms(read_linger).filter(|_| !read_linger.is_zero())),
    ])
}

pub(super) fn peer_unseal(config: &NodeConfig) -> Option<Value> {
    let PeerUnseal { allow, allow_join_secret_members } = config.peer_unseal;
    block([
        ("allow", Some(Value::plain(allow))),
        ("allow_join_secret_members", unless(allow_join_secret_members, false)),
    ])
}

fn fields<const N: usize>(values: [(&str, Option<Value>); N]) -> Fields {
    values.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
}

/// `None` if every key has its default.
fn block<const N: usize>(values: [(&str, Option<Value>); N]) -> Option<Value> {
    Some(fields(values)).filter(|fields| !fields.is_empty()).map(Value::Block)
}

fn unless<T: PartialEq + Into<serde_json::Value>>(value: T, default: T) -> Option<Value> {
    (value != default).then(|| Value::plain(value))
}

fn text(value: &str) -> Option<Value> {
    unless(value, "")
}

/// A user or a query may be a credential.
fn url(value: &str) -> Option<Value> {
    if value.contains(['@', '?']) { Some(Value::Credential) } else { text(value) }
}
