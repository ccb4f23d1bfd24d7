//! Compares the statuses for names that do not exist, and for names with unusual characters.

use super::Difference;
use super::area::{Body, Route};
use super::openapi::{Documents, fill};
use super::pair::{Pair, status_difference};
use crate::differential::compare::Response;

/// Uses a name that does not exist, and a malformed one, on a route with a parameter.
pub(super) fn probe_unknown(
    path: &str,
    documents: &Documents,
    pair: &Pair<'_>,
    found: &mut Vec<Difference>,
) -> anyhow::Result<()> {
    // A POST to an object would create it, and one to `sys/` acts on the whole server.
    let is_action = !documents.is_object(path) && !path.starts_with("sys/");
    let methods = ["GET", "DELETE"].into_iter().chain(is_action.then_some("POST"));
    for method in methods.filter(|method| path.contains('{') && documents.serves(method, path)) {
        for (case, name) in [("unknown", "unknown"), ("blank", "un%20known")] {
            let responses = pair.send(method, &fill(path, name), &Body::new())?;
            let id = format!("names/{case}/{method}");
            found
                .extend(status_difference(&responses).map(|text| Difference::new(path, &id, text)));
        }
    }
    Ok(())
}

/// Creates, lists, reads and deletes an object under each unusual name.
pub(super) fn probe_unusual(
    route: &Route,
    documents: &Documents,
    pair: &Pair<'_>,
    found: &mut Vec<Difference>,
) -> anyhow::Result<()> {
    let Some((parent, _)) = route.path.rsplit_once("/{").filter(|_| route.path.ends_with('}'))
    else {
        return Ok(());
    };
    if route.name.is_some() || !documents.serves("DELETE", &route.path) {
        return Ok(());
    }
    pair.send("DELETE", &fill(&route.path, "sample"), &Body::new())?;
    for (case, name) in UNUSUAL {
        let path = fill(&route.path, name);
        let lower = path.to_lowercase();
        let steps = [("POST", &*path), ("LIST", parent), ("GET", &path), ("GET", &lower)];
        for (method, path) in steps {
            let responses = pair.send(method, path, &route.base)?;
            let [theirs, ours] = responses.each_ref().map(listed_name);
            let keys = (method == "LIST" && theirs != ours)
                .then(|| format!("Vault {theirs:?}, Conclave {ours:?}"));
            if let Some(detail) = status_difference(&responses).or(keys) {
                found.push(Difference::new(&route.path, &format!("names/{case}/{method}"), detail));
                break;
            }
            if responses[0].status >= 400 {
                break;
            }
        }
        pair.send("DELETE", &path, &Body::new())?;
    }
    Ok(())
}

/// How a list shows the unusual name. No other name in it has an `x`.
fn listed_name(response: &Response) -> Option<&str> {
    let keys = response.body["data"]["keys"].as_array()?;
    keys.iter().filter_map(|key| key.as_str()).find(|key| key.contains(['x', 'X']))
}

const UNUSUAL: [(&str, &str); 7] = [
    ("mixed", "Xb.c_D-1"),
    ("blank", "x%20y"),
    ("dash", "-x"),
    ("dot", "x."),
    ("at", "x@y"),
    ("accent", "x%C3%A9"),
    ("slash", "x/y"),
];
