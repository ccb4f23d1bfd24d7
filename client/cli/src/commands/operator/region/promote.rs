//! `conclave operator region promote`.

use clap::Args;
use serde_json::Value;

use crate::{Context, Failure, Output, duration, output};

#[derive(Args)]
pub(crate) struct Promote {
    /// Unseal or recovery key shares, or the static key of a cluster without shares. Omit them to see
    /// the plan and be prompted, because other users can see command lines
    #[arg(value_name = "KEY", conflicts_with_all = ["dry_run", "reset"])]
    keys: Vec<String>,
    /// Show the survivors and the age of their state, and change nothing
    #[arg(long, conflicts_with = "reset")]
    dry_run: bool,
    /// Region whose survivors become the voters [default: that of the contacted node]
    #[arg(long, conflicts_with = "reset")]
    region: Option<String>,
    /// Discard the key shares submitted so far
    #[arg(long)]
    reset: bool,
}

impl std::fmt::Debug for Promote {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Promote").field("dry_run", &self.dry_run).finish_non_exhaustive()
    }
}

impl Promote {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, address) = (context.format()?, context.node_address()?);
        context.allow_long_requests();
        let operator = context.client().await?.operator();
        if self.reset {
            operator.reset_promotion(&address).await?;
            return Ok(Output::success(format, "Discarded the submitted key shares."));
        }
        let (mut status, mut keys) = (Value::Null, self.keys.clone());
        let region = self.region.as_deref();
        if keys.is_empty() {
            status = operator.promotion_status_in(&address, region).await?;
            if status["possible"] == true && !self.dry_run {
                eprintln!("{}\n{WARNING}", render(&status));
                keys.push(context.prompt("Key Share (will be hidden): ")?);
            }
        }
        for key in keys {
            status = operator.submit_promotion_share_in(&address, &key, region).await?;
            if status["complete"] == true {
                break;
            }
        }
        let output = match format.is_table() {
            true => Output::new(render(&status)),
            false => Output::document(format, &status),
        };
        Ok(output.with_code(if status["possible"] == true { 0 } else { 2 }))
    }
}

fn render(status: &Value) -> String {
    let text = |field: &str| output::plain(&status[field]);
    if status["possible"] != true {
        return format!("Cannot promote: {}\n", text("reason"));
    }
    let items = |field: &str| status[field].as_array().into_iter().flatten();
    let summary = output::pairs([
        ("Most Advanced", text("chosen")),
        ("State Age", age(&status["state_age_ms"])),
        ("Lost Members", Vec::from_iter(items("lost").map(output::plain)).join(", ")),
        ("Voter Region", text("region")),
        ("Voters", Vec::from_iter(items("voters").map(output::plain)).join(", ")),
        ("Failure Tolerance", text("failure_tolerance")),
        ("Shares Valid At", text("shares_valid_at")),
        ("Key Shares", format!("{}/{}", text("progress"), text("t"))),
    ]);
    let row = |survivor: &Value| {
        let fields = ["name", "region", "last_index", "last_write_time"]
            .map(|it| output::plain(&survivor[it]));
        fields.into_iter().chain([age(&survivor["last_contact_ms"])]).collect()
    };
    let titles = ["Survivor", "Region", "Last Entry", "Last Write", "Without Leader"];
    let mut table = output::table(&titles, &Vec::from_iter(items("survivors").map(row)));
    table.extend(items("consequences").map(|it| format!("\n{}\n", output::plain(it))));
    let done = format!("\nSuccess! The survivors are the cluster, in epoch {}.\n", text("epoch"));
    format!("{summary}\n{table}{}", if status["complete"] == true { &done } else { "" })
}

fn age(ms: &Value) -> String {
    ms.as_u64().map(|ms| duration::format(ms.div_ceil(1_000))).unwrap_or_default()
}

const WARNING: &str = "The last share makes these survivors the cluster. Later writes of the lost \
                       members, including revocations, will be missing.";
