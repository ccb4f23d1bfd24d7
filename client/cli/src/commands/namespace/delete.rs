//! `conclave namespace delete`.

use clap::Args;

use super::{Context, Failure, place};
use crate::answer::Answer;
use crate::output::{Format, Output};

#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// Path relative to the current namespace; it must have no child namespaces
    #[arg(value_name = "PATH")]
    path: String,
}

impl Delete {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let place = place(&self.path)?;
        let answer = context.api().await?.delete("deleting namespace", &place).await?;
        Ok(self.told(format, &answer))
    }

    /// Both messages match Vault's CLI, because scripts search for them.
    fn told(&self, format: Format, answer: &Answer) -> Output {
        if answer.data.get("status").is_none() {
            return Output::silent().with_notes("Requested namespace does not exist\n");
        }
        let path = self.path.trim().trim_matches('/');
        Output::done(format, &format!("Success! Namespace deletion scheduled: {path}/"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn one_that_was_not_there_is_no_failure() {
        let delete = Delete { path: "a/b".into() };
        let begun = Answer { data: json!({"status": "in-progress"}), ..Answer::default() };
        let told = delete.told(Format::Table, &begun);
        assert_eq!(told.text, "Success! Namespace deletion scheduled: a/b/\n");
        let told = delete.told(Format::Table, &Answer::default());
        assert_eq!((told.text.as_str(), told.code), ("", crate::EXIT_GOOD));
        assert!(told.notes.contains("does not exist"));
    }
}
