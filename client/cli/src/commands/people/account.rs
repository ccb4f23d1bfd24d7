//! `conclave whoami` and `conclave account`.

use clap::Subcommand;
use conclave_sdk::Operation;
use serde_json::json;

use super::prompts;
use super::view::{self, text};
use crate::{Api, Context, Failure, Output, Response};

#[derive(Debug, Subcommand)]
pub(crate) enum Account {
    /// Change your password
    Password,
    /// Set up, replace or turn off your authenticator app
    SecondFactor {
        /// Turn the second factor off
        #[arg(long)]
        disable: bool,
    },
}

impl Account {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, api) = (context.format()?, context.api().await?);
        let account = read(&api).await?.data;
        if account["has_password"] != true {
            return Err(Failure::local(
                "you did not sign in with a password that Conclave stores".into(),
            ));
        }
        let mut body =
            json!({"current_password": context.prompt("Current password (will be hidden): ")?});
        let (route, done) = match self {
            Self::Password => {
                body["password"] = prompts::new_password(context, &account)?.into();
                ("password", "Changed your password")
            }
            Self::SecondFactor { disable: true } => {
                body["current_code"] = "".into();
                ("second-factor/disable", "Turned off your second factor")
            }
            Self::SecondFactor { disable: false } => {
                let path = "sys/account/second-factor/generate";
                let totp = api.write("generating a key", path, &json!({})).await?.data;
                body["totp_code"] = prompts::new_code(context, &totp, false)?.into();
                body["totp_secret"] = totp["secret"].clone();
                ("second-factor/enable", "Signing in now needs a code from the app")
            }
        };
        if account["second_factor"] == true && !matches!(self, Self::Password) {
            body["current_code"] =
                context.prompt("Code of your current second factor (will be hidden): ")?.into();
        }
        api.write("changing your account", &format!("sys/account/{route}"), &body).await?;
        Ok(Output::success(format, done))
    }
}

pub(crate) async fn whoami(context: &Context) -> Result<Output, Failure> {
    let (format, server) = (context.format()?, context.node_address()?);
    view::show(format, &read(&context.api().await?).await?, |data| {
        let expiry =
            data["expire_time"].as_str().map_or("never".into(), |time| format!("{time:.19}Z"));
        let profile = context.profile_name().unwrap_or_default().into();
        view::with_access(
            data,
            [
                ("Server", server),
                ("Namespace", text(&data["namespace"])),
                ("Profile", profile),
                ("Expires", expiry),
            ],
        )
    })
}

async fn read(api: &Api) -> Result<Response, Failure> {
    api.call("reading your account", Operation::Read, "sys/account", &[].into(), None).await
}
