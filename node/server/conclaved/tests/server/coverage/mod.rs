//! Runs each claim of each built-in engine's `Coverage` on a whole core, in memory.
//!
//! A new engine needs an entry in [`samples`]. Each test reports the failures of all engines.

mod claims;
mod managed_keys;
mod samples;

mod router_defaults;
mod webhook;

// Support code.
mod hosts;
mod site;

use std::panic::{AssertUnwindSafe, catch_unwind};

use conclave_mount::internal::Coverage;

use samples::Sample;
use site::{Site, Subject};

#[test]
fn every_engine_has_a_coverage_and_a_sample() {
    for_each_engine(|_, _, coverage| {
        // A new feature does not compile here until it has a test below.
        let Coverage {
            trash: _,
            restore: _,
            promotion: _,
            history: _,
            sync: _,
            pause: _,
            password_check: _,
            managed_keys: _,
        } = coverage;
    });
}

#[test]
fn trash() {
    for_each_engine(|site, sample, coverage| claims::trash(site, sample, coverage.trash));
}

#[test]
fn restore() {
    for_each_engine(|site, sample, coverage| claims::restore(site, sample, coverage.restore));
}

#[test]
fn promotion() {
    for_each_engine(|site, sample, coverage| claims::promotion(site, sample, coverage.promotion));
}

#[test]
fn history() {
    for_each_engine(|site, sample, coverage| claims::history(site, sample, coverage.history));
}

#[test]
fn sync() {
    for_each_engine(|site, sample, coverage| claims::sync(site, sample, coverage.sync));
}

#[test]
fn pause() {
    for_each_engine(|site, _, coverage| claims::pause(site, coverage.pause));
}

#[test]
fn password_check() {
    for_each_engine(|site, sample, coverage| {
        claims::password_check(site, sample, coverage.password_check);
    });
}

#[test]
fn managed_keys() {
    for_each_engine(|site, _, coverage| managed_keys::check(site, coverage.managed_keys));
}

/// Calls `check` with a new cluster for each engine, on which its sample's `setup` has run.
fn for_each_engine(check: impl Fn(&Site, &Sample, Coverage)) {
    let subjects = Subject::all();
    assert!(subjects.len() >= 20, "only {} engines were found", subjects.len());
    let mut failures = Vec::new();
    for subject in subjects {
        let name = subject.name();
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            let coverage = subject.engine.coverage().expect("it needs `.covering(..)`");
            let sample = samples::of(&name).expect("it needs an entry in samples.rs");
            let site = Site::new(subject);
            (sample.setup)(&site);
            check(&site, &sample, coverage);
        }));
        if let Err(panic) = outcome {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or(panic.downcast_ref::<&str>().copied());
            failures.push(format!("{name}: {}", text.unwrap_or_default()));
        }
    }
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}
