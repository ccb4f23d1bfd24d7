//! Compares the user and group names that auth methods report. Only letter case is ignored.

/// Lower-cases a name, except for symbols, such as the Kelvin sign, that would become ordinary
/// letters.
pub fn fold_case(name: &str) -> String {
    let mut folded = String::with_capacity(name.len());
    for part in name.split_inclusive(SIGNS) {
        let letters = part.strip_suffix(SIGNS).unwrap_or(part);
        folded.push_str(&letters.to_lowercase());
        folded.push_str(&part[letters.len()..]);
    }
    folded
}

/// Whether two names identify the same user or group.
pub fn is_same(one: &str, other: &str) -> bool {
    one == other || fold_case(one) == fold_case(other)
}

/// Whether trimming and lower-casing would turn the name into a different one.
pub fn is_ambiguous(name: &str) -> bool {
    name.trim() != name || name.contains(SIGNS)
}

/// The theta symbol, and the Ohm, Kelvin and Angstrom signs.
const SIGNS: [char; 4] = ['\u{3f4}', '\u{2126}', '\u{212a}', '\u{212b}'];

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn only_letter_case_is_ignored() {
        for (one, other) in
            [("Alice", "aLICE"), ("Élodie", "éLODIE"), ("A\u{212a}B ", "a\u{212a}b ")]
        {
            assert!(is_same(one, other), "{one:?}");
        }
        for other in ["karl ", "\tkarl", "karl\u{a0}", "karl\u{3000}", "\u{212a}arl"] {
            assert!(!is_same("karl", other) && is_ambiguous(other), "{other:?}");
        }
        assert!(!is_ambiguous("İbrahim van Straße"));
    }

    /// Fails if a new version of Unicode adds a sign.
    #[test]
    fn no_two_capitals_fold_to_one_letter() {
        let mut seen = BTreeMap::new();
        for capital in ('\0'..=char::MAX).filter(|letter| letter.is_uppercase()) {
            assert_eq!(seen.insert(fold_case(&capital.to_string()), capital), None, "{capital}");
        }
    }
}
