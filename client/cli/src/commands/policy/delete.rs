//! `conclave policy delete`.

use clap::Args;

use super::arguments::clean_name;
use crate::{Context, Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// Name of the policy
    #[arg(value_name = "NAME")]
    name: String,
}

impl Delete {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.message_format()?;
        let name = clean_name(&self.name)?;
        let path = format!("sys/policies/acl/{name}");
        let api = context.api().await?.with_consequences();
        let response = api.delete(&format!("deleting {name}"), &path).await?;
        Ok(response.confirm(Output::message(format, &format!("Success! Deleted policy: {name}"))))
    }
}
