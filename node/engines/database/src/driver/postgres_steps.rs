//! Divides a role's statements into transactions.
//!
//! The statements start inside a transaction. They may leave it with `COMMIT`, as `CREATE DATABASE`
//! requires, and open another with `BEGIN`.

/// The unit that is sent, and repeated after a conflict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step<'a> {
    Transaction {
        statements: &'a [String],
        end: &'a str,
    },
    /// PostgreSQL would run several statements of one message in an implicit transaction.
    Alone(&'a str),
}

pub(super) fn steps(all: &[String]) -> Vec<Step<'_>> {
    // `start` is `None` between transactions.
    let (mut steps, mut start, mut in_function) = (Vec::new(), Some(0), false);
    for (index, statement) in all.iter().enumerate() {
        let upper = statement.to_ascii_uppercase();
        let words: Vec<_> = upper.split_whitespace().collect();
        match (start, &words[..]) {
            (None, ["BEGIN"]) => start = Some(index + 1),
            (None, ["BEGIN" | "START", ..]) => start = Some(index),
            (None, _) => steps.push(Step::Alone(statement)),
            (_, ["END"]) if in_function => in_function = false,
            (Some(first), [verb] | [verb, "WORK" | "TRANSACTION"]) if ENDS.contains(verb) => {
                steps.push(Step::Transaction { statements: &all[first..index], end: statement });
                start = None;
            }
            _ => in_function |= words.windows(2).any(|pair| pair == ["BEGIN", "ATOMIC"]),
        }
    }
    steps.extend(start.map(|first| Step::Transaction { statements: &all[first..], end: "COMMIT" }));
    steps.retain(|step| !matches!(step, Step::Transaction { statements: [], .. }));
    steps
}

/// Undoes the statements' changes of role, which would apply to the session's later requests.
pub(super) fn restore_role(statements: &mut Vec<String>) {
    for setting in ["SESSION AUTHORIZATION", "ROLE"] {
        let sets = |statement: &String| {
            let words: Vec<_> = statement.split_whitespace().take(4).collect();
            let start = words.join(" ").to_ascii_uppercase();
            ["SET", "SET SESSION"]
                .iter()
                .any(|verb| start.starts_with(&format!("{verb} {setting}")))
        };
        if statements.iter().any(sets) {
            statements.push(format!("RESET {setting}"));
        }
    }
}

const ENDS: [&str; 4] = ["COMMIT", "END", "ROLLBACK", "ABORT"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_transaction_statements_divide_a_script() {
        for (script, expected) in [
            ("a;commit;b;c;BEGIN", "[a commit] b c"),
            ("END;a;START TRANSACTION;b", "a [START TRANSACTION,b COMMIT]"),
            ("a;ROLLBACK TO s;ROLLBACK WORK;BEGIN;b", "[a,ROLLBACK TO s ROLLBACK WORK] [b COMMIT]"),
            ("f BEGIN ATOMIC a;END;b", "[f BEGIN ATOMIC a,END,b COMMIT]"),
        ] {
            let all: Vec<_> = script.split(';').map(str::to_owned).collect();
            let show = |step| match step {
                Step::Transaction { statements, end } => {
                    format!("[{} {end}]", statements.join(","))
                }
                Step::Alone(statement) => statement.to_owned(),
            };
            assert_eq!(steps(&all).into_iter().map(show).collect::<Vec<_>>().join(" "), expected);
        }
    }
}
