//! `conclaved audit`: verifies audit logs. It needs no cluster, key or data directory.

use std::fs::File;
use std::io::{BufRead, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use conclave_core::audit::internal::{RestoreLine, RestoreReport, RestoreVerifier};
use conclave_core::audit::{Expectation, Head, Prefix, Report};
use serde_json::{Value, json};

/// `conclaved audit`
#[derive(clap::Subcommand)]
pub enum Command {
    /// Verify that no record of an audit log is missing or modified
    ///
    /// Exits with 0 if the log is intact, 2 if it is not, and 1 if it cannot be read.
    Verify(Verify),
}

/// `conclaved audit verify`
#[derive(clap::Args)]
pub struct Verify {
    /// An anchor that the cluster committed for this log; can be repeated
    #[arg(long, value_name = "SEQ:HASH")]
    anchor: Vec<Head>,
    /// An anchor for the same node and device from another cluster's backup; can be repeated
    #[arg(long, value_name = "SEQ:HASH")]
    inherited_anchor: Vec<Head>,
    /// Require the log to start at record 1
    #[arg(long)]
    from_start: bool,
    /// The device's `prefix` option
    #[arg(long, value_name = "TEXT", default_value = "", conflicts_with = "any_prefix")]
    prefix: String,
    /// Ignore any text before each record, such as a syslog header
    #[arg(long)]
    any_prefix: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = Format::Table)]
    format: Format,
    /// The files of one log, oldest first
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
}

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Format {
    /// Aligned text
    Table,
    /// JSON, for scripts
    Json,
}

/// Runs the command.
///
/// # Errors
/// A file cannot be read.
pub fn run(command: Command) -> anyhow::Result<ExitCode> {
    let Command::Verify(arguments) = command;
    let format = arguments.format;
    let RestoreReport { report, restores, absent_log } = verify(arguments)?;
    let text = match format {
        Format::Table => table(&report) + &restore_rows(&restores, absent_log),
        Format::Json => {
            let mut document = document(&report);
            document["restores"] = restores.iter().map(restore_document).collect();
            document["absent_log"] = json!(absent_log.map(|head| head.to_string()));
            format!("{document:#}\n")
        }
    };
    std::io::stdout().write_all(text.as_bytes()).context("standard output")?;
    Ok(if report.fault.is_none() { ExitCode::SUCCESS } else { ExitCode::from(NOT_INTACT) })
}

fn verify(arguments: Verify) -> anyhow::Result<RestoreReport> {
    let Verify { anchor, inherited_anchor, from_start, prefix, any_prefix, files, .. } = arguments;
    let prefix = if any_prefix { Prefix::Any } else { Prefix::Exactly(prefix) };
    let expectation = Expectation { anchors: anchor, from_start, prefix };
    let mut verifier = RestoreVerifier::new(expectation, inherited_anchor);
    for file in files {
        let name = file.display().to_string();
        let mut log = open(&file).with_context(|| format!("cannot open {name}"))?;
        verifier.read(&name, &mut *log).with_context(|| format!("cannot read {name}"))?;
    }
    Ok(verifier.finish())
}

/// Opens a log file, and decompresses it if log rotation has gzipped it.
fn open(path: &Path) -> std::io::Result<Box<dyn BufRead>> {
    let mut file = BufReader::with_capacity(READ_BYTES, File::open(path)?);
    if !file.fill_buf()?.starts_with(GZIP) {
        return Ok(Box::new(file));
    }
    let plain = flate2::bufread::MultiGzDecoder::new(file);
    Ok(Box::new(BufReader::with_capacity(READ_BYTES, plain)))
}

fn table(report: &Report) -> String {
    let result = match &report.fault {
        None => "intact".to_owned(),
        Some(fault) => format!("{}, line {}: {}", fault.file, fault.line, fault.kind),
    };
    let rows = [
        ("Result", result),
        ("Lines", report.lines.to_string()),
        ("Begins", begins(report)),
        ("Head", report.head.map_or_else(|| "-".to_owned(), |head| head.to_string())),
        ("Torn Lines", torn(report)),
        ("Unanchored", unanchored(report)),
    ];
    rows.map(|(name, value)| format!("{name:<12}{value}\n")).concat()
}

fn begins(report: &Report) -> String {
    match report.begins {
        0 if report.fault.is_some() => "no valid record precedes the fault".to_owned(),
        0 => "the files contain no record".to_owned(),
        1 => "with record 1".to_owned(),
        seq => format!("with record {seq}; earlier records are not in these files"),
    }
}

fn torn(report: &Report) -> String {
    let end = match report.torn_end {
        true => ", and the last line: the node crashed while writing, or the file was truncated",
        false => "",
    };
    format!("{}{end}", report.torn)
}

