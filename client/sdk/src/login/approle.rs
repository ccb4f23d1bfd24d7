//! AppRole login, with a plain or response-wrapped secret ID.

use serde::Deserialize;
use serde_json::json;

use super::source::{Removal, Source};
use super::{Credentials, Method, Pending, Settings, invalid};
use crate::{Client, Error, SecretString, Token};

struct AppRole {
    role_id: Source,
    secret_id: Option<Source>,
    /// The path that must have created the wrapping token, if the secret ID is wrapped.
    wrapping_path: Option<String>,
    /// The last wrapping token and its content, since it can be unwrapped only once.
    unwrapped: Option<(Token, SecretString)>,
}

pub(super) fn configure(settings: &mut Settings) -> Result<Box<dyn Method>, Error> {
    let removal = Removal::configure(settings, "secret_id_file", true)?;
    Ok(Box::new(AppRole {
        role_id: Source::required(settings, "role_id", "role_id_file_path", Removal::Nothing)?,
        secret_id: Source::optional(settings, "secret_id", "secret_id_file_path", removal)?,
        wrapping_path: settings.text("secret_id_response_wrapping_path")?,
        unwrapped: None,
    }))
}

impl Method for AppRole {
    fn credentials<'a>(&'a mut self, client: &'a Client) -> Pending<'a> {
        Box::pin(async move {
            let role_id = self.role_id.read()?.trim();
            let mut secret_id =
                self.secret_id.as_mut().map(Source::read).transpose()?.map(str::trim);
            if let (Some(wrapped), Some(path)) = (secret_id, &self.wrapping_path) {
                if self.unwrapped.as_ref().is_none_or(|(last, _)| last.expose() != wrapped) {
                    let token = Token::new(wrapped);
                    let content = unwrap(client, &token, path).await?;
                    self.unwrapped = Some((token, content));
                }
                secret_id = self.unwrapped.as_ref().map(|(_, content)| content.expose());
            }
            Ok(Credentials::body(json!({"role_id": role_id, "secret_id": secret_id})))
        })
    }
}

/// The creation path reveals a secret ID that was unwrapped in transit and wrapped again.
async fn unwrap(client: &Client, token: &Token, path: &str) -> Result<SecretString, Error> {
    #[derive(Deserialize)]
    struct Content {
        secret_id: SecretString,
    }
    let found = client.write("sys/wrapping/lookup", &json!({"token": token.expose()})).await?;
    let created_by = &found.value()?["creation_path"];
    if created_by != path.trim_matches('/') {
        return Err(invalid(format!(
            "the wrapped secret ID has the creation path {created_by}, not {path:?}"
        )));
    }
    let client = client.with_token(token)?.without_request_ids();
    Ok(client.write("sys/wrapping/unwrap", &json!({})).await?.parse::<Content>()?.secret_id)
}
