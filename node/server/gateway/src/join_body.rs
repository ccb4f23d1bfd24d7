//! A request to join, as it comes through either door.

use serde::Deserialize;

use crate::error::Refusal;
use crate::{JoinRequest, lenient};

/// What either door is told of a join.
#[derive(Deserialize)]
pub(crate) struct JoinBody {
    #[serde(default)]
    pub(crate) join_token: Option<String>,
    #[serde(default)]
    pub(crate) leader_api_addr: Option<String>,
    #[serde(default)]
    pub(crate) leader_cluster_addr: Option<String>,
    #[serde(default, deserialize_with = "lenient::boolean")]
    pub(crate) non_voter: bool,
}

impl JoinBody {
    pub(crate) fn request(self) -> Result<JoinRequest, Refusal> {
        let given = |text: Option<String>| text.filter(|text| !text.is_empty());
        let (token, cluster_addr) = (given(self.join_token), given(self.leader_cluster_addr));
        let api_addr = given(self.leader_api_addr);
        let leader_cluster_addr = match (cluster_addr, api_addr) {
            (None, Some(url)) if token.is_none() => Some(peer_listener(&url).ok_or_else(|| {
                Refusal::invalid("leader_api_addr must be a URL such as https://host:8200")
            })?),
            (cluster_addr, _) => cluster_addr,
        };
        Ok(JoinRequest { leader_cluster_addr, token, non_voter: self.non_voter })
    }
}

/// The peer listener of the node with this URL: one port up, where nodes have it that are not told
/// otherwise.
fn peer_listener(url: &str) -> Option<String> {
    let bare = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"))?;
    let authority: http::uri::Authority = bare.trim_end_matches('/').parse().ok()?;
    let port = authority.port_u16().unwrap_or(API_PORT_DEFAULT).checked_add(1)?;
    (!authority.host().is_empty()).then(|| format!("{}:{port}", authority.host()))
}

/// Of a URL without one.
const API_PORT_DEFAULT: u16 = 8200;
