//! Logins with a user name and password.

use std::time::Duration;

use serde_json::json;

use super::source::{Removal, Source};
use super::{Credentials, Method, Pending, Settings};
use crate::{Client, Error};

struct Password {
    username: String,
    password: Source,
    period: Duration,
}

pub(super) fn configure(settings: &mut Settings) -> Result<Box<dyn Method>, Error> {
    let removal = Removal::configure(settings, "password", settings.method == "ldap")?;
    Ok(Box::new(Password {
        username: settings.required("username")?,
        password: Source::required(settings, "password", "password_file_path", removal)?,
        period: removal.period(settings, "password")?,
    }))
}

impl Method for Password {
    fn credentials<'a>(&'a mut self, _: &'a Client) -> Pending<'a> {
        Box::pin(async move {
            let body = Credentials::body(json!({"password": self.password.read()?}));
            Ok(Credentials { username: Some(self.username.clone()), ..body })
        })
    }

    fn polled(&mut self) -> Option<(&mut Source, Duration)> {
        Some((&mut self.password, self.period))
    }
}
