//! Finds the certificate that a `pkiCert` call wrote in an earlier run.
//!
//! Its parts may be in the destination and in any file of `writeToFile`, and only an evaluation
//! yields those paths. So the template is first evaluated with placeholders, which are never
//! written.

use std::path::{Path, PathBuf};

use crate::dependency::{Bundle, Data, Dependencies, Query, Stop};
use crate::files;
use crate::template::{Lookup, Rendered, Template};

/// `None` unless `query` is a new `pkiCert` call, and the files have every part that it uses.
pub(super) fn restore(
    template: &Template,
    query: &Query,
    dependencies: &Dependencies,
    lookup: Lookup<'_>,
) -> Result<Option<Bundle>, Stop> {
    let Query::Certificate(_, parameters, Some(destination)) = query else { return Ok(None) };
    if dependencies.is_active(query) {
        return Ok(None);
    }
    let mut render = |bundle: &Bundle| {
        let outcome = template.render(&mut |other| match &other {
            _ if other == *query => Ok(Data::Certificate(bundle.clone())),
            _ if dependencies.is_active(&other) => lookup(other),
            Query::Certificate(..) => Ok(Data::Certificate(Bundle::default().filled_with("other"))),
            // Its parameters may contain a placeholder.
            Query::Write(..) => Err(Stop::Invalid(String::new())),
            _ => lookup(other),
        });
        match outcome {
            Err(Stop::Pending) => Err(Stop::Pending),
            outcome => Ok(outcome.ok()),
        }
    };
    let paths = match render(&Bundle::default().filled_with(PLACEHOLDER))? {
        Some(rendered) => with_placeholder(&rendered, destination),
        None => vec![destination.clone()],
    };
    let texts = paths.iter().filter_map(|path| files::read_destination(path).ok());
    let Some(found) = Bundle::find(texts, parameters) else { return Ok(None) };
    let filled = found.clone().filled_with(PLACEHOLDER);
    if filled == found {
        return Ok(Some(found));
    }
    let is_sufficient = match (render(&found)?, render(&filled)?) {
        (Some(without), Some(with)) => without == with,
        _ => false,
    };
    Ok(is_sufficient.then_some(found))
}

fn with_placeholder(rendered: &Rendered, destination: &Path) -> Vec<PathBuf> {
    let extra = rendered.files.iter().map(|file| (file.path.as_path(), &file.contents));
    let all = [(destination, &rendered.contents)].into_iter().chain(extra);
    let used = all.filter(|(_, contents)| String::from_utf8_lossy(contents).contains(PLACEHOLDER));
    used.map(|(path, _)| path.to_owned()).collect()
}

const PLACEHOLDER: &str = "pkiCert-placeholder";
