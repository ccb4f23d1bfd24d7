//! Audit device options, with Vault's names.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use conclave_system::text::parse_boolean;
use serde::Deserialize;
use serde_json::Value;

use super::rotation::{self, Rotation};
use crate::{DeviceOptions, Filter};

/// The longest prefix and tag.
const TEXT_BYTES_MAX: usize = 256;

/// A node's audit settings.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AuditConfig {
    /// The devices in the configuration, which log from the first request.
    pub devices: Vec<DeviceConfig>,
    /// The API may enable file devices inside this directory; by default, the standard log
    /// directories.
    pub api_directory: Option<PathBuf>,
    /// `unsafe_allow_api_audit_creation`: the API may enable any device with any target.
    pub api_unrestricted: bool,
    /// `allow_audit_log_prefixing`: such a device may also have a prefix.
    pub api_prefix: bool,
}

/// An unvalidated device definition.
#[derive(Debug, Clone, Default, Deserialize)]
pub struct RawDevice {
    /// `file`, `syslog` or `socket`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The device path; defaults to the type.
    #[serde(default)]
    pub path: String,
    /// The operator's description.
    #[serde(default)]
    pub description: String,
    /// Strings, numbers and booleans.
    #[serde(default)]
    pub options: BTreeMap<String, Value>,
}

/// One device, validated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceConfig {
    /// The format and filter options.
    pub device: DeviceOptions,
    /// The destination.
    pub target: Target,
}

/// Where a device writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// Appends to a file.
    File {
        /// The file's path.
        path: PathBuf,
        /// Permission bits; 0 keeps those of an existing file.
        mode: u32,
    },
    /// Writes to the process's standard output, where containers keep their logs.
    Stdout,
    /// Writes nothing. Test suites use it.
    Discard,
    /// Sends datagrams to syslog.
    Syslog {
        /// The syslog socket.
        socket: PathBuf,
        /// The facility number.
        facility: u8,
        /// The program name in each message.
        tag: String,
        /// The longest message, including its header, that syslog stores without truncation.
        message_bytes_max: usize,
    },
    /// Sends lines over a socket.
    Socket {
        /// The receiver.
        address: SocketAddress,
        /// The timeout of each write.
        write_timeout: Duration,
    },
}

/// A receiver of lines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SocketAddress {
    /// `host:port`.
    Tcp(String),
    /// `host:port`; a datagram for each line.
    Udp(String),
    /// A stream socket.
    Unix(PathBuf),
}

/// An invalid device definition.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid `{key}` for the audit device: {expected}")]
pub struct DeviceConfigError {
    /// `type`, `path`, or the option.
    pub key: &'static str,
    /// How to correct it.
    pub expected: String,
}

impl DeviceConfig {
    /// Validates a device. Paths are relative to `base`, and unknown options add warnings.
    ///
    /// # Errors
    /// [`DeviceConfigError`], which names the key and never a value.
    pub fn new(
        raw: RawDevice,
        base: &Path,
        warnings: &mut Vec<String>,
    ) -> Result<Self, DeviceConfigError> {
        let mut options = Options::new(raw.options)?;
        let shown = options.0.clone();
        let path = device_path(if raw.path.is_empty() { &raw.kind } else { &raw.path })?;
        let (kind, target) = match raw.kind.as_str() {
            "file" => ("file", read_file(&mut options, base)?),
            "syslog" => ("syslog", read_syslog(&mut options)?),
            "socket" => ("socket", read_socket(&mut options, base)?),
            _ => return Err(invalid("type", "set it to file, syslog or socket")),
        };
        let common = read_common(&mut options)?;
        let device = DeviceOptions { path, kind, description: raw.description, shown, ..common };
        for option in options.0.keys() {
            warnings.push(format!(
                "unknown option `{option}` of the audit device `{}` is ignored",
                device.path
            ));
        }
        Ok(Self { device, target })
    }

    /// Whether both append to the same file, which would make their chains unverifiable.
    #[must_use]
    pub fn shares_file_with(&self, other: &Self) -> bool {
        let file = |config: &Self| match &config.target {
            Target::File { path, .. } => Some(path.canonicalize().unwrap_or_else(|_| path.clone())),
            Target::Stdout => Some("/dev/stdout".into()),
            Target::Discard | Target::Syslog { .. } | Target::Socket { .. } => None,
        };
        file(self).is_some_and(|own| Some(own) == file(other))
    }

