//! `conclave unwrap`.

use clap::Args;
use serde_json::json;

use crate::{Context, Failure, Format, Output, Response, terminal};

#[derive(Args)]
pub(crate) struct Unwrap {
    /// Print only this field of the response
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
    /// Wrapping token, or - to be prompted [default: the current token]
    #[arg(value_name = "TOKEN")]
    wrapping: Option<String>,
}

impl std::fmt::Debug for Unwrap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Unwrap").field("field", &self.field).finish_non_exhaustive()
    }
}

impl Unwrap {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let token = match self.wrapping.as_deref().map(str::trim) {
            Some("-") => Some(terminal::read_secret("Wrapping token (will be hidden): ")?),
            token => token.map(str::to_owned),
        };
        // Without a different client token, the wrapping token authenticates the request itself.
        let own = context.token()?;
        let (client_token, body) = match (own, token) {
            (Some(own), Some(token)) if own != token => (Some(own), json!({ "token": token })),
            (own, token) => (token.or(own), json!({})),
        };
        let api = context.api_as(client_token).await?;
        let response = api.write("unwrapping", "sys/wrapping/unwrap", &body).await?;
        show(&response, format, self.field.as_deref())
    }
}

fn show(response: &Response, format: Format, field: Option<&str>) -> Result<Output, Failure> {
    if response.is_empty() && field.is_none() {
        let message = "Successfully unwrapped. There was no data in the wrapped secret.";
        return Ok(Output::message(format, message));
    }
    response.show(format, field)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_response_prints_a_message_only_in_the_table_format() {
        let shown = |format| show(&Response::default(), format, None).expect("shown").text;
        assert!(shown(Format::Table).starts_with("Successfully unwrapped."));
        assert_eq!(shown(Format::Json), "");
        assert!(show(&Response::default(), Format::Table, Some("x")).is_err());
    }
}
