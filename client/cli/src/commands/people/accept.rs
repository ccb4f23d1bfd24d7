//! Accepts an invitation for `conclave login LINK`.

use conclave_sdk::ErrorCode;
use serde_json::json;

use super::prompts;
use super::view::text;
use crate::{Context, Failure, Response, terminal};

/// The first login of an invited person.
pub(crate) struct Accepted {
    pub(crate) response: Response,
    /// The auth method's path, without `auth/`.
    pub(crate) mount: String,
    pub(crate) username: String,
}

/// Sets the password and second factor, and logs in with them.
pub(crate) async fn accept(context: &Context, token: &str) -> Result<Accepted, Failure> {
    let (api, lookup) = (context.tokenless_api().await?, json!({"token": token}));
    let look_up = || api.write("opening the invitation", "sys/invitation/lookup", &lookup);
    let invitation = look_up().await?.data;
    let (totp, is_required) = (&invitation["totp"], invitation["second_factor_required"] == true);
    let is_interactive = prompts::is_interactive(context);
    if is_interactive {
        prompts::print(&format!(
            "You are invited to {} as {}.\n",
            context.node_address()?,
            text(&invitation["name"])
        ));
    }
    let (accepted, password, code) = loop {
        let (password, mut code) = (prompts::new_password(context, &invitation)?, String::new());
        if is_required || is_interactive {
            code = prompts::new_code(context, totp, !is_required)?;
        }
        let secret = (is_required || !code.is_empty()).then_some(&totp["secret"]);
        let body =
            json!({"token": token, "password": password, "totp_secret": secret, "totp_code": code});
        match api.write("accepting the invitation", "sys/invitation/accept", &body).await {
            // Starting over would show another key than the one that is now in the app.
            Err(failure) if is_interactive && failure.code() == Some(ErrorCode::InvalidRequest) => {
                look_up().await?;
                terminal::warn(&failure.to_string());
            }
            response => break (response?.data, password, code),
        }
    };
    let [path, username, method] =
        ["login_path", "username", "mfa_method_id"].map(|it| text(&accepted[it]));
    let api = api.with_pass_codes(Vec::from_iter(
        (!method.is_empty()).then(|| format!("{method}:{code}")),
    ))?;
    let action = format!("the password is set, but signing in as {username} failed");
    let response = api.write(&action, &path, &json!({"password": password})).await?;
    let mount = path.strip_prefix("auth/").and_then(|path| path.rsplit_once("/login/"));
    Ok(Accepted { response, mount: mount.unwrap_or_default().0.into(), username })
}