    /// Checks that an API caller may enable this device: it must write to standard output or to a
    /// regular file inside `directory`.
    ///
    /// # Errors
    /// The device is not allowed.
    pub fn check_from_api(&self, directory: Option<&Path>) -> Result<(), DeviceConfigError> {
        if !self.device.prefix.is_empty() || self.device.danger_log_raw {
            return Err(invalid("prefix", NO_PREFIX));
        }
        let (path, mode) = match &self.target {
            Target::File { path, mode } => (path, mode),
            Target::Stdout => return Ok(()),
            Target::Discard => return Err(invalid("file_path", NOT_BY_API)),
            Target::Syslog { .. } | Target::Socket { .. } => {
                return Err(invalid("type", NOT_BY_API));
            }
        };
        let Some(directory) = directory else {
            return Err(invalid(
                "file_path",
                format!(
                    "the API cannot create audit files outside {}; set `audit_api_directory` or add \
                     an `audit` block in the server configuration",
                    LOG_DIRECTORIES.join(", ")
                ),
            ));
        };
        // Rotation would let a caller delete any log in the directory.
        if self.device.shown.contains_key(rotation::BYTES) {
            return Err(invalid(rotation::BYTES, "only the server configuration can set it"));
        }
        if mode & !0o640 != 0 {
            return Err(invalid("mode", "the API can grant at most 0640"));
        }
        match inside_of(path, directory) && path.is_absolute() {
            true => Ok(()),
            false => Err(invalid("file_path", NOT_INSIDE)),
        }
    }

    /// Like [`DeviceConfig::check_from_api`], but applies all of the node's audit settings.
    pub fn check_allowed(&self, node: &AuditConfig) -> Result<(), DeviceConfigError> {
        if !node.api_unrestricted {
            return self.check_from_api(node.api_directory.as_deref().or(self.log_directory()));
        }
        if self.device.danger_log_raw || !(self.device.prefix.is_empty() || node.api_prefix) {
            return Err(invalid("prefix", NO_PREFIX));
        }
        Ok(())
    }

    /// The standard log directory with which the file's path starts, if any.
    fn log_directory(&self) -> Option<&'static Path> {
        let Target::File { path, .. } = &self.target else { return None };
        LOG_DIRECTORIES.into_iter().map(Path::new).find(|directory| path.starts_with(directory))
    }
}

/// The default of `audit_api_directory`: the log directories of the packages, of the image, and of
/// a usual installation of Vault.
const LOG_DIRECTORIES: [&str; 3] = ["/var/log/conclave", "/vault/logs", "/var/log/vault"];
const NO_PREFIX: &str = "only the server configuration can set `prefix` or `danger_log_raw`";
const NOT_INSIDE: &str =
    "it must be a regular file inside `audit_api_directory`, in a directory that exists";
const NOT_BY_API: &str = "the API cannot enable this device; add an `audit` block or set \
    `unsafe_allow_api_audit_creation` in the server configuration";

fn inside_of(path: &Path, directory: &Path) -> bool {
    let plain = path.components().all(|part| !matches!(part, Component::ParentDir));
    let free = std::fs::symlink_metadata(path).map_or(true, |found| found.is_file());
    let parent = path.parent().and_then(|parent| parent.canonicalize().ok());
    let allowed = directory.canonicalize().ok();
    plain
        && free
        && parent.zip(allowed).is_some_and(|(parent, allowed)| parent.starts_with(allowed))
}

fn device_path(text: &str) -> Result<String, DeviceConfigError> {
    let name = text.strip_suffix('/').unwrap_or(text);
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "_-./".contains(c);
    let segments = name.split('/').all(|segment| !matches!(segment, "" | "." | ".."));
    match segments && name.chars().all(is_valid) && name.len() <= TEXT_BYTES_MAX {
        true => Ok(format!("{name}/")),
        false => Err(invalid(
            "path",
            "set it to letters, digits, `-`, `_` and `.`, separated by single slashes",
        )),
    }
}

