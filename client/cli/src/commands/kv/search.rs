//! `conclave kv search`.

use clap::Args;
use conclave_routes::projects::{self, Match, SearchRequest};
use serde_json::json;

use super::location::Location;
use crate::{Context, Failure, Output, output};

#[derive(Debug, Args)]
pub(crate) struct Search {
    #[command(flatten)]
    location: Location,
    /// Any part of a key's name; letter case is ignored
    #[arg(value_name = "TEXT")]
    text: String,
}

impl Search {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        context.refuse_wrapping()?;
        let (format, api) = (context.format()?, context.api().await?);
        let path = self.location.directory(&api).await?.display_path();
        let action = format!("searching {path}");
        let mut request =
            SearchRequest { path: path.clone(), query: self.text.clone(), after: None };
        let (mut matches, mut searched) = (Vec::new(), 0);
        while request.after.as_deref() != Some("") {
            let page = api.send(&action, &projects::SEARCH_KEYS.call(&[], &request)).await?.data;
            matches.extend(page.matches);
            searched += page.searched;
            request.after = Some(page.next);
        }
        let output = match matches.is_empty() {
            _ if !format.is_table() => return Ok(Output::document(format, &json!(matches))),
            true => Output::message(format, "No secret has such a key."),
            false => {
                let rows: Vec<_> = matches.iter().map(row).collect();
                Output::new(output::table(&["Secret", "Keys"], &rows))
            }
        };
        Ok(output.with_notes(&format!("Secrets that you can read below {path}: {searched}\n")))
    }
}

fn row(found: &Match) -> Vec<String> {
    let keys = found.keys.iter().map(String::as_str).chain(found.truncated.then_some("..."));
    vec![found.path.clone(), Vec::from_iter(keys).join(", ")]
}
