//! Rules that the compiler does not enforce: public items, imports, file sizes, dependencies and
//! their licences, comparisons of secrets, deprecated items, behavior that depends on strings,
//! terminology, and the paths, links, topics, commands, examples and limits in the manual.

mod api;
mod architecture;
mod assertions;
mod commands;
mod dependencies;
mod deprecations;
mod files;
mod imports;
mod layers;
mod limits;
mod links;
mod secrets;
mod strings;
mod targets;
mod topics;
mod words;

use std::path::Path;

use anyhow::{Context, bail};
use serde_json::Value;

use crate::{docs, step};
pub(crate) use api::check_release;
pub(crate) use files::without_tests;

/// Checks every rule and reports all violations.
///
/// # Errors
/// There is a breach.
pub(crate) fn run() -> anyhow::Result<()> {
    println!("\n== tidy");
    let metadata = cargo_metadata(&step::root(), "--locked")?;
    let mut breaches = Vec::new();
    imports::check(&metadata, &mut breaches);
    dependencies::check(&metadata, &mut breaches);
    targets::check(&metadata, &mut breaches)?;
    let manifest = std::fs::read_to_string(step::root().join("Cargo.toml"))?;
    assertions::check(&manifest, &metadata, &mut breaches)?;
    api::check(&step::root(), &metadata, &mut breaches)?;
    files::check(&step::root(), &mut breaches)?;
    deprecations::check(&step::root(), &mut breaches)?;
    layers::check(&step::root(), &mut breaches)?;
    secrets::check(&step::root(), &mut breaches)?;
    strings::check(&step::root(), &mut breaches)?;
    words::check(&step::root(), &mut breaches)?;
    architecture::check(&step::root(), &metadata, &mut breaches)?;
    commands::check(&step::root(), &mut breaches)?;
    docs::check(&step::root(), &mut breaches)?;
    limits::check(&step::root(), &mut breaches)?;
    links::check(&step::root(), &mut breaches)?;
    topics::check(&step::root(), &mut breaches)?;
    if breaches.is_empty() {
        println!("== tidy: ok");
        return Ok(());
    }
    for breach in &breaches {
        println!("tidy: {breach}");
    }
    bail!("{} tidy rule(s) broken", breaches.len())
}

/// Describes our own packages, which needs no download.
pub(crate) fn metadata() -> anyhow::Result<Value> {
    metadata_of(&step::root())
}

fn metadata_of(workspace: &Path) -> anyhow::Result<Value> {
    cargo_metadata(workspace, "--no-deps")
}

fn cargo_metadata(workspace: &Path, flag: &str) -> anyhow::Result<Value> {
    let output = step::cargo(&["metadata", "--format-version", "1", flag])
        .current_dir(workspace)
        .output()
        .context("cargo metadata cannot be started")?;
    if !output.status.success() {
        bail!("cargo metadata failed: {}", String::from_utf8_lossy(&output.stderr));
    }
    serde_json::from_slice(&output.stdout).context("cargo metadata printed no JSON")
}

/// The packages of this workspace.
pub(crate) fn own_packages(metadata: &Value) -> impl Iterator<Item = &Value> {
    packages(metadata).filter(|package| package["source"].is_null())
}

fn packages(metadata: &Value) -> impl Iterator<Item = &Value> {
    metadata["packages"].as_array().into_iter().flatten()
}

fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap_or_default()
}
