//! `conclave token lookup`.

use std::collections::BTreeMap;

use clap::Args;
use conclave_sdk::Operation;

use super::subject::Subject;
use crate::{Context, Failure, Output};

#[derive(Args)]
pub(crate) struct Lookup {
    /// Treat the argument as a token accessor
    #[arg(long)]
    accessor: bool,
    /// Print only this field of the response
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
    /// The token [default: the current token]
    #[arg(value_name = "TOKEN")]
    subject: Option<String>,
}

impl std::fmt::Debug for Lookup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Lookup").field("accessor", &self.accessor).finish_non_exhaustive()
    }
}

impl Lookup {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let subject = Subject::new(self.subject.as_deref(), self.accessor)?;
        let (path, body) = subject.request("lookup");
        // Policies usually grant only `read` on `lookup-self`.
        let (operation, body) = match subject {
            Subject::Own => (Operation::Read, None),
            Subject::Token(_) | Subject::Accessor(_) => (Operation::Write, Some(&body)),
        };
        context.check_field(self.field.as_deref())?;
        let api = context.wrapping_api().await?.with_consequences();
        let response =
            api.call("looking up token", operation, &path, &BTreeMap::new(), body).await?;
        response.show(format, self.field.as_deref())
    }
}
