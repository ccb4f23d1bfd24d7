//! Compares KV secrets, with their metadata and every readable version.

use serde_json::value::RawValue;

use super::compare::{self, MISSING, differs};
use crate::kv::is_same;
use crate::objects::walk;
use crate::pass::{Outcome, Pass};
use crate::{Error, fields};

pub(super) async fn compare(pass: &Pass<'_>, mount: &str, version: u8) -> Result<(), Error> {
    if version == 1 {
        return pass.each(walk(pass, mount).await?, async |path| value(pass, path).await).await;
    }
    compare::all(pass, mount, std::iter::once("config")).await?;
    let root = format!("{mount}metadata/");
    let below = |route: &str, path: &str| format!("{mount}{route}{}", &path[root.len()..]);
    let mut paths = walk(pass, &root).await?;
    paths.retain(|path| !["", "data/"].iter().any(|route| pass.excludes(&below(route, path))));
    pass.each(paths, async |path| versions(pass, path, &below("data/", path)).await).await
}

async fn value(pass: &Pass<'_>, path: &str) -> Result<Outcome, Error> {
    let source = pass.source.read::<Box<RawValue>>(path).await?;
    Ok(match pass.target.read::<Box<RawValue>>(path).await? {
        target if is_equal(source.as_deref(), target.as_deref()) => Outcome::Equal,
        None => differs(MISSING),
        Some(_) => differs("the value differs"),
    })
}

async fn versions(pass: &Pass<'_>, path: &str, data: &str) -> Result<Outcome, Error> {
    let (source, target) = (pass.source.object(path).await?, pass.target.object(path).await?);
    let outcome = compare::values(source.as_ref(), target.as_ref());
    let (Outcome::Equal, Some(metadata)) = (&outcome, source) else { return Ok(outcome) };
    for number in fields::entries(&metadata["versions"]).filter_map(|(key, _)| key.parse().ok()) {
        let source = pass.source.version(data, number).await?;
        if !is_equal(source.as_deref(), pass.target.version(data, number).await?.as_deref()) {
            return Ok(differs(format!("the value of version {number} differs")));
        }
    }
    Ok(outcome)
}

fn is_equal(source: Option<&RawValue>, target: Option<&RawValue>) -> bool {
    is_same(source.map_or("null", RawValue::get), target.map_or("null", RawValue::get))
}
