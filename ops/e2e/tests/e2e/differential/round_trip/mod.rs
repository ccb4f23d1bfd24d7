//! Round trips: every field of every configuration and role is written to Vault and to Conclave, read
//! back, and updated. The routes and their fields come from both servers' OpenAPI documents.
//!
//! The files in `areas/` supply what OpenAPI cannot: the smallest valid body of each route, sample
//! values, and the intended differences. `area.rs` describes their format. To run one file, set
//! `DIFFERENTIAL_AREA` to its name.

mod area;
mod fields;
mod fixtures;
mod names;
mod openapi;
mod pair;

use std::path::Path;

use anyhow::{Context, ensure};

use crate::differential::server::Server;
use area::Area;
use fixtures::Fixtures;
use openapi::Documents;
use pair::Pair;

/// One way in which the servers differ.
struct Difference {
    /// The route's path in Conclave's OpenAPI document.
    route: String,
    /// `SUBJECT/CASE/ASPECT`, such as `ttl/null/status` or `ttl/set/ttl`.
    id: String,
    detail: String,
}

impl Difference {
    fn new(route: &str, id: &str, detail: String) -> Self {
        Self { route: route.to_owned(), id: id.to_owned(), detail }
    }
}

#[test]
#[ignore = "needs openssl, postgres, slapd, vault"]
fn what_is_written_reads_back_as_from_vault() -> anyhow::Result<()> {
    let directory =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/differential/round_trip/areas");
    let only = std::env::var("DIFFERENTIAL_AREA").ok();
    let selected = AREAS.iter().filter(|name| only.as_deref().is_none_or(|only| only == **name));
    let read = |name: &str| Area::read(&directory.join(format!("{name}.txt")));
    let common = read("common")?;
    let areas = selected.map(|name| read(name)).collect::<anyhow::Result<Vec<_>>>()?;
    ensure!(!areas.is_empty(), "no area has that name");

    let fixtures = Fixtures::start(&areas)?;
    let servers = Server::pair(&fixtures.environment())?;
    let mut pairs = Vec::new();
    for area in &areas {
        let mut pair = Pair::new(&servers, &fixtures.variables);
        area.mounts.iter().try_for_each(|mount| pair.mount(mount))?;
        pairs.push(pair);
    }
    let documents = Documents::fetch(&servers);
    let found = std::thread::scope(|scope| {
        let (common, documents) = (&common, &documents);
        let start = |(area, pair)| scope.spawn(move || run(area, common, documents, pair));
        let threads: Vec<_> = areas.iter().zip(pairs).map(start).collect();
        threads.into_iter().map(|thread| thread.join().expect("it ends")).collect::<Vec<_>>()
    });

    let found: Vec<_> = found.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
    let found: Vec<_> = found.into_iter().flatten().collect();
    let listed = || areas.iter().flat_map(|area| &area.intended);
    let mut faults = Vec::new();
    for difference in &found {
        if !listed().chain(&common.intended).any(|intended| intended.covers(difference)) {
            faults.push(format!("{} {}: {}", difference.route, difference.id, difference.detail));
        }
    }
    for intended in listed().chain(common.intended.iter().filter(|_| only.is_none())) {
        if !found.iter().any(|difference| intended.covers(difference)) {
            faults.push(format!("{} {}: it no longer differs", intended.route, intended.id));
        }
    }
    faults.extend(fixtures.outside_requests());
    ensure!(faults.is_empty(), "{} differences:\n{}", faults.len(), faults.join("\n"));
    Ok(())
}

fn run(
    area: &Area,
    common: &Area,
    documents: &Documents,
    mut pair: Pair<'_>,
) -> anyhow::Result<Vec<Difference>> {
    let mut found = Vec::new();
    for mount in &area.mounts {
        for path in documents.paths_below(&mount.path).filter(|path| !area.skips(path)) {
            let is_listed = mount.routes.iter().any(|route| route.path == path);
            if !is_listed && documents.is_object(path) {
                found.push(Difference::new(
                    path,
                    "object",
                    "it is neither listed nor skipped".into(),
                ));
            }
            names::probe_unknown(path, documents, &pair, &mut found)?;
        }
        for route in &mount.routes {
            let mut trip = fields::RoundTrip::new(mount, route, common, documents, &mut pair);
            found.extend(trip.run().with_context(|| route.path.clone())?);
            names::probe_unusual(route, documents, &pair, &mut found)?;
        }
    }
    Ok(found)
}

const AREAS: [&str; 6] = ["access", "cloud", "core", "databases", "jwt", "pki"];