fn unanchored(report: &Report) -> String {
    match report.unanchored_from {
        None => "nothing".to_owned(),
        Some(seq) => format!("from record {seq} on; pass a newer anchor with --anchor"),
    }
}

fn restore_rows(restores: &[RestoreLine], absent_log: Option<Head>) -> String {
    let restores = restores.iter().map(|RestoreLine { seq, restore }| {
        let of = if restore.is_inherited { "another cluster's anchor" } else { "anchor" };
        let anchor = restore.anchor.map(|head| format!(", after {of} {head}")).unwrap_or_default();
        format!("Restore     at record {seq}, to epoch {}{anchor}\n", restore.epoch)
    });
    let absent = absent_log.map(|head| {
        format!("Old Log     not in these files; another cluster anchored it at {head}\n")
    });
    restores.chain(absent).collect()
}

fn restore_document(RestoreLine { seq, restore }: &RestoreLine) -> Value {
    json!({
        "record": seq,
        "epoch": restore.epoch,
        "anchor": restore.anchor.map(|head| head.to_string()),
        "inherited": restore.is_inherited,
    })
}

fn document(report: &Report) -> Value {
    let fault = report.fault.as_ref().map(
        |fault| json!({"file": fault.file, "line": fault.line, "what": fault.kind.to_string()}),
    );
    json!({
        "whole": report.fault.is_none(),
        "fault": fault,
        "lines": report.lines,
        "begins": report.begins,
        "head": report.head.map(|head| head.to_string()),
        "torn_lines": report.torn,
        "torn_end": report.torn_end,
        "unanchored_from": report.unanchored_from,
    })
}

const NOT_INTACT: u8 = 2;
const GZIP: &[u8] = &[0x1f, 0x8b];
const READ_BYTES: usize = 256 << 10;

#[cfg(test)]
mod tests {
    use conclave_core::audit::{Fault, FaultKind};

    use super::*;

    #[test]
    fn an_intact_log_is_shown_as_a_table() {
        let head = Head { seq: 9, hash: [0xab; 32] };
        let report = Report { lines: 9, begins: 1, head: Some(head), torn: 1, ..Report::default() };
        let expected = format!(
            "\
Result      intact
Lines       9
Begins      with record 1
Head        9:{}
Torn Lines  1
Unanchored  nothing
",
            "ab".repeat(32)
        );
        assert_eq!(table(&report), expected);
    }

    #[test]
    fn a_fault_is_shown_with_its_file_and_line() {
        let kind = FaultKind::Missing { from: 4, to: 5 };
        let fault = Some(Fault { file: "a.log".into(), line: 3, kind });
        let report = Report {
            lines: 2,
            begins: 2,
            torn_end: true,
            unanchored_from: Some(2),
            fault,
            ..Report::default()
        };
        let text = table(&report);
        assert!(text.starts_with("Result      a.log, line 3: missing before it: records 4 to 5\n"));
        assert!(text.contains("Unanchored  from record 2 on; pass a newer anchor with --anchor\n"));
        assert!(text.contains("with record 2; earlier records are not in these files"));
        let document = document(&report);
        assert_eq!(document["whole"], false);
        assert_eq!(document["fault"]["what"], "missing before it: records 4 to 5");
        assert_eq!(document["torn_end"], true);
        assert!(table(&Report { begins: 0, ..report }).contains("no valid record precedes"));
    }

    #[test]
    fn plain_and_compressed_files_are_one_log() {
        let golden = include_str!("../../../../core/audit/src/golden/lines.txt");
        let (first, rest) = golden.split_at(golden.find('\n').expect("it has lines") + 1);
        let directory = tempfile::tempdir().expect("a temporary directory");
        let files = [directory.path().join("a.log.1.gz"), directory.path().join("a.log")];
        let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        packed.write_all(first.as_bytes()).expect("memory takes it");
        std::fs::write(&files[0], packed.finish().expect("memory takes it")).expect("writable");
        std::fs::write(&files[1], rest).expect("writable");
        let arguments = |files: &[PathBuf]| Verify {
            anchor: Vec::new(),
            inherited_anchor: Vec::new(),
            from_start: true,
            prefix: String::new(),
            any_prefix: false,
            format: Format::Table,
            files: files.to_vec(),
        };
        let report = verify(arguments(&files)).expect("readable").report;
        assert_eq!((report.lines, report.fault), (3, None));
        let report = verify(arguments(&files[1..])).expect("readable").report;
        assert_eq!(report.fault.expect("the first line is missing").line, 1);
        assert!(verify(arguments(&[directory.path().join("no")])).is_err());
    }
}
