//! `conclave operator ca`, and its commands that replace the CA in stages.

use clap::{Args, Subcommand};
use conclave_routes::fields::{Boolean, StringList};
use conclave_routes::tls_ca::{
    EndRequest, FINISH, Replacement, STAGE, SWITCH, Stage, StageRequest, UNDO,
};
use conclave_sdk::Operation;
use serde::Deserialize;
use serde_json::json;

use crate::commands::confirmation::Confirmation;
use crate::{Context, Failure, Output, terminal};

#[derive(Debug, Args)]
pub(crate) struct Ca {
    /// Trust the server only if its CA has this SHA-256 fingerprint
    #[arg(long, value_name = "HEX")]
    fingerprint: Option<String>,
    #[command(subcommand)]
    step: Option<Step>,
}

#[derive(Debug, Subcommand)]
enum Step {
    /// Create a new CA, and publish it beside the current one
    Stage {
        /// A domain for which the new CA may issue; defaults to those of the current CA
        #[arg(long, value_name = "NAME")]
        domain: Vec<String>,
    },
    /// Issue the nodes' certificates from the staged CA
    Switch(Confirmation),
    /// Erase the old CA after the switch
    Finish(Ending),
    /// Go back one stage: switch back, or erase the staged CA
    Undo(Ending),
}

#[derive(Debug, Args)]
struct Ending {
    /// Erase a CA although a member is sealed or unreachable
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

/// What one node publishes.
struct Offer {
    pem: String,
    fingerprint: String,
    is_sealed: bool,
}

#[derive(Deserialize)]
struct Seal {
    initialized: bool,
    sealed: bool,
}

impl Ca {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        match (&self.step, &self.fingerprint) {
            (Some(step), None) => return Box::pin(step.run(context)).await,
            (Some(_), Some(_)) => {
                return Err(Failure::local("-fingerprint only applies to printing the CA".into()));
            }
            (None, _) => {}
        }
        let format = context.format()?;
        let Offer { pem, fingerprint, is_sealed } = Box::pin(self.best_offer(context)).await?;
        if is_sealed {
            terminal::warn(SEALED);
        }
        Ok(if format.is_table() {
            Output::new(pem).with_notes(&format!("SHA-256 fingerprint: {fingerprint}\n"))
        } else {
            Output::document(format, &json!({"ca_certificate": pem, "ca_fingerprint": fingerprint}))
        })
    }

    /// Prefers an unsealed node, because only that knows of a replacement.
    async fn best_offer(&self, context: &Context) -> Result<Offer, Failure> {
        let mut best = None;
        for address in context.any_addresses().await? {
            match self.offer(context, &address).await {
                Ok(offer) if !offer.is_sealed => return Ok(offer),
                Ok(offer) => best = Some(Ok(offer)),
                // A wrong fingerprint says more than another node's outage.
                Err(failure) if matches!(best, None | Some(Err(Failure::Server(_)))) => {
                    best = Some(Err(failure));
                }
                Err(_) => {}
            }
        }
        best.unwrap_or_else(|| Err(Failure::local("no address is configured".into())))
    }

    async fn offer(&self, context: &Context, address: &str) -> Result<Offer, Failure> {
        let mut client = context.anonymous_client(address, None).await?;
        let (pem, fingerprint) = if let Some(given) = &self.fingerprint {
            let pem = client.fetch_ca(given).await?;
            client = context.anonymous_client(address, Some(&pem)).await?;
            (pem, given.to_lowercase().matches(char::is_alphanumeric).collect())
        } else {
            let status = client.tls_status().await?;
            let ca = status.ca_bundle.or(status.ca_certificate).zip(status.ca_fingerprint);
            ca.ok_or_else(|| Failure::local(NO_CA.into()))?
        };
        let seal = client.logical().call(Operation::Read, "sys/seal-status", None).await;
        let seal = seal.and_then(|it| it.parse::<Seal>());
        Ok(Offer { pem, fingerprint, is_sealed: seal.is_ok_and(|it| it.initialized && it.sealed) })
    }
}

impl Step {
    async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, api) = (context.format()?, context.plain_api().await?);
        let end = |ending: &Ending, question: &str| {
            ending.confirmation.ask(context, question)?;
            Ok::<_, Failure>(EndRequest { force: Some(Boolean(ending.force)) })
        };
        let call = match self {
            Self::Stage { domain } => {
                STAGE.call(&[], &StageRequest { domains: Some(StringList(domain.clone())) })
            }
            Self::Switch(confirmation) => {
                confirmation.ask(context, "Switch now, if every client trusts both CAs")?;
                SWITCH.call(&[], &())
            }
            Self::Finish(ending) => FINISH.call(&[], &end(ending, "Erase the old CA for good")?),
            Self::Undo(ending) => UNDO.call(&[], &end(ending, "Go back one stage")?),
        };
        let sent = api.send("replacing the CA", &call).await?;
        Box::pin(context.check_ca_now()).await;
        sent.show(format, describe)
    }
}

fn describe(state: &Replacement) -> String {
    let Replacement { ca_fingerprint: current, other_ca_fingerprint: other, .. } = state;
    match state.stage {
        Stage::Staged => format!(
            "Success! The new CA is published, and the old one issues.\n  Old: {current}\n  New: \
             {other}\nGive the output of `conclave operator ca` to every client. Then run: conclave \
             operator ca switch\n"
        ),
        Stage::Switched => format!(
            "Success! The new CA issues, and the old one is still published.\n  Old: {other}\n  \
             New: {current}\nIf a client fails, run `conclave operator ca undo`. Otherwise run: \
             conclave operator ca finish\n"
        ),
        Stage::Unknown => {
            "This CLI does not know the stage that the server reports; upgrade it.\n".into()
        }
        Stage::None => format!(
            "Success! The cluster has one CA: {current}\nGive the output of `conclave operator ca` \
             to every client, so that it stops trusting the other.\n"
        ),
    }
}

const SEALED: &str = "this node is sealed, so it does not know a CA that was staged since; while \
    you replace the CA, ask an unsealed node";
const NO_CA: &str = "the server offers no CA certificate: it uses plain HTTP, or its \
    `tls_cert_file` does not end with the root certificate";
