//! `conclave token renew`.

use clap::Args;

use super::subject::Subject;
use crate::{Context, Failure, Output};

#[derive(Args)]
pub(crate) struct Renew {
    /// Treat the argument as a token accessor
    #[arg(long)]
    accessor: bool,
    /// Requested TTL from now; the server may grant less
    #[arg(short, long, value_name = "DURATION")]
    increment: Option<String>,
    /// Exit with 1 if the server grants less than -increment
    #[arg(long)]
    fail_if_not_fulfilled: bool,
    /// Print only this field of the response
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
    /// The token [default: the current token]
    #[arg(value_name = "TOKEN")]
    subject: Option<String>,
}

impl std::fmt::Debug for Renew {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Renew").field("accessor", &self.accessor).finish_non_exhaustive()
    }
}

impl Renew {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        context.check_field(self.field.as_deref())?;
        let subject = Subject::new(self.subject.as_deref(), self.accessor)?;
        let (path, mut body) = subject.request("renew");
        if let Some(increment) = &self.increment {
            body["increment"] = increment.as_str().into();
        }
        let response = context
            .wrapping_api()
            .await?
            .with_consequences()
            .write("renewing token", &path, &body)
            .await?;
        let granted = response.auth.as_ref().and_then(|auth| auth.get("lease_duration")?.as_u64());
        let wanted = self.increment.as_deref().and_then(crate::duration::parse);
        let is_short =
            granted.zip(wanted).is_some_and(|(granted, wanted)| granted < wanted.as_secs());
        if self.fail_if_not_fulfilled && is_short {
            return Err(Failure::local("the token was renewed for less than -increment".into()));
        }
        response.show(format, self.field.as_deref())
    }
}
