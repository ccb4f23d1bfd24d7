//! The Markdown table and the self-contained HTML pages.

mod plot;

use std::collections::{BTreeMap, BTreeSet};

use super::cell::{Cell, Summary};
use super::history::{Event, operations};
use super::name;

/// The matrix, with a row for each nemesis.
pub(super) fn markdown(summaries: &[Summary]) -> String {
    let mut rows = grid(summaries, label);
    rows.insert(1, vec!["---".into(); rows[0].len()]);
    let table: String = rows.iter().map(|row| format!("| {} |\n", row.join(" | "))).collect();
    format!("{table}\n{}\n", notes(summaries).join("\n\n"))
}

/// The matrix, with a link to each cell's page.
pub(super) fn index(summaries: &[Summary]) -> String {
    let rows = grid(summaries, |summary| {
        let (class, directory) = (summary.verdict.label(), summary.cell.name());
        format!(r#"<a class="{class}" href="{directory}/index.html">{}</a>"#, label(summary))
    });
    page("Fault matrix", &format!("{}<p>{}</p>", table(&rows), notes(summaries).join("</p><p>")))
}

/// A cell's verdict, a latency plot for each operation, the faults and the errors.
pub(super) fn cell(summary: &Summary, events: &[Event]) -> anyhow::Result<String> {
    let Cell { workload, nemesis, nodes, .. } = summary.cell;
    let logs: String =
        (1..=nodes).map(|n| format!(r#" · <a href="node-{n}.log">node-{n}.log</a>"#)).collect();
    let plots = workload.operations().iter().map(|f| plot::latency(events, f));
    let plots = plots.collect::<anyhow::Result<String>>()?;
    let body = format!(
        r#"<p class="{}">{}</p>
<p><a href="history.jsonl">history.jsonl</a>{logs}</p>
<h2>Latency by time of invocation</h2>
<p><span class="ok">● ok</span> <span class="fail">● fail (no effect)</span>
<span class="info">● info (unknown outcome)</span> <span class="band">fault</span></p>
{plots}<h2>Faults</h2>{}<h2>Errors</h2>{}"#,
        summary.verdict.label(),
        escape(&summary.to_string()),
        faults(events),
        errors(events),
    );
    Ok(page(&format!("{} under {}, {nodes} nodes", name(&workload), name(&nemesis)), &body))
}

fn grid(summaries: &[Summary], show: impl Fn(&Summary) -> String) -> Vec<Vec<String>> {
    let mut sorted: Vec<_> = summaries.iter().collect();
    sorted.sort_by_key(|summary| (summary.cell.nemesis, summary.cell.workload));
    let workloads: BTreeSet<_> = summaries.iter().map(|summary| summary.cell.workload).collect();
    let mut rows = vec![vec!["Nemesis".to_owned()]];
    rows[0].extend(workloads.iter().map(name));
    for cells in sorted.chunk_by(|one, next| one.cell.nemesis == next.cell.nemesis) {
        let heading = std::iter::once(name(&cells[0].cell.nemesis));
        let shown = workloads.iter().map(|workload| {
            let summary = cells.iter().find(|summary| summary.cell.workload == *workload);
            summary.map(|summary| show(summary)).unwrap_or_default()
        });
        rows.push(heading.chain(shown).collect());
    }
    rows
}

fn label(summary: &Summary) -> String {
    let mark = if summary.is_restart_only { " †" } else { "" };
    format!("{} ({}){mark}", summary.verdict.label(), summary.cell.nodes)
}

fn notes(summaries: &[Summary]) -> Vec<String> {
    let total = |count: fn(&Summary) -> usize| summaries.iter().map(count).sum::<usize>();
    let builds: BTreeSet<_> = summaries.iter().map(|summary| summary.build.as_str()).collect();
    let mut notes = vec![format!(
        "The number of nodes is in parentheses. Each cell ran for at least {} s. \
         Operations: {} ok, {} fail, {} info.\n\
         Of {} faults, {} had an observed effect. Server SHA-256: {}.",
        summaries[0].cell.load.seconds,
        total(|s| s.ok),
        total(|s| s.fail),
        total(|s| s.info),
        total(|s| s.faults),
        total(|s| s.effects),
        Vec::from_iter(builds).join(", "),
    )];
    if summaries.iter().any(|summary| summary.is_restart_only) {
        notes.push(RESTART_ONLY.into());
    }
    notes
}

fn faults(events: &[Event]) -> String {
    let mut rows = vec![vec!["Time".into(), "Event".into(), "Description".into()]];
    for event in events.iter().filter(|event| event.process.is_none()) {
        let description = escape(event.value["description"].as_str().unwrap_or_default());
        rows.push(vec![
            format!("{:.1} s", plot::seconds(event.time)),
            event.f.clone(),
            description,
        ]);
    }
    table(&rows)
}

fn errors(events: &[Event]) -> String {
    let mut counts = BTreeMap::<_, usize>::new();
    for error in operations(events).filter_map(|(_, end)| end.error.as_ref()) {
        *counts.entry(error).or_default() += 1;
    }
    let mut rows = vec![vec!["Count".into(), "Error".into()]];
    rows.extend(counts.iter().map(|(error, count)| vec![count.to_string(), escape(error)]));
    table(&rows)
}

/// The first row is the header. The entries are HTML.
fn table(rows: &[Vec<String>]) -> String {
    let body: String =
        rows[1..].iter().map(|row| format!("<tr><td>{}\n", row.join("<td>"))).collect();
    format!("<table><tr><th>{}\n{body}</table>\n", rows[0].join("<th>"))
}

fn page(title: &str, body: &str) -> String {
    format!(
        "<!doctype html>\n<html lang=\"en\"><meta charset=\"utf-8\"><title>{title}</title>\n\
         <style>{STYLE}</style>\n<h1>{title}</h1>\n{body}</html>\n"
    )
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}

const RESTART_ONLY: &str = "† The old release cannot serve this workload. The cluster is upgraded \
    from it first, so the history covers a rolling restart, not mixed versions.";

const STYLE: &str = "
body { font: 15px/1.5 system-ui, sans-serif; color: #1f2328; max-width: 1000px; margin: 2em auto }
table { border-collapse: collapse; width: 100% }
th, td { border-bottom: 1px solid #d8dee4; padding: 4px 8px; text-align: left }
td:first-child { white-space: nowrap }
h3 { margin: 0; font-size: 15px }
span { padding: 2px 8px }
svg { max-width: 100%; height: auto }
.band { background: #ebe7f5 }
.pass { color: #1a7f37 }
.ok { color: #0969da }
.info, .void { color: #bf8700 }
.fail, .FAIL { color: #cf222e }
";
