//! Renders the list of problems for people.

use conclave_routes::problems::{Counts, Dismissal, Problem, Problems, Severity, Unchecked};

use crate::output::printable;
use crate::width;

/// A paragraph for each problem and for each check that could not run, and then the summary.
pub(super) fn render(list: &Problems, with_dismissed: bool) -> String {
    let dismissed = list.dismissed.iter().filter(|_| with_dismissed);
    let mut text = String::from_iter(list.problems.iter().chain(dismissed).map(paragraph));
    text.extend(list.unchecked.iter().map(unchecked));
    text += &summary(list);
    if !list.dismissed.is_empty() {
        let hint = if with_dismissed { "" } else { "; -dismissed shows them" };
        text += &format!(" Dismissed: {}{hint}.", list.dismissed.len());
    }
    text + "\n"
        + match list.ready_for_secrets {
            Some(true) => "The cluster is ready for real secrets.\n",
            Some(false) => "The cluster is not ready for real secrets.\n",
            None => "",
        }
}

/// The value in the last row of `conclave status`.
pub(crate) fn status_row(counts: Counts) -> String {
    let Counts { critical, warning, setup, unchecked } = counts;
    let parts = [(critical, "critical"), (warning, "warning"), (setup, "setup")];
    let all: u64 = parts.iter().map(|(number, _)| u64::from(*number)).sum();
    let parts = parts.iter().filter(|(number, _)| *number > 0);
    let parts = Vec::from_iter(parts.map(|(number, name)| format!("{number} {name}"))).join(", ");
    match (all, unchecked) {
        (0, 0) => "0".into(),
        (0, _) => "unknown; run `conclave doctor`".into(),
        (_, 0) => format!("{all} ({parts}); run `conclave doctor`"),
        _ => format!("{all} or more ({parts}); run `conclave doctor`"),
    }
}

/// Counts the problems by severity, and the checks that could not run.
fn summary(list: &Problems) -> String {
    let severities = [Severity::Critical, Severity::Warning, Severity::Setup, Severity::Unknown];
    let parts = severities.into_iter().filter_map(|severity| {
        let number = list.problems.iter().filter(|it| it.severity == severity).count();
        (number > 0).then(|| format!("{number} {}", name(severity)))
    });
    let found = match list.problems.len() {
        0 if list.unchecked.is_empty() => "No problems found.".into(),
        0 => "No problem is known.".into(),
        all => format!("{}: {}.", count(all, "problem"), Vec::from_iter(parts).join(", ")),
    };
    match list.unchecked.len() {
        0 => found,
        all => format!("{found} {} could not run, so the list is incomplete.", count(all, "check")),
    }
}

/// The problem's ID and place, in the terms that `dismiss` takes.
pub(super) fn title(problem: &Problem) -> String {
    let Problem { id, subject, node, namespace, .. } = problem;
    printable(id) + &place([("subject", subject), ("node", node), ("namespace", namespace)])
}

/// Such as `1 problem` or `2 problems`.
pub(super) fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// The command has a line of its own and is never wrapped, so that it can be pasted.
fn paragraph(problem: &Problem) -> String {
    let Problem { severity, detail, effect, since, remedy, dismissal, .. } = problem;
    let label = if dismissal.is_some() { "dismissed" } else { name(*severity) };
    let dismissal = dismissal
        .as_ref()
        .map(|Dismissal { until, reason, by }| format!("until {until}, by {by}: {reason}"));
    let fields = fields(&[
        ("Problem", detail),
        ("Effect", effect),
        ("Since", since),
        ("Hidden", &dismissal.unwrap_or_default()),
        ("Remedy", &remedy.text),
    ]);
    let command = match remedy.command.as_str() {
        "" => String::new(),
        command => format!("{:INDENT$}{}\n", "", printable(command)),
    };
    format!("{}  {}\n{fields}{command}\n", label.to_uppercase(), title(problem))
}

fn unchecked(Unchecked { check, node, namespace, reason }: &Unchecked) -> String {
    let place = place([("node", node), ("namespace", namespace)]);
    format!("NOT CHECKED  {}{place}\n{}\n", printable(check), fields(&[("Reason", reason)]))
}

fn place<const N: usize>(parts: [(&str, &String); N]) -> String {
    let parts = parts.iter().filter(|(_, value)| !value.is_empty());
    let parts = Vec::from_iter(parts.map(|(name, value)| format!("{name} {}", printable(value))));
    if parts.is_empty() { String::new() } else { format!(" ({})", parts.join(", ")) }
}

/// A line for each field that has a value. A line break in one must not pass for another line.
fn fields(fields: &[(&str, &String)]) -> String {
    let lines = fields.iter().filter(|(_, value)| !value.is_empty()).map(|(label, value)| {
        let start = format!("  {label}:");
        format!("{start:INDENT$}{}\n", printable(value).replace('\n', " "))
    });
    let text = String::from_iter(lines);
    width::of_terminal().map(|columns| width::wrap(&text, columns)).unwrap_or(text)
}

fn name(severity: Severity) -> &'static str {
    match severity {
        Severity::Critical => "critical",
        Severity::Warning => "warning",
        Severity::Setup => "setup",
        Severity::Unknown => "other",
    }
}

/// The column of the values.
const INDENT: usize = 12;
