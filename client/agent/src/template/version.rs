//! Semantic versions and constraints, in the lenient syntax that Sprig accepts.

use std::cmp::Ordering;
use std::fmt;
use std::sync::LazyLock;

use regex::Regex;

#[derive(Clone, Default, PartialEq)]
pub(super) struct Version {
    pub(super) numbers: [u64; 3],
    pub(super) prerelease: String,
    pub(super) metadata: String,
    pub(super) original: String,
    /// How many numbers precede the first that is omitted or a wildcard.
    given: usize,
}

impl Version {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let numbers = text.split(['-', '+']).next()?;
        Self::parse_pattern(text).filter(|_| !numbers.contains(WILDCARDS))
    }

    fn parse_pattern(text: &str) -> Option<Self> {
        let found = VERSION.captures(text)?;
        let part = |index| found.get(index).map_or("", |it| it.as_str()).to_owned();
        let (prerelease, metadata, original) = (part(2), part(3), text.to_owned());
        let mut version = Self { prerelease, metadata, original, ..Self::default() };
        for number in found[1].split('.').take_while(|it| !it.starts_with(WILDCARDS)) {
            version.numbers[version.given] = number.parse().ok()?;
            version.given += 1;
        }
        Some(version)
    }

    /// Raises one number. The next patch of a prerelease is its release.
    pub(super) fn increment(&self, index: usize) -> Self {
        let mut next = Self { numbers: self.numbers, given: 3, ..Self::default() };
        let step = u64::from(index < 2 || self.prerelease.is_empty());
        next.numbers[index] = next.numbers[index].saturating_add(step);
        next.numbers[index + 1..].fill(0);
        next.original = format!("{}{next}", if self.original.starts_with('v') { "v" } else { "" });
        next
    }

    /// Semantic Versioning 2.0.0, section 11.
    pub(super) fn compare(&self, other: &Self) -> Ordering {
        let key = |version: &Self| {
            let identifier = |text: &str| text.parse::<u64>().map_err(|_| text.to_owned());
            let prerelease: Vec<_> = version.prerelease.split('.').map(identifier).collect();
            (version.numbers, version.prerelease.is_empty(), prerelease)
        };
        key(self).cmp(&key(other))
    }

    /// Checks constraints such as `>= 1.2, < 3 || ^4.1`. `None` if they are malformed.
    pub(super) fn satisfies(&self, constraints: &str) -> Option<bool> {
        let mut is_satisfied = false;
        for group in RANGE.replace_all(constraints, ">=$1 <=$2").split("||") {
            let (mut rest, mut bounds) = (group.trim(), Vec::new());
            while !rest.is_empty() || bounds.is_empty() {
                let (all, [operator, bound]) = CONSTRAINT.captures(rest)?.extract();
                bounds.push((operator, Self::parse_pattern(bound)?));
                rest = &rest[all.len()..];
            }
            // A prerelease matches only constraints that name one.
            let is_eligible = self.prerelease.is_empty()
                || bounds.iter().any(|(_, bound)| !bound.prerelease.is_empty());
            is_satisfied |= is_eligible && bounds.iter().all(|(it, bound)| self.meets(it, bound));
        }
        Some(is_satisfied)
    }

    fn meets(&self, operator: &str, bound: &Self) -> bool {
        let order = self.compare(bound);
        let leading = |count: usize| self.numbers[..count].cmp(&bound.numbers[..count]);
        // `1.2` stands for every patch of that version.
        let loose = if bound.given == 3 { order } else { leading(bound.given) };
        let fixed = match operator {
            ">" => return loose.is_gt() || (bound.given == 0 && order.is_gt()),
            "<" => return order.is_lt(),
            ">=" | "=>" => return order.is_ge(),
            "<=" | "=<" => return loose.is_le(),
            "!=" => return loose.is_ne(),
            "~" | "~>" if bound.given == 3 && bound.numbers == [0; 3] => 0,
            "~" | "~>" => bound.given.min(2),
            "^" => bound.given.min(1 + bound.numbers.iter().take_while(|it| **it == 0).count()),
            _ => return loose.is_eq() && order.is_ge(),
        };
        order.is_ge() && leading(fixed).is_eq()
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.numbers;
        write!(f, "{major}.{minor}.{patch}")?;
        let suffixes = [('-', &self.prerelease), ('+', &self.metadata)].into_iter();
        suffixes.filter(|it| !it.1.is_empty()).try_for_each(|(mark, it)| write!(f, "{mark}{it}"))
    }
}

const WILDCARDS: [char; 3] = ['x', 'X', '*'];

static VERSION: LazyLock<Regex> = LazyLock::new(|| {
    let (number, names) = ("(?:[0-9]+|[xX*])", r"([0-9A-Za-z-]+(?:\.[0-9A-Za-z-]+)*)");
    pattern(&format!(r"^v?({number}(?:\.{number}){{0,2}})(?:-{names})?(?:\+{names})?$"))
});

static CONSTRAINT: LazyLock<Regex> =
    LazyLock::new(|| pattern(r"^(!=|[<>]=?|=[<>]?|~>?|\^|) *([0-9A-Za-z.*+-]+)[ ,]*"));

static RANGE: LazyLock<Regex> = LazyLock::new(|| pattern(r"([^ ,|]+) +- +([^ ,|]+)"));

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("the pattern is valid")
}
