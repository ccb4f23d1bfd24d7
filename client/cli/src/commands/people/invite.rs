//! `conclave people invite`.

use clap::Args;
use serde_json::json;
use url::form_urlencoded::Serializer;

use super::Name;
use super::view::{self, text};
use crate::{Context, Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct Invite {
    #[command(flatten)]
    person: Name,
    /// Such as admin, shop:read, shop/dev:write, group:NAME or policy:NAME; can be repeated
    #[arg(long, value_delimiter = ',')]
    role: Vec<String>,
    /// How long the link is valid
    #[arg(long, default_value = "72h")]
    ttl: String,
    /// For a lost password or device: end the person's password, second factor and sessions
    #[arg(long)]
    reset: bool,
    /// Proceed even if roles conflict, or you reset yourself as the last administrator
    #[arg(long)]
    force: bool,
}

impl Invite {
    pub(super) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        context.refuse_wrapping()?;
        let (format, addresses) = (context.format()?, context.serving_addresses().await);
        let address = addresses.first().map_or("", |address| address.trim_end_matches('/'));
        let mut ca = None;
        if !address.starts_with("http://") {
            ca = context.api().await?.client.tls_status().await?.ca_fingerprint;
        }
        let body =
            json!({"roles": self.role, "ttl": self.ttl, "reset": self.reset, "force": self.force});
        let mut response = self.person.send(context, "inviting", "invite", body).await?;
        let [token, name, expiry] =
            ["token", "name", "expire_time"].map(|it| text(&response.data[it]));
        let namespace = context.namespace().trim_matches('/').into();
        let pairs = [("token", token), ("ca", ca.unwrap_or_default()), ("namespace", namespace)];
        let query = Serializer::new(String::new())
            .extend_pairs(pairs.iter().filter(|it| !it.1.is_empty()))
            .finish();
        let link = format!("{address}/ui/#/invitation?{query}");
        response.data["link"] = link.as_str().into();
        let note = format!(
            "Send this link to {name} privately. It works once, until {expiry:.19}Z,\nin a browser or \
             with `conclave login 'LINK'`. Roles: {}\n",
            view::names(&response.data["roles"])
        );
        Ok(view::show(format, &response, |_| link + "\n")?.with_notes(if format.is_table() {
            &note
        } else {
            ""
        }))
    }
}
