//! `api_addr` and `cluster_addr`: the addresses that a node advertises, and their defaults.

use crate::listener::NO_NEXT_PORT;
use crate::section::Section;
use crate::{Address, ApiAddr, ConfigError, Listener, StorageKind, template};

/// The URL that clients use. It defaults to a listener's, preferring TCP and then TLS.
pub(crate) fn read_api_addr(
    root: &mut Section,
    listeners: &[Listener],
    warnings: &mut Vec<String>,
) -> Result<ApiAddr, ConfigError> {
    let (address, plain) = match root.address("api_addr")? {
        Some(text) => Address::parse_url(&text, 8200)
            .filter(|_| text.contains("://"))
            .ok_or_else(|| root.invalid("api_addr", ApiAddr::EXPECTED))?,
        None => {
            let best = listeners.iter().min_by_key(|one| (one.socket.is_some(), one.plain));
            let best = best.ok_or_else(|| root.missing("api_addr", ApiAddr::EXPECTED))?;
            (best.address.clone(), best.plain)
        }
    };
    if !address.is_unspecified() {
        return Ok(ApiAddr::of(&address, plain));
    }
    let detected = ApiAddr::of(&Address::of(template::own_ip(), address.port()), plain);
    warnings.push(format!(
        "`api_addr` does not name a host, so this node advertises {detected}; set it to the URL \
         that clients use"
    ));
    Ok(detected)
}

/// The addresses on which a node accepts peers, and the one that it advertises.
pub(crate) struct Cluster {
    pub(crate) bound: Address,
    pub(crate) also_bound: Vec<Address>,
    pub(crate) advertised: Address,
}

/// Resolves the bound and advertised peer addresses. `configured` holds the listeners'
/// `cluster_address` values.
pub(crate) fn read_cluster(
    root: &mut Section,
    kind: StorageKind,
    listeners: &[Listener],
    mut configured: Vec<Address>,
    api_addr: &ApiAddr,
) -> Result<Cluster, ConfigError> {
    let given = root.address("cluster_addr")?;
    if kind != StorageKind::Raft {
        let local = Address::any_loopback_port();
        return Ok(Cluster { bound: local.clone(), also_bound: Vec::new(), advertised: local });
    }
    // Peers always use TLS, so the scheme is ignored.
    let given = given.map(|text| match Address::parse_url(&text, 8201) {
        Some((address, _)) if !address.is_unspecified() => Ok(address),
        Some(_) => Err(root.invalid("cluster_addr", NOT_A_WILDCARD)),
        None => Err(root.invalid("cluster_addr", Address::EXPECTED_REACHABLE)),
    });
    let given = given.transpose()?;
    let bound = if configured.is_empty() {
        default_bound(listeners, given.as_ref())
            .ok_or_else(|| root.invalid("listener", NO_NEXT_PORT))?
    } else {
        configured.remove(0)
    };
    let advertised = given.unwrap_or_else(|| match bound.is_unspecified() {
        true => Address::of(api_addr.address().host(), bound.port()),
        false => bound.clone(),
    });
    Ok(Cluster { bound, also_bound: configured, advertised })
}

/// One port above the first TCP listener. If the advertised address is not loopback, a non-loopback
/// listener is preferred.
fn default_bound(listeners: &[Listener], advertised: Option<&Address>) -> Option<Address> {
    let is_remote = advertised.is_some_and(|address| !address.is_loopback());
    let tcp = listeners.iter().filter(|listener| listener.socket.is_none());
    match tcp.min_by_key(|listener| is_remote && listener.address.is_loopback()) {
        Some(listener) => listener.address.next_port(),
        None => Some(advertised.cloned().unwrap_or_else(Address::any_loopback_port)),
    }
}

const NOT_A_WILDCARD: &str = "an address that other nodes can connect to, not 0.0.0.0 or [::]";
