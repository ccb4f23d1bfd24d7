//! Accepts an invitation for `conclave login LINK`.

use conclave_routes::people::{self, AcceptRequest, LookupRequest};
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
    let api = context.tokenless_api().await?;
    let lookup = people::LOOK_UP_INVITATION.call(&[], &LookupRequest { token: token.into() });
    let look_up = || api.send("opening the invitation", &lookup);
    let invitation = look_up().await?.data;
    let (totp, is_required) = (&invitation.totp, invitation.second_factor_required);
    let is_interactive = prompts::is_interactive(context);
    if is_interactive {
        prompts::print(&format!(
            "You are invited to {} as {}.\n",
            context.node_address()?,
            text(&invitation.name)
        ));
    }
    let (accepted, password, code) = loop {
        let password = prompts::new_password(context, invitation.password_min_length)?;
        let mut code = String::new();
        if is_required || is_interactive {
            code = prompts::new_code(context, totp, !is_required)?;
        }
        let request = AcceptRequest {
            token: token.into(),
            password: password.clone(),
            totp_secret: (is_required || !code.is_empty()).then(|| totp.secret.clone()),
            totp_code: Some(code.clone()),
        };
        let call = people::ACCEPT_INVITATION.call(&[], &request);
        match api.send("accepting the invitation", &call).await {
            // Starting over would show another key than the one that is now in the app.
            Err(failure) if is_interactive && failure.code() == Some(ErrorCode::InvalidRequest) => {
                look_up().await?;
                terminal::warn(&failure.to_string());
            }
            response => break (response?.data, password, code),
        }
    };
    let [path, username, method] =
        [accepted.login_path, accepted.username, accepted.mfa_method_id].map(|it| text(&it));
    let api = api.with_pass_codes(Vec::from_iter(
        (!method.is_empty()).then(|| format!("{method}:{code}")),
    ))?;
    let action = format!("the password is set, but signing in as {username} failed");
    let response = api.write(&action, &path, &json!({"password": password})).await?;
    let mount = path.strip_prefix("auth/").and_then(|path| path.rsplit_once("/login/"));
    Ok(Accepted { response, mount: mount.unwrap_or_default().0.into(), username })
}
