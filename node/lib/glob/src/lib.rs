//! Glob matching for allow-lists and filters. It is a crate because clients may not import the
//! server's crates. Engines use it through `conclave_mount::pattern`.

/// Whether all of `text` matches `glob`, in which `*` matches any characters, including `/`.
/// Nothing else is special, and `*` cannot be escaped. Takes linear time.
pub fn matches_glob(glob: &str, text: &str) -> bool {
    let mut parts = glob.split('*');
    let Some(rest) = parts.next().and_then(|first| text.strip_prefix(first)) else { return false };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    let rest = parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1));
    rest.is_some_and(|rest| rest.ends_with(last))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn a_star_matches_any_characters_at_any_position() {
        for (text, globs) in [
            ("", &["*"][..]),
            ("abc", &["abc", "a*", "*c", "a*c"]),
            ("a-b-c", &["a*b*c"]),
            ("a-b-b-c", &["a*b*c"]),
            ("app-ro", &["*", "app-ro", "app*", "*ro", "a*-*o", "*p*p*"]),
        ] {
            for glob in globs {
                assert!(matches_glob(glob, text), "{glob} {text}");
            }
        }
    }

    #[test]
    fn literal_parts_must_cover_the_rest_in_order_and_without_overlap() {
        for (text, globs) in [
            ("a", &["a*a"][..]),
            ("aba", &["ab*ba"]),
            ("abcd", &["abc"]),
            ("acb", &["a*b*c"]),
            ("a-c", &["a*b*c"]),
            ("app-ro", &["", "app", "app-r*ro", "*p*p*p*", "b*"]),
        ] {
            for glob in globs {
                assert!(!matches_glob(glob, text), "{glob} {text}");
            }
        }
    }

    fn naive_glob(glob: &[char], text: &[char]) -> bool {
        match glob {
            [] => text.is_empty(),
            ['*', rest @ ..] => (0..=text.len()).any(|skip| naive_glob(rest, &text[skip..])),
            [first, rest @ ..] => text.first() == Some(first) && naive_glob(rest, &text[1..]),
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 2000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default()
        })]

        #[test]
        fn globs_agree_with_a_naive_matcher(glob in "[aé*]{0,6}", text in "[aé*]{0,6}") {
            let chars = |text: &str| text.chars().collect::<Vec<_>>();
            prop_assert_eq!(matches_glob(&glob, &text), naive_glob(&chars(&glob), &chars(&text)));
        }
    }
}
