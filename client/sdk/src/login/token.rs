//! Logins with a token: GitHub's, or an existing one of the cluster.

use serde_json::json;

use super::source::{Removal, Source};
use super::{Credentials, Method, Pending, Settings};
use crate::{Client, Error, Token};

struct GitHub(Source);
struct Existing(Source);

pub(super) fn configure_github(settings: &mut Settings) -> Result<Box<dyn Method>, Error> {
    Ok(Box::new(GitHub(source(settings)?)))
}

pub(super) fn configure_file(settings: &mut Settings) -> Result<Box<dyn Method>, Error> {
    Ok(Box::new(Existing(source(settings)?)))
}

fn source(settings: &mut Settings) -> Result<Source, Error> {
    Source::required(settings, "token", "token_file_path", Removal::Nothing)
}

impl Method for GitHub {
    fn credentials<'a>(&'a mut self, _: &'a Client) -> Pending<'a> {
        Box::pin(async move { Ok(Credentials::body(json!({"token": self.0.read()?.trim()}))) })
    }
}

impl Method for Existing {
    fn credentials<'a>(&'a mut self, client: &'a Client) -> Pending<'a> {
        Box::pin(async move {
            let client = client.with_token(&Token::new(self.0.read()?))?;
            Ok(Credentials { client: Some(client), ..Credentials::default() })
        })
    }
}
