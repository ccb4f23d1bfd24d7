//! `conclave sync block`, `unblock` and `blocks`.

use clap::Args;
use conclave_conventions::output::Output;
use conclave_routes::sync::{self, BlockRequest};

use crate::client::{Approval, Client, Error, Session};
use crate::report;

#[derive(Debug, Args)]
pub struct Block {
    #[command(flatten)]
    approval: Approval,
    /// Block the path even if it has no secret yet
    #[arg(long)]
    allow_missing: bool,
    /// A secret, a static role's static-creds path, a folder/, mount/ or namespace/, or / for all
    #[arg(value_name = "PATH")]
    path: String,
}

impl Block {
    pub(crate) async fn run<S: Session>(&self, client: &Client<'_, S>) -> Result<Output, S::Error> {
        let (path, action) = (&self.path, format!("blocking {}", self.path));
        let call =
            |dry_run| sync::SET_BLOCK.call(&[], &BlockRequest { path: path.clone(), dry_run });
        let preview = client.send(&action, call(true)).await?;
        if preview.data.exists == Some(false) && !self.allow_missing {
            let advice = "check the path, or add -allow-missing to block it in advance";
            return Err(Error::Server(format!("{path} does not exist; {advice}")).into());
        }
        let plan = format!("Plan: {} to delete.\n", preview.data.removes);
        if self.approval.dry_run {
            return Ok(client.output(&preview.document, plan));
        }
        client.confirm(&self.approval, &plan, &format!("Block {path} and delete its copies"))?;
        let result = client.send(&action, call(false)).await?;
        let text = match result.data.removes == 0 {
            true => format!("Success! Blocked {path}\n"),
            false => format!(
                "Blocked {path}\nIts copies are being deleted; `conclave sync status -wait` shows \
                 the result.\n"
            ),
        };
        Ok(client.output(&result.document, text))
    }
}

#[derive(Debug, Args)]
pub struct Unblock {
    /// Path as `sync blocks` shows it
    #[arg(value_name = "PATH")]
    path: String,
}

impl Unblock {
    pub(crate) async fn run<S: Session>(&self, client: &Client<'_, S>) -> Result<Output, S::Error> {
        let path = &self.path;
        let request = BlockRequest { path: path.clone(), dry_run: false };
        client.send(&format!("unblocking {path}"), sync::REMOVE_BLOCK.call(&[], &request)).await?;
        Ok(Output::success(client.format, &format!("Unblocked {path}")))
    }
}

pub(crate) async fn list<S: Session>(client: &Client<'_, S>) -> Result<Output, S::Error> {
    let response = client.read(sync::BLOCKS).await?;
    let row = |block: &sync::Block| {
        [block.path.clone(), report::time(block.created_at.as_deref()), block.created_by.clone()]
    };
    let text = match response.data.blocks.as_slice() {
        [] => "This namespace has set no blocks.".into(),
        blocks => report::table(["Path", "Created", "By"], blocks.iter().map(row)),
    };
    Ok(client.output(&response.document, format!("{}\n", text.trim_end())))
}
