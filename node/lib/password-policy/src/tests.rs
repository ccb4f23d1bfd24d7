use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Mutex;

use super::*;

const LOWER: &str = "abcdefghijklmnopqrstuvwxyz";

/// Returns the same bytes in every run: the hashes of a growing input.
#[derive(Default)]
struct FixedRng(Mutex<DefaultHasher>);

impl Rng for FixedRng {
    fn fill(&self, out: &mut [u8]) {
        let mut hasher = self.0.lock().unwrap();
        for chunk in out.chunks_mut(8) {
            hasher.write_u8(0);
            chunk.copy_from_slice(&hasher.finish().to_le_bytes()[..chunk.len()]);
        }
    }
}

fn policy(text: &str) -> PasswordPolicy {
    PasswordPolicy::parse(text).unwrap_or_else(|error| panic!("{error}"))
}

fn strict() -> PasswordPolicy {
    policy(
        &format!(
            "length = 20\n\
         rule \"charset\" {{ charset = \"{LOWER}\" min-chars = 1 }}\n\
         rule \"charset\" {{\n charset = \"ABCDEFGHIJKLMNOPQRSTUVWXYZ\"\n min-chars = 2\n}}\n\
         rule \"charset\" {{ charset = \"0123456789\" \n min-chars = 3 }}\n\
         rule \"charset\" {{ charset = \"!@#\\\\\" }}\n"
        )
        .replace("\" min-chars", "\"\n min-chars"),
    )
}

#[test]
fn a_password_satisfies_every_rule() {
    let (strict, rng) = (strict(), FixedRng::default());
    strict.check(&rng).unwrap();
    for _ in 0..500 {
        let password = strict.generate(&rng).unwrap();
        let count = |is: fn(&char) -> bool| password.chars().filter(is).count();
        assert_eq!(password.chars().count(), 20);
        assert!(count(char::is_ascii_lowercase) >= 1);
        assert!(count(char::is_ascii_uppercase) >= 2);
        assert!(count(char::is_ascii_digit) >= 3);
        assert!(password.chars().all(|c| c.is_ascii_alphanumeric() || "!@#\\".contains(c)));
    }
}

#[test]
fn json_and_hcl_are_equivalent() {
    let both = [
        r#"{"length": 8, "rule": {"charset": {"charset": "abc", "min-chars": 1}}}"#,
        r#"{"length": "8", "rule": [{"charset": [{"charset": "cab", "min-chars": "1"}]}]}"#,
        "length = 8\nrule \"charset\" {\n charset = \"abcabc\"\n min-chars = 1\n}",
    ];
    let first = policy(both[0]);
    assert!(both.iter().all(|text| policy(text) == first));
    assert_eq!((first.length, first.chars.len(), first.minima.as_slice()), (8, 3, &[1][..]));
}

/// All 65 valid passwords are drawn about equally often. Placing a rule's characters first would
/// fail this test.
#[test]
fn passwords_are_uniform() {
    let text = "length = 4\nrule \"charset\" {\n charset = \"abc\"\n}\n\
                rule \"charset\" {\n charset = \"a\"\n min-chars = 1\n}";
    let (policy, rng) = (policy(text), FixedRng::default());
    let mut counts: BTreeMap<String, u32> = BTreeMap::new();
    for _ in 0..65_000 {
        *counts.entry(policy.generate(&rng).unwrap().to_string()).or_default() += 1;
    }
    assert_eq!(counts.len(), 81 - 16);
    let mean = 65_000.0 / 65.0;
    // Chi-squared with 64 degrees of freedom exceeds 112 once in 5,000 runs. The seed is fixed.
    let chi: f64 = counts.values().map(|n| (f64::from(*n) - mean).powi(2) / mean).sum();
    assert!(chi < 112.0, "{chi}");
}

/// A bound that does not divide 2^16 causes no modulo bias.
#[test]
fn draws_are_uniform() {
    let rng = FixedRng::default();
    let mut draws = Draws::new(&rng, 40_000);
    let below = (0..100_000).filter(|_| draws.next() < 20_000).count();
    // Plain modulo would put two thirds of them here.
    assert!((49_000..51_000).contains(&below), "{below}");
}

#[test]
fn a_pin_policy_is_accepted_and_an_improbable_one_refused() {
    let rng = FixedRng::default();
    let digits = policy("length = 8\nrule \"charset\" {\n charset = \"0123456789\"\n}");
    digits.check(&rng).unwrap();
    let text = format!(
        "length = 20\nrule \"charset\" {{\n charset = \"{LOWER}\"\n}}\n\
         rule \"charset\" {{\n charset = \"0\"\n min-chars = 15\n}}"
    );
    let narrow = policy(&text);
    assert!(narrow.check(&rng).unwrap_err().to_string().contains("too hard to satisfy"));
    // Generation is bounded even for such a policy.
    assert_eq!(narrow.generate(&rng).unwrap_err().code, ErrorCode::Busy);
}

#[test]
fn invalid_policies_are_refused() {
    let rule = "rule \"charset\" {\n charset = \"abc\"\n}";
    let cases = [
        String::new(),
        "length = 8".into(),
        rule.into(),
        format!("length = 3\n{rule}"),
        format!("length = 101\n{rule}"),
        format!("length = -8\n{rule}"),
        format!("length = 8.5\n{rule}"),
        format!("length = 8\nlength = 9\n{rule}"),
        format!("length = 8\nlenght = 9\n{rule}"),
        "length = 8\nrule \"other\" {\n charset = \"abc\"\n}".into(),
        "length = 8\nrule \"charset\" {\n charset = \"\"\n}".into(),
        "length = 8\nrule \"charset\" {\n min-chars = 1\n}".into(),
        "length = 8\nrule \"charset\" {\n charset = 5\n}".into(),
        "length = 8\nrule \"charset\" {\n charset = \"a\\tb\"\n}".into(),
        "length = 8\nrule \"charset\" {\n charset = \"a\u{200b}b\"\n}".into(),
        "length = 8\nrule \"charset\" {\n charset = \"abc\"\n min-chars = 9\n}".into(),
        "length = 8\nrule \"charset\" {\n charset = \"abc\"\n min = 1\n}".into(),
        "length = 8\nrule = 5".into(),
        "length = 8\nrule \"charset\" \"x\" {\n charset = \"abc\"\n}".into(),
        format!("length = 8\n{}", format!("{rule}\n").repeat(RULES_MAX + 1)),
    ];
    for text in cases {
        assert!(PasswordPolicy::parse(&text).is_err(), "{text}");
    }
}