fn read_common(options: &mut Options) -> Result<DeviceOptions, DeviceConfigError> {
    if options.boolean("log_raw")? == Some(true) {
        return Err(invalid(
            "log_raw",
            "set it to false, or use `danger_log_raw` in the server configuration",
        ));
    }
    if options.take("format").is_some_and(|format| !format.eq_ignore_ascii_case("json")) {
        return Err(invalid("format", "set it to json"));
    }
    let filter = options.take("filter").map(|text| Filter::parse(&text)).transpose();
    let filter = filter.map_err(|error| invalid("filter", error.to_string()))?;
    options.take("skip_test");
    let fallback = options.boolean("fallback")?.unwrap_or(false);
    if fallback && filter.is_some() {
        return Err(invalid("fallback", "set it to false for a device that has a `filter`"));
    }
    Ok(DeviceOptions {
        prefix: options.text("prefix")?.unwrap_or_default(),
        filter,
        fallback,
        hash_paths: options.boolean("hash_paths")?.unwrap_or(false),
        elide_list_responses: options.boolean("elide_list_responses")?.unwrap_or(false),
        hmac_accessor: options.boolean("hmac_accessor")?.unwrap_or(true),
        hmac_names: options.boolean("hmac_names")?.unwrap_or(true),
        danger_log_raw: options.boolean("danger_log_raw")?.unwrap_or(false),
        sync: options.boolean("sync")?.unwrap_or(false),
        ..DeviceOptions::default()
    })
}

fn read_file(options: &mut Options, base: &Path) -> Result<Target, DeviceConfigError> {
    let path = options.take("file_path").or_else(|| options.take("path"));
    let path = path.filter(|path| !path.is_empty());
    let path = path.ok_or_else(|| invalid("file_path", "set it to the path of the log file"))?;
    match path.as_str() {
        "stdout" | "/dev/stdout" => return Ok(Target::Stdout),
        "discard" | "/dev/null" => return Ok(Target::Discard),
        _ => {}
    }
    Rotation::of(&options.0)?;
    options.take(rotation::BYTES);
    options.take(rotation::FILES_MAX);
    options.take(rotation::AGE_MIN);
    let mode = match options.take("mode") {
        None => 0o600,
        Some(text) => u32::from_str_radix(&text, 8)
            .ok()
            .filter(|mode| mode & !0o666 == 0)
            .ok_or_else(|| {
                invalid("mode", "set it to octal permissions without execute bits, such as 0600")
            })?,
    };
    Ok(Target::File { path: base.join(path), mode })
}

fn read_syslog(options: &mut Options) -> Result<Target, DeviceConfigError> {
    let facility = options.take("facility").unwrap_or_else(|| "AUTH".to_owned());
    let known = FACILITIES.iter().find(|(name, _)| name.eq_ignore_ascii_case(&facility));
    let facility = known.map(|(_, number)| *number);
    let tag = options.text("tag")?.unwrap_or_else(|| "conclave".to_owned());
    if tag.is_empty() || tag.len() > 48 || !tag.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(invalid("tag", "set it to at most 48 ASCII characters without spaces"));
    }
    Ok(Target::Syslog {
        socket: options.take("socket").unwrap_or_else(|| "/dev/log".to_owned()).into(),
        facility: facility.ok_or_else(|| {
            invalid("facility", "set it to AUTH, AUTHPRIV, DAEMON, USER or LOCAL0 to LOCAL7")
        })?,
        tag,
        message_bytes_max: match options.take("max_message_size") {
            None => SYSLOG_MESSAGE_BYTES,
            Some(text) => (text.parse().ok().filter(|bytes| (4096..=65_536).contains(bytes)))
                .ok_or_else(|| invalid("max_message_size", "set it to 4096 to 65536 bytes"))?,
        },
    })
}

fn read_socket(options: &mut Options, base: &Path) -> Result<Target, DeviceConfigError> {
    let address = options.take("address").filter(|address| !address.is_empty());
    let address = address.ok_or_else(|| {
        invalid("address", "set it to host:port, or to the path of a unix socket")
    })?;
    let port =
        address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)));
    let named = port.is_some_and(|(host, port)| !host.is_empty() && port > 0);
    let address = match options.take("socket_type").as_deref() {
        None | Some("tcp") if named => SocketAddress::Tcp(address),
        Some("udp") if named => SocketAddress::Udp(address),
        Some("unix") => SocketAddress::Unix(base.join(address)),
        None | Some("tcp" | "udp") => return Err(invalid("address", "set it to host:port")),
        Some(_) => return Err(invalid("socket_type", "set it to tcp, udp or unix")),
    };
    let write_timeout = options.duration("write_timeout")?.unwrap_or(WRITE_TIMEOUT);
    Ok(Target::Socket { address, write_timeout })
}

