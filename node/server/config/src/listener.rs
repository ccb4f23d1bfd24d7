//! `listener "tcp"` and `listener "unix"`: where clients and peers connect, and TLS for clients.

use std::path::PathBuf;
use std::time::Duration;

use conclave_gateway::{
    CertificateHeader, HttpTimeouts, JsonLimits, Proxies, ResponseHeaders, Restrictions,
};
use conclave_mount::Networks;
use conclave_tls::{AutoTls, TlsFiles, TlsPolicy, TlsVersion};

use crate::section::Section;
use crate::{Address, ConfigError, auto_tls, headers, vault};

/// An API listener and its limits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    /// The address for HTTP and gRPC. Clients of a Unix socket appear to come from `127.0.0.1`.
    pub address: Address,
    /// The Unix socket that is bound instead of `address`.
    pub socket: Option<UnixSocket>,
    /// Whether TLS is disabled.
    pub plain: bool,
    /// The certificate and key; generated at start-up if absent.
    pub tls_files: Option<TlsFiles>,
    /// The minimum TLS version.
    pub tls_version_min: TlsVersion,
    /// Further restrictions on TLS connections.
    pub tls_policy: TlsPolicy,
    /// Whether connections may start with a PROXY protocol header.
    pub proxy_protocol: Option<ProxyProtocol>,
    /// Timeouts for slow and idle clients.
    pub timeouts: HttpTimeouts,
    /// Whether only `sys/metrics` is served.
    pub metrics_only: bool,
    /// Redacted fields and disabled endpoints.
    pub restrictions: Restrictions,
    /// The maximum body size. Larger requests get status 413.
    pub request_bytes_max: u64,
    /// The maximum time from a request's first byte to its response.
    pub request_duration_max: Duration,
    /// Limits on a JSON body.
    pub json: JsonLimits,
    /// The proxies trusted to set `X-Forwarded-For`.
    pub proxies: Option<Proxies>,
    /// The header in which those proxies pass on client certificates.
    pub certificate_header: Option<CertificateHeader>,
    /// Additional response headers.
    pub headers: ResponseHeaders,
    /// Whether metrics are served without a token.
    pub unauthenticated_metrics_access: bool,
}

/// The socket of a `listener "unix"`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnixSocket {
    /// The socket file.
    pub path: PathBuf,
    /// Its permission bits.
    pub mode: u32,
    /// Its owner, by name or id.
    pub user: Option<String>,
    /// Its group, by name or id.
    pub group: Option<String>,
}

/// Which peers may send PROXY protocol headers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProxyProtocol {
    /// Headers from every peer are trusted.
    UseAlways,
    /// Headers from these networks are trusted. Other peers' headers are discarded.
    AllowAuthorized(Networks),
    /// Headers from these networks are trusted. Other peers are disconnected.
    DenyUnauthorized(Networks),
}

/// Returns the API listeners, of which there is at least one, and their `cluster_address` values.
pub(crate) fn read(
    root: &mut Section,
    auto: &mut Option<AutoTls>,
    warnings: &mut Vec<String>,
) -> Result<(Vec<Listener>, Vec<Address>), ConfigError> {
    let (mut listeners, mut cluster) = (Vec::new(), Vec::new());
    for (label, mut section) in root.labelled("listener")? {
        if listeners.len() == LISTENERS_MAX {
            return Err(section.unsupported("", "a node can have at most 16 listeners"));
        }
        let (address, socket) = match label.as_str() {
            "tcp" => (read_address(&mut section, "address")?, None),
            "unix" => (Some(Address::any_loopback_port()), Some(read_socket(&mut section)?)),
            _ => return Err(section.unsupported("", "the type must be \"tcp\" or \"unix\"")),
        };
        let address = address.unwrap_or_else(|| Address::of("127.0.0.1", 8200));
        let given = read_address(&mut section, "cluster_address")?;
        if given.is_none() && listeners.is_empty() && address.next_port().is_none() {
            return Err(section.invalid("address", NO_NEXT_PORT));
        }
        cluster.extend(given.filter(|given| !cluster.contains(given)));
        let listener = read_listener(address, socket, &mut section, warnings)?;
        auto_tls::read(&mut section, (listeners.len(), &listener), auto, warnings)?;
        listeners.push(listener);
        section.finish(warnings)?;
    }
    if listeners.is_empty() {
        return Err(root.missing("listener", EXPECTED));
    }
    Ok((listeners, cluster))
}

