//! Counts verdicts by application and cause, in bounded memory.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The requests of all logs.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Requests {
    pub(crate) records: u64,
    pub(crate) accepted: u64,
    pub(crate) failed_in_vault: u64,
    pub(crate) excluded: u64,
    pub(crate) refused: Vec<Group>,
    pub(crate) not_judged: Vec<Group>,
}

/// An application's requests to one route that have the same verdict.
#[derive(Debug, Serialize)]
pub(crate) struct Group {
    #[serde(flatten)]
    pub(crate) key: Key,
    pub(crate) count: u64,
    pub(crate) examples: BTreeSet<String>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Key {
    pub(crate) application: String,
    pub(crate) cause: String,
    pub(crate) message: String,
    route: String,
}

/// The target's verdict on a request that it does not simply accept.
#[derive(Deserialize)]
pub(super) struct Objection {
    /// `false` if the outcome is unknown.
    pub(super) refused: bool,
    pub(super) cause: String,
    pub(super) message: String,
    pub(super) route: Option<String>,
}

/// The requests with an objection, by whether they are refused.
#[derive(Default)]
pub(super) struct Tally([BTreeMap<Key, (u64, BTreeSet<String>)>; 2]);

impl Tally {
    /// `request` is an operation and a path.
    pub(super) fn add(
        &mut self,
        application: &str,
        request: &str,
        objection: Objection,
        count: u64,
    ) {
        let Objection { refused, cause, message, route } = objection;
        let request = shortened(&without_tokens(request));
        let route = route.unwrap_or_else(|| {
            let path = request.split_once(' ').unwrap_or_default().1;
            path.split_inclusive('/').take(2).collect()
        });
        let [application, message, route] = [application, &message, &route].map(shortened);
        let (groups, mut key) =
            (&mut self.0[usize::from(refused)], Key { application, cause, message, route });
        if groups.len() >= GROUPS_MAX && !groups.contains_key(&key) {
            let (application, message) = ("(others)".into(), TOO_MANY.into());
            key = Key { application, message, route: String::new(), ..key };
        }
        let (total, examples) = groups.entry(key).or_default();
        *total += count;
        if examples.len() < EXAMPLES_MAX {
            examples.insert(request);
        }
    }

    pub(super) fn complete(self, counts: Requests) -> Requests {
        let group = |(key, (count, examples))| Group { key, count, examples };
        let [not_judged, refused] = self.0.map(|groups| groups.into_iter().map(group).collect());
        Requests { refused, not_judged, ..counts }
    }
}

/// Vault does not hash paths, and old clients send tokens in them.
fn without_tokens(path: &str) -> String {
    let route = TOKEN_ROUTES.iter().find_map(|route| Some(path.find(route)? + route.len()));
    if let Some(end) = route {
        return format!("{}TOKEN", &path[..end]);
    }
    let is_token =
        |it: &str| it.len() >= 26 && TOKEN_PREFIXES.iter().any(|start| it.starts_with(start));
    Vec::from_iter(path.split('/').map(|it| if is_token(it) { "TOKEN" } else { it })).join("/")
}

fn shortened(text: &str) -> String {
    let end = text.char_indices().map(|(start, _)| start).find(|start| *start >= TEXT_BYTES_MAX);
    end.map_or_else(|| text.to_owned(), |end| format!("{}...", &text[..end]))
}

const TOKEN_ROUTES: [&str; 4] =
    ["auth/token/lookup/", "auth/token/renew/", "auth/token/revoke/", "auth/token/revoke-orphan/"];
const TOKEN_PREFIXES: [&str; 5] = ["hvs.", "hvb.", "hvr.", "s.", "b."];
const TOO_MANY: &str = "the report is full; resolve or exclude the other findings, and run again";
const GROUPS_MAX: usize = 5_000;
const EXAMPLES_MAX: usize = 5;
const TEXT_BYTES_MAX: usize = 300;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_is_bounded_and_has_no_token() {
        let mut tally = Tally::default();
        for application in 0..GROUPS_MAX {
            for path in ["a/auth/token/renew/canary", "kv/hvs.canary0123456789abcdefgh"] {
                let (cause, message) = ("route".into(), String::new());
                let objection = Objection { refused: true, cause, message, route: None };
                tally.add(&application.to_string(), &format!("read {path}"), objection, 1);
            }
        }
        let groups = tally.complete(Requests::default()).refused;
        assert_eq!(groups.len(), GROUPS_MAX + 1);
        assert_eq!(groups.iter().map(|group| group.count).sum::<u64>(), 2 * GROUPS_MAX as u64);
        assert!(!format!("{groups:?}").contains("canary"));
    }
}