/// The options that have not been read yet.
struct Options(BTreeMap<String, String>);

impl Options {
    fn new(values: BTreeMap<String, Value>) -> Result<Self, DeviceConfigError> {
        let mut options = BTreeMap::new();
        for (name, value) in values {
            let text = match value {
                Value::Null => continue,
                Value::String(text) => text,
                Value::Bool(value) => value.to_string(),
                Value::Number(value) => value.to_string(),
                _ => return Err(invalid("options", "set it to strings, numbers or booleans")),
            };
            options.insert(name, text);
        }
        Ok(Self(options))
    }

    fn take(&mut self, name: &str) -> Option<String> {
        #[cfg(test)]
        super::tests::assert_documented(name);
        self.0.remove(name)
    }

    /// A short single-line string without `{`, which starts a record.
    fn text(&mut self, name: &'static str) -> Result<Option<String>, DeviceConfigError> {
        let Some(text) = self.take(name) else { return Ok(None) };
        let is_valid =
            text.len() <= TEXT_BYTES_MAX && !text.contains(|c: char| c.is_control() || c == '{');
        match is_valid {
            true => Ok(Some(text)),
            false => Err(invalid(name, "set it to at most 256 printable characters without `{`")),
        }
    }

    fn boolean(&mut self, name: &'static str) -> Result<Option<bool>, DeviceConfigError> {
        let Some(text) = self.take(name) else { return Ok(None) };
        parse_boolean(&text).map(Some).ok_or_else(|| invalid(name, "set it to true or false"))
    }

    fn duration(&mut self, name: &'static str) -> Result<Option<Duration>, DeviceConfigError> {
        let Some(text) = self.take(name) else { return Ok(None) };
        let allowed = Duration::from_millis(1)..=Duration::from_millis(WRITE_TIMEOUT_MS_MAX);
        let duration = conclave_duration::parse(&text).filter(|value| allowed.contains(value));
        duration.map(Some).ok_or_else(|| invalid(name, "set it to 1ms to 60s"))
    }
}

fn invalid(key: &'static str, expected: impl Into<String>) -> DeviceConfigError {
    DeviceConfigError { key, expected: expected.into() }
}

/// The default `maxMessageSize` of rsyslog.
const SYSLOG_MESSAGE_BYTES: usize = 8096;
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
const WRITE_TIMEOUT_MS_MAX: u64 = 60_000;

