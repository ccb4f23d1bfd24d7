//! A template's credential in the persistent cache.

use std::sync::Arc;
use std::time::Duration;

use conclave_sdk::{Auth, Client, Error, LogicalResponse, Token};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::Instant;

use super::fetch::Lifetime;
use super::{Data, Query};
use crate::persist::{Section, Store};
use crate::{lease, time};

#[derive(Serialize, Deserialize)]
struct Saved {
    data: String,
    auth: Option<String>,
    lease_id: String,
    lease_duration_s: u64,
    renewable: bool,
    /// When to replace it, in Unix seconds; `None` if it is renewed.
    due_s: Option<u64>,
}

/// Stores a credential. Static secrets are read again, and certificates are found in their files.
pub(super) fn put(store: &Store, auth: &Auth, query: &Query, data: &Data, lifetime: &Lifetime) {
    let due_s = match lifetime {
        Lifetime::Static(_) => return,
        Lifetime::Issued(delay) | Lifetime::Leased(delay) => {
            Some((time::unix() + *delay).as_secs())
        }
        Lifetime::Renewed(_) => None,
    };
    let (Data::Secret(response), true) = (data, store.has_token(auth)) else { return };
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let saved = Saved {
        data: text(&response.data),
        auth: response.auth.as_deref().map(text),
        lease_id: response.lease_id.clone(),
        lease_duration_s: response.lease_duration_s,
        renewable: response.renewable,
        due_s,
    };
    store.put(Section::Templates, &key(query), &saved);
}

/// The stored credential, unless it was revoked or is due for replacement.
pub(super) async fn restore(
    store: &Store,
    client: &Client,
    query: &Query,
) -> Result<Option<(Data, Lifetime)>, Error> {
    let Some(saved) = store.get::<Saved>(Section::Templates, &key(query)) else { return Ok(None) };
    let lifetime = match saved.lifetime(client).await {
        Err(error) if lease::is_refusal(&error) => None,
        outcome => outcome?,
    };
    let response = LogicalResponse {
        data: saved.data.into(),
        auth: saved.auth.map(Into::into),
        renewable: saved.renewable,
        ..lease::response(&saved.lease_id, saved.lease_duration_s, Instant::now())
    };
    Ok(lifetime.map(|lifetime| (Data::Secret(Arc::new(response)), lifetime)))
}

pub(super) fn remove(store: &Store, query: &Query) {
    store.remove(Section::Templates, &key(query));
}

impl Saved {
    async fn lifetime(&self, client: &Client) -> Result<Option<Lifetime>, Error> {
        let auth: Value = self.auth.as_ref().and_then(|it| it.parse().ok()).unwrap_or_default();
        let token = auth["client_token"].as_str();
        if let Some(due_s) = self.due_s {
            if !self.lease_id.is_empty() && lease::is_revoked(client, &self.lease_id).await? {
                return Ok(None);
            }
            let is_leased = token.is_some() || !self.lease_id.is_empty();
            let delay = Duration::from_secs(due_s).checked_sub(time::unix());
            return Ok(delay.map(if is_leased { Lifetime::Leased } else { Lifetime::Issued }));
        }
        Ok(Some(Lifetime::Renewed(match token {
            Some(token) => client.with_token(&Token::new(token))?.keep_token().await?,
            None => lease::resume(client, &self.lease_id, self.lease_duration_s).await?,
        })))
    }
}

fn key(query: &Query) -> String {
    serde_json::to_string(query).unwrap_or_default()
}
