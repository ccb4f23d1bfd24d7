//! `conclave audit verify`: collects the anchors and runs `conclaved`, which reads the logs.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::Value;

use super::anchors::{self, LogAnchors};
use crate::{Context, Failure, Format, Output, conclaved};

#[derive(Debug, Args)]
pub(crate) struct Verify {
    /// An anchor that the cluster committed for this log; can be repeated
    #[arg(long, value_name = "SEQ:HASH")]
    anchor: Vec<String>,
    /// File with the output of `conclave read -format=json sys/audit-anchors`
    #[arg(long, value_name = "FILE", conflicts_with = "ask_cluster")]
    anchors: Option<PathBuf>,
    /// Fetch the anchors from the cluster; requires sudo on sys/audit-anchors
    #[arg(long)]
    ask_cluster: bool,
    /// The node that wrote the log, if several nodes have anchors
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// The device that wrote the log, if several devices have anchors
    #[arg(long, value_name = "PATH")]
    device: Option<String>,
    /// Require the files to start with the log's first record
    #[arg(long)]
    from_start: bool,
    /// The device's `prefix` option, which precedes each record
    #[arg(long, value_name = "TEXT", conflicts_with = "any_prefix")]
    prefix: Option<String>,
    /// Ignore any text before each record, such as a syslog header
    #[arg(long)]
    any_prefix: bool,
    /// The log files, oldest first
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
}

impl Verify {
    /// Returns only on failure; otherwise `conclaved` replaces this process.
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let anchors = self.anchors(context).await?;
        Err(conclaved::replace_process(self.arguments(&anchors, format)))
    }

    /// The anchors from `-anchors` or `-ask-cluster`.
    async fn anchors(&self, context: &Context) -> Result<LogAnchors, Failure> {
        let document = match &self.anchors {
            Some(file) => read_document(file)?,
            None if self.ask_cluster => {
                let response = context.api().await?.read(ANCHORS_PATH, &BTreeMap::new()).await?;
                let response = response.unwrap_or_default();
                Value::Object(response.object().cloned().unwrap_or_default())
            }
            None => return Ok(LogAnchors::default()),
        };
        let all = anchors::parse(&document)?;
        let (node, device) = (self.node.as_deref(), self.device.as_deref());
        anchors::choose(all, node, device)
    }

    fn arguments(&self, log: &LogAnchors, format: Format) -> Vec<OsString> {
        let mut arguments: Vec<OsString> = ["audit", "verify"].map(OsString::from).into();
        let heads = self.anchor.iter().chain(&log.anchors);
        arguments.extend(heads.map(|head| format!("--anchor={head}").into()));
        let inherited = log.inherited.iter();
        arguments.extend(inherited.map(|head| format!("--inherited-anchor={head}").into()));
        arguments.extend(self.from_start.then(|| "--from-start".into()));
        arguments.extend(self.prefix.iter().map(|prefix| format!("--prefix={prefix}").into()));
        arguments.extend(self.any_prefix.then(|| "--any-prefix".into()));
        arguments.push(conclaved::format_flag(format).into());
        arguments.push("--".into());
        arguments.extend(self.files.iter().map(OsString::from));
        arguments
    }
}

fn read_document(file: &Path) -> Result<Value, Failure> {
    let failed = |error: &dyn std::fmt::Display| {
        Failure::local(format!("cannot read {}: {error}", file.display()))
    };
    let opened = File::open(file).map_err(|error| failed(&error))?;
    let text = crate::input::all(opened.take(ANCHORS_BYTES_MAX)).map_err(|error| failed(&error))?;
    serde_json::from_str(&text).map_err(|error| failed(&error))
}

const ANCHORS_PATH: &str = "sys/audit-anchors";
const ANCHORS_BYTES_MAX: u64 = 64 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_cannot_be_parsed_as_conclaved_flags() {
        let verify = Verify {
            anchor: vec!["1:ab".into()],
            anchors: None,
            ask_cluster: false,
            node: None,
            device: None,
            from_start: true,
            prefix: Some("p ".into()),
            any_prefix: false,
            files: vec!["--a".into(), "b".into()],
        };
        let mut log = LogAnchors::default();
        (log.anchors, log.inherited) = (vec!["2:cd".into()], vec!["3:ef".into()]);
        assert_eq!(
            verify.arguments(&log, Format::Yaml),
            [
                "audit",
                "verify",
                "--anchor=1:ab",
                "--anchor=2:cd",
                "--inherited-anchor=3:ef",
                "--from-start",
                "--prefix=p ",
                "--format=json",
                "--",
                "--a",
                "b"
            ]
        );
    }
}