fn read_listener(
    address: Address,
    socket: Option<UnixSocket>,
    section: &mut Section,
    warnings: &mut Vec<String>,
) -> Result<Listener, ConfigError> {
    vault::ignore(section, vault::LISTENER, warnings);
    if section.string("chroot_namespace")?.is_some() {
        return Err(section.unsupported(
            "chroot_namespace",
            "a listener serves all namespaces; restrict clients with tokens of their namespace",
        ));
    }
    let plain = section.boolean("tls_disable")?.unwrap_or(false) || socket.is_some();
    let tls_files = read_tls_files(section, plain, warnings)?;
    let tls_version_min = read_tls_version(section, "tls_min_version", warnings)?;
    let mut restrictions = read_restrictions(section)?;
    let (unauthenticated_metrics_access, metrics_only) =
        read_telemetry(section, &mut restrictions, warnings)?;
    let proxies = headers::read_proxies(section)?;
    Ok(Listener {
        address,
        socket,
        plain,
        tls_files,
        tls_version_min: tls_version_min.unwrap_or_default(),
        tls_policy: read_tls_policy(section, plain, tls_version_min, warnings)?,
        proxy_protocol: read_proxy_protocol(section, warnings)?,
        timeouts: HttpTimeouts {
            header: section.duration("http_read_header_timeout")?,
            body: section.duration("http_read_timeout")?,
            idle: section.duration("http_idle_timeout")?,
        },
        metrics_only,
        restrictions,
        request_bytes_max: section
            .limit("max_request_size", REQUEST_BYTES_MIN..=REQUEST_BYTES_MAX)?
            .unwrap_or(REQUEST_BYTES_DEFAULT),
        // `read_default_duration` replaces zero with the default.
        request_duration_max: section.duration("max_request_duration")?.unwrap_or_default(),
        json: read_json_limits(section)?,
        certificate_header: headers::read_certificate_header(section, proxies.as_ref(), warnings)?,
        proxies,
        headers: headers::read_custom(section)?,
        unauthenticated_metrics_access,
    })
}

/// Applies `default_max_request_duration` to the listeners that set no limit of their own.
pub(crate) fn read_default_duration(
    root: &mut Section,
    listeners: &mut [Listener],
) -> Result<(), ConfigError> {
    let default = root.duration("default_max_request_duration")?;
    for listener in listeners.iter_mut().filter(|one| one.request_duration_max.is_zero()) {
        listener.request_duration_max = default.unwrap_or(REQUEST_DURATION_DEFAULT);
    }
    Ok(())
}

fn read_address(section: &mut Section, key: &str) -> Result<Option<Address>, ConfigError> {
    let Some(text) = section.address(key)? else { return Ok(None) };
    Address::parse_bind(&text).map(Some).ok_or_else(|| section.invalid(key, Address::EXPECTED))
}

fn read_socket(section: &mut Section) -> Result<UnixSocket, ConfigError> {
    let path = section.path("address")?;
    let path = path.ok_or_else(|| section.missing("address", "the path of the socket"))?;
    let mode = section.string("socket_mode")?.map_or(Ok(0o600), |text| {
        let mode = u32::from_str_radix(&text, 8).ok().filter(|mode| *mode <= 0o777);
        mode.ok_or_else(|| section.invalid("socket_mode", "octal permissions, such as \"660\""))
    })?;
    let (user, group) = (section.string("socket_user")?, section.string("socket_group")?);
    Ok(UnixSocket { path, mode, user, group })
}

fn read_proxy_protocol(
    section: &mut Section,
    warnings: &mut Vec<String>,
) -> Result<Option<ProxyProtocol>, ConfigError> {
    const ADDRESSES: &str = "proxy_protocol_authorized_addrs";
    const BEHAVIOR: &str = "proxy_protocol_behavior";
    let networks = headers::read_networks(section, ADDRESSES)?;
    match (section.keyword(BEHAVIOR)?.as_deref(), networks) {
        (None, None) => Ok(None),
        (None, Some(_)) => {
            let key = section.key(ADDRESSES);
            warnings.push(format!("`{key}` has no effect: `{BEHAVIOR}` is not set"));
            Ok(None)
        }
        (Some("use_always"), _) => Ok(Some(ProxyProtocol::UseAlways)),
        (Some("allow_authorized"), Some(networks)) => {
            Ok(Some(ProxyProtocol::AllowAuthorized(networks)))
        }
        (Some("deny_unauthorized"), Some(networks)) => {
            Ok(Some(ProxyProtocol::DenyUnauthorized(networks)))
        }
        (Some("allow_authorized" | "deny_unauthorized"), None) => {
            Err(section.missing(ADDRESSES, "the IP addresses or CIDR blocks of the proxies"))
        }
        (Some(_), _) => Err(section
            .invalid(BEHAVIOR, "\"use_always\", \"allow_authorized\" or \"deny_unauthorized\"")),
    }
}

fn read_tls_files(
    section: &mut Section,
    plain: bool,
    warnings: &mut Vec<String>,
) -> Result<Option<TlsFiles>, ConfigError> {
    match (section.input_file("tls_cert_file")?, section.input_file("tls_key_file")?) {
        (None, None) => Ok(None),
        _ if plain => {
            let key = section.key("tls_cert_file");
            warnings.push(format!("`{key}` has no effect: this listener does not use TLS"));
            Ok(None)
        }
        (Some(certificate), Some(key)) => Ok(Some(TlsFiles { certificate, key })),
        (Some(_), None) => {
            Err(section.missing("tls_key_file", "the path of the certificate's private key"))
        }
        (None, Some(_)) => {
            Err(section.missing("tls_cert_file", "the path of the private key's certificate"))
        }
    }
}

