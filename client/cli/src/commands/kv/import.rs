//! `conclave kv import`.

use clap::Args;

use super::location::Location;
use super::put;
use super::syntax::Syntax;
use crate::flags::Count;
use crate::{Context, Failure, Output, input};

#[derive(Debug, Args)]
pub(crate) struct Import {
    #[command(flatten)]
    location: Location,
    /// File whose fields replace the secret's, or - for standard input
    #[arg(value_name = "FILE")]
    file: String,
    /// Syntax of the file [default: detected from its name or content]
    #[arg(long, value_enum, ignore_case = true)]
    syntax: Option<Syntax>,
    /// Check-and-set: write only if this is the current version; 0 requires a new secret
    #[arg(long, value_name = "VERSION", allow_negative_numbers = true)]
    cas: Option<Count>,
}

impl Import {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        self.location.check_name()?;
        let (source, text) = match self.file.strip_prefix('@').unwrap_or(&self.file) {
            "-" => ("standard input", input::all(std::io::stdin())),
            file => (file, input::file(file)),
        };
        let text =
            text.map_err(|error| Failure::local(format!("cannot read {source}: {error}")))?;
        let syntax = self.syntax.unwrap_or_else(|| Syntax::detect(source, &text));
        let fields = syntax.parse(&text, source)?;
        if fields.is_empty() {
            return Err(Failure::local(format!("{source} contains no fields")));
        }
        let api = context.api().await?;
        let target = self.location.secret(&api).await?;
        let response = put::write(&api, &target, fields, self.cas.and_then(Count::given)).await?;
        put::show_written(format, &target, &response, None)
    }
}
