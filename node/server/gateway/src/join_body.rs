//! The body of a join request, shared by HTTP and gRPC.

use conclave_mount::fields::Boolean;
use serde::Deserialize;

use crate::JoinRequest;
use crate::error::ApiError;

/// An unvalidated join request.
#[derive(Deserialize)]
pub(crate) struct JoinBody {
    #[serde(default)]
    pub(crate) join_token: Option<String>,
    #[serde(default)]
    pub(crate) leader_api_addr: Option<String>,
    #[serde(default)]
    pub(crate) leader_cluster_addr: Option<String>,
    pub(crate) non_voter: Option<Boolean>,
}

impl JoinBody {
    pub(crate) fn request(self) -> Result<JoinRequest, ApiError> {
        let non_empty = |text: Option<String>| text.filter(|text| !text.is_empty());
        let (token, cluster_addr) =
            (non_empty(self.join_token), non_empty(self.leader_cluster_addr));
        let api_addr = non_empty(self.leader_api_addr);
        let leader_cluster_addr = match (cluster_addr, api_addr) {
            (None, Some(url)) if token.is_none() => {
                Some(default_cluster_addr(&url).ok_or_else(|| {
                    ApiError::invalid("leader_api_addr must be a URL such as https://host:8200")
                })?)
            }
            (cluster_addr, _) => cluster_addr,
        };
        let non_voter = self.non_voter == Some(Boolean(true));
        Ok(JoinRequest { leader_cluster_addr, token, non_voter })
    }
}

/// The default cluster address of the node with this API URL: the same host and the next port.
fn default_cluster_addr(url: &str) -> Option<String> {
    let bare = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"))?;
    let authority: http::uri::Authority = bare.trim_end_matches('/').parse().ok()?;
    let port = authority.port_u16().unwrap_or(API_PORT_DEFAULT).checked_add(1)?;
    (!authority.host().is_empty()).then(|| format!("{}:{port}", authority.host()))
}

/// The port of a URL that has none.
const API_PORT_DEFAULT: u16 = 8200;