fn read_tls_policy(
    section: &mut Section,
    plain: bool,
    version_min: Option<TlsVersion>,
    warnings: &mut Vec<String>,
) -> Result<TlsPolicy, ConfigError> {
    const REQUIRE: &str = "tls_require_and_verify_client_cert";
    const CA_FILE: &str = "tls_client_ca_file";
    let version_max = read_tls_version(section, "tls_max_version", warnings)?;
    if version_max.is_some() && version_max < version_min {
        return Err(section.invalid("tls_max_version", "at least `tls_min_version`"));
    }
    let ca_file = section.input_file(CA_FILE)?;
    let client_ca_file = match (section.boolean(REQUIRE)?.unwrap_or(false), ca_file) {
        (true, _) if plain => {
            return Err(section.unsupported(REQUIRE, "this listener does not use TLS"));
        }
        (true, None) => return Err(section.missing(CA_FILE, "the path of the clients' CA")),
        (false, Some(_)) => {
            let key = section.key(CA_FILE);
            warnings.push(format!("`{key}` has no effect: `{REQUIRE}` is not set"));
            None
        }
        (_, ca_file) => ca_file,
    };
    let cipher_suites = section.items("tls_cipher_suites")?;
    let disable_client_certs = section.boolean("tls_disable_client_certs")?.unwrap_or(false);
    Ok(TlsPolicy { version_max, cipher_suites, client_ca_file, disable_client_certs })
}

fn read_tls_version(
    section: &mut Section,
    key: &str,
    warnings: &mut Vec<String>,
) -> Result<Option<TlsVersion>, ConfigError> {
    match section.keyword(key)?.as_deref() {
        None => Ok(None),
        Some("tls10" | "tls11") => {
            let key = section.key(key);
            warnings.push(format!("`{key}` is raised to \"tls12\", the oldest supported version"));
            Ok(Some(TlsVersion::Tls12))
        }
        Some("tls12") => Ok(Some(TlsVersion::Tls12)),
        Some("tls13") => Ok(Some(TlsVersion::Tls13)),
        Some(_) => Err(section.invalid(key, "\"tls12\" or \"tls13\"")),
    }
}

/// The last two keys are OpenBao's, the others Vault's. 0 selects the default, and values are
/// capped at the gateway's fixed limits.
fn read_json_limits(section: &mut Section) -> Result<JsonLimits, ConfigError> {
    let mut limits = JsonLimits::default();
    for (key, limit) in [
        ("max_json_depth", &mut limits.depth_max),
        ("max_json_string_value_length", &mut limits.string_bytes_max),
        ("max_json_object_entry_count", &mut limits.object_entries_max),
        ("max_json_array_element_count", &mut limits.array_elements_max),
        ("max_json_token", &mut limits.values_max),
        ("max_request_json_strings", &mut limits.strings_max),
        ("max_request_json_memory", &mut limits.memory_bytes_max),
    ] {
        if let Some(given) = section.limit(key, 1..=REQUEST_BYTES_MAX)? {
            *limit = usize::try_from(given).expect("the range is below 4 GiB");
        }
    }
    Ok(limits)
}

fn read_restrictions(section: &mut Section) -> Result<Restrictions, ConfigError> {
    let mut is_set = |key: &str| section.boolean(key).map(Option::unwrap_or_default);
    Ok(Restrictions {
        redact_addresses: is_set("redact_addresses")?,
        redact_cluster_name: is_set("redact_cluster_name")?,
        redact_version: is_set("redact_version")?,
        require_request_header: is_set("require_request_header")?,
        disable_replication_status: is_set("disable_replication_status_endpoints")?,
        // `read_telemetry` sets this.
        disallow_metrics: false,
    })
}

/// Returns `unauthenticated_metrics_access` and `metrics_only`.
fn read_telemetry(
    section: &mut Section,
    restrictions: &mut Restrictions,
    warnings: &mut Vec<String>,
) -> Result<(bool, bool), ConfigError> {
    let Some(mut telemetry) = section.section("telemetry")? else { return Ok((false, false)) };
    vault::ignore(&mut telemetry, vault::LISTENER_TELEMETRY, warnings);
    let open = telemetry.boolean("unauthenticated_metrics_access")?.unwrap_or(false);
    let only = telemetry.boolean("metrics_only")?.unwrap_or(false);
    restrictions.disallow_metrics = telemetry.boolean("disallow_metrics")?.unwrap_or(false);
    telemetry.finish(warnings)?;
    Ok((open, only))
}

const EXPECTED: &str = "a block `listener \"tcp\"` with an `address`";
const LISTENERS_MAX: usize = 16;
pub(crate) const NO_NEXT_PORT: &str = "a port below 65535, or set `cluster_address` too";
/// Large enough for a request that writes one value.
const REQUEST_BYTES_MIN: u64 = 64 * 1024;
const REQUEST_BYTES_MAX: u64 = 1 << 30;
/// Vault's default.
const REQUEST_BYTES_DEFAULT: u64 = 32 << 20;
const REQUEST_DURATION_DEFAULT: Duration = Duration::from_secs(90);