/// RFC 5424, section 6.2.1.
const FACILITIES: [(&str, u8); 12] = [
    ("USER", 1),
    ("DAEMON", 3),
    ("AUTH", 4),
    ("AUTHPRIV", 10),
    ("LOCAL0", 16),
    ("LOCAL1", 17),
    ("LOCAL2", 18),
    ("LOCAL3", 19),
    ("LOCAL4", 20),
    ("LOCAL5", 21),
    ("LOCAL6", 22),
    ("LOCAL7", 23),
];

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(value: Value) -> Result<DeviceConfig, DeviceConfigError> {
        let raw = serde_json::from_value(value).expect("the device deserializes");
        DeviceConfig::new(raw, Path::new("/etc/conclave"), &mut Vec::new())
    }

    #[test]
    fn devices_are_read_with_their_defaults() {
        let file = read(json!({"type": "file", "options": {"file_path": "audit.log"}})).unwrap();
        assert_eq!(file.device.path, "file/");
        assert!(file.device.hmac_accessor && !file.device.danger_log_raw);
        let path = PathBuf::from("/etc/conclave/audit.log");
        assert_eq!(file.target, Target::File { path, mode: 0o600 });
        let syslog = read(json!({"type": "syslog", "path": "a/b", "options": {}})).unwrap();
        assert_eq!(syslog.device.path, "a/b/");
        let socket = PathBuf::from("/dev/log");
        let (tag, message_bytes_max) = ("conclave".into(), 8096);
        assert_eq!(syslog.target, Target::Syslog { socket, facility: 4, tag, message_bytes_max });
        let options = json!({"address": "[::1]:9", "write_timeout": "500ms", "sync": "true", "filter": "operation == list"});
        let socket = read(json!({"type": "socket", "options": options})).unwrap();
        assert!(socket.device.sync && socket.device.filter.is_some());
        assert_eq!(socket.device.shown["address"], "[::1]:9");
        let address = SocketAddress::Tcp("[::1]:9".into());
        assert_eq!(
            socket.target,
            Target::Socket { address, write_timeout: Duration::from_millis(500) }
        );
    }

    #[test]
    fn unknown_options_produce_warnings() {
        let raw = json!({"type": "file", "options": {"file_path": "/a", "colour": "red"}});
        let mut warnings = Vec::new();
        let raw = serde_json::from_value(raw).unwrap();
        DeviceConfig::new(raw, Path::new(""), &mut warnings).unwrap();
        assert_eq!(warnings, ["unknown option `colour` of the audit device `file/` is ignored"]);
    }

    #[test]
    fn errors_name_the_invalid_key() {
        let file = |option: &str, value: Value| json!({"type": "file", "options": {"file_path": "/a", option: value}});
        let socket = |address: &str, kind: &str| json!({"type": "socket", "options": {"address": address, "socket_type": kind}});
        let cases = [
            (json!({"type": "pipe"}), "type"),
            (json!({"type": "file"}), "file_path"),
            (json!({"type": "file", "path": "a/../b", "options": {"file_path": "/a"}}), "path"),
            (file("mode", json!("0700")), "mode"),
            (file("mode", json!("4600")), "mode"),
            (file("mode", json!("rw")), "mode"),
            (file("prefix", json!("a\nb")), "prefix"),
            (file("prefix", json!("{")), "prefix"),
            (file("log_raw", json!(true)), "log_raw"),
            (file("format", json!("jsonx")), "format"),
            (file("filter", json!("a == b")), "filter"),
            (file("sync", json!("maybe")), "sync"),
            (file("file_path", json!(["a"])), "options"),
            (json!({"type": "syslog", "options": {"facility": "KERN"}}), "facility"),
            (json!({"type": "syslog", "options": {"tag": "a b"}}), "tag"),
            (socket("nowhere", "tcp"), "address"),
            (socket(":1", "udp"), "address"),
            (socket("a:1", "sctp"), "socket_type"),
            (
                json!({"type": "socket", "options": {"address": "a:1", "write_timeout": "2h"}}),
                "write_timeout",
            ),
        ];
        for (value, key) in cases {
            assert_eq!(read(value.clone()).unwrap_err().key, key, "{value}");
        }
    }

    #[test]
    fn the_standard_log_directories_are_the_default() {
        let file = |path| read(json!({"type": "file", "options": {"file_path": path}})).unwrap();
        assert_eq!(file("/vault/logs/a").log_directory(), Some(Path::new("/vault/logs")));
        for path in ["/vault/logs-2/a", "/var/log/a", "/var/log/vault/../a", "/var/log/conclave"] {
            assert!(file(path).check_allowed(&AuditConfig::default()).is_err(), "{path}");
        }
    }

    /// CVE-2025-6000.
    #[test]
    fn the_api_enables_only_regular_files_inside_the_allowed_directory() {
        let root = tempfile::tempdir().unwrap();
        let allowed = root.path().join("audit");
        std::fs::create_dir(&allowed).unwrap();
        std::fs::create_dir(root.path().join("audit-other")).unwrap();
        std::os::unix::fs::symlink("/etc", allowed.join("link")).unwrap();
        std::os::unix::fs::symlink("/etc/passwd", allowed.join("name")).unwrap();
        let device = |path: PathBuf, option: &str, value: &str| {
            read(json!({"type": "file", "options": {"file_path": path, option: value}})).unwrap()
        };
        let check = |device: &DeviceConfig| device.check_from_api(Some(&allowed));
        let valid = device(allowed.join("a.log"), "sync", "true");
        assert_eq!(check(&valid), Ok(()));
        assert!(valid.check_from_api(None).is_err(), "no directory is allowed");
        let paths = [
            "../a",
            "../audit-other/a",
            "x/../../a",
            "link/a",
            "name",
            "no/such",
            "/etc/cron.d/a",
            "/dev/null",
            "/dev/zero",
            "..",
        ];
        for path in paths {
            assert!(check(&device(allowed.join(path), "sync", "true")).is_err(), "{path}");
        }
        for (option, value) in
            [("prefix", "#!/bin/sh"), ("mode", "0666"), ("danger_log_raw", "true")]
        {
            assert!(check(&device(allowed.join("a.log"), option, value)).is_err(), "{option}");
        }
        for kind in ["syslog", "socket"] {
            let other = read(json!({"type": kind, "options": {"address": "a:1"}})).unwrap();
            assert!(check(&other).is_err());
        }
    }
}
