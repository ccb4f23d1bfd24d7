//! `conclave kv search`.

use clap::Args;
use serde_json::{Value, json};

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
        let (action, mut body) =
            (format!("searching {path}"), json!({"path": path, "query": self.text}));
        let (mut matches, mut searched) = (Vec::new(), 0);
        while body["after"] != "" {
            let page = api.write(&action, "sys/search/keys", &body).await?.data;
            matches.extend(page["matches"].as_array().cloned().unwrap_or_default());
            searched += page["searched"].as_u64().unwrap_or_default();
            body["after"] = page["next"].as_str().unwrap_or_default().into();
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

fn row(found: &Value) -> Vec<String> {
    let keys = found["keys"].as_array().into_iter().flatten().map(output::plain);
    let more = (found["truncated"] == true).then(|| "...".to_owned());
    vec![output::plain(&found["path"]), Vec::from_iter(keys.chain(more)).join(", ")]
}
