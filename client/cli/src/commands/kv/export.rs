//! `conclave kv export`.

use std::collections::BTreeMap;

use clap::Args;

use super::location::Location;
use super::syntax::Syntax;
use crate::{Context, Failure, Format, Output};

#[derive(Debug, Args)]
pub(crate) struct Export {
    #[command(flatten)]
    location: Location,
    /// Syntax of the output; env suits shells and dotenv libraries, shell takes any value [default: that of -format, or env]
    #[arg(long, value_enum, ignore_case = true)]
    syntax: Option<Syntax>,
    /// Version to read [default: the latest]
    #[arg(long, value_name = "VERSION")]
    version: Option<u64>,
}

impl Export {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        // The format variable is ignored: it must not change what a script passes to `eval`.
        let syntax = self.syntax.unwrap_or(match context.format_by_flag() {
            Format::Table => Syntax::Env,
            Format::Json | Format::Raw => Syntax::Json,
            Format::Yaml => Syntax::Yaml,
        });
        context.refuse_wrapping()?;
        self.location.check_name()?;
        let api = context.api().await?;
        let target = self.location.secret(&api).await?;
        let path =
            if self.version.is_some() { target.versioned("data")? } else { target.path("data") };
        let query = self.version.map(|version| ("version".to_owned(), version.to_string()));
        let data = api.read(&path, &BTreeMap::from_iter(query)).await?.unwrap_or_default().data;
        let fields = if target.has_versions() { &data["data"] } else { &data };
        let fields = fields.as_object().ok_or_else(|| Failure::no_value(&path))?;
        syntax.render(fields.clone(), self.syntax.is_none())
    }
}
