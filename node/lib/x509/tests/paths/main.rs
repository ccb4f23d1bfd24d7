//! Validates each path of `table.txt` for a client and for a server.

#![cfg(test)]

mod table;

use conclave_x509::path::{Budget, Link, Options, Validator};
use table::Case;

const NOW: u64 = 1_800_000_000;

#[test]
fn each_path_has_the_expected_result() {
    let mut failures = Vec::new();
    for case in table::cases(NOW) {
        let callers = [("client", Options::CLIENT), ("server", Options::SERVER)];
        for ((caller, options), expected) in callers.into_iter().zip(case.expected) {
            match validate(&case, options) {
                Ok(()) if expected == "valid" => {}
                Err(cause) if expected != "valid" && cause.contains(expected) => {}
                found => failures.push(format!("{caller}: {} => {found:?}", case.path)),
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn validate(case: &Case, options: Options) -> Result<(), String> {
    let (mut sent, trusted) = (parse(&case.sent)?, parse(&case.trusted)?);
    let validator = Validator::new(sent.remove(0), sent, options, NOW);
    let validator = validator.map_err(|cause| cause.to_string())?;
    if case.trusted.contains(&case.sent[0]) {
        return Ok(());
    }
    let is_revoked = |der: &Vec<u8>| case.revoked.as_ref().is_some_and(|(one, _)| one == der);
    let anchors = trusted.iter().map(|ca| (ca.subject(), ca.der()));
    let found = validator.find(anchors, &mut Budget::default(), |path, anchor, _| {
        let below = path.iter().map(|position| &case.sent[position + 1]);
        (!below.chain([&case.sent[0], &case.trusted[anchor]]).any(is_revoked)).then_some(())
    });
    found.map_err(|cause| cause.to_string())
}

fn parse(all: &[Vec<u8>]) -> Result<Vec<Link<'_>>, String> {
    all.iter().map(|der| Link::parse(der).map_err(|fault| fault.to_string())).collect()
}
