//! Parses password policies and generates passwords.
//!
//! ```text
//! length = 20
//! rule "charset" {
//!   charset   = "abcdefghijklmnopqrstuvwxyz"
//!   min-chars = 1
//! }
//! ```
//!
//! Generation uses rejection sampling over the union of all charsets, so all valid passwords are
//! equally likely. Placing each rule's characters first would bias them. A policy that few
//! candidates satisfy is rejected when it is written, which bounds the generation time.

use conclave_base::path::is_plain;
use conclave_base::{EngineError as Error, ErrorCode};
use conclave_hcl::{Body, Item, Value};
use conclave_ports::Rng;
use zeroize::{Zeroize, Zeroizing};

const LENGTH_MIN: usize = 4;
const LENGTH_MAX: usize = 100;
const RULES_MAX: usize = 32;
const CHARSET_CHARS_MAX: usize = 4096;

/// The sample size for validating a policy, and how many candidates must satisfy it.
const TRIALS: u32 = 2048;
const VALID_MIN: u32 = 10;

/// The most candidates per password. If [`VALID_MIN`] of [`TRIALS`] are valid, the chance that all
/// of them fail is about 1 in 10^34.
const ATTEMPTS_MAX: u32 = 16_384;

/// A parsed password policy.
#[derive(Debug, PartialEq, Eq)]
pub struct PasswordPolicy {
    length: usize,
    /// The sorted union of all charsets.
    chars: Vec<char>,
    /// For each character, a bit set of the rules that contain it.
    rules: Vec<u32>,
    /// Each rule's `min-chars`.
    minima: Vec<usize>,
}

/// Why a policy is invalid. It may quote the policy, which is not secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("failed to parse password policy: {0}")]
pub struct PasswordPolicyError(String);

fn bad(message: impl Into<String>) -> PasswordPolicyError {
    PasswordPolicyError(message.into())
}

struct Charset {
    chars: Vec<char>,
    min: usize,
}

impl PasswordPolicy {
    /// Parses HCL or JSON, and rejects unknown fields.
    pub fn parse(text: &str) -> Result<Self, PasswordPolicyError> {
        let body = conclave_hcl::parse(text).map_err(|error| bad(error.to_string()))?;
        let (mut length, mut charsets) = (None, Vec::new());
        for item in &body.items {
            match item.keys_text().as_slice() {
                ["length"] if length.is_none() => length = Some(integer(item, "length")?),
                ["rule", ..] => rules(item, &mut charsets)?,
                _ => return Err(unrecognized(item)),
            }
        }
        let length = length.ok_or_else(|| bad("'length' is required"))?;
        Self::new(length, charsets)
    }

    fn new(length: usize, charsets: Vec<Charset>) -> Result<Self, PasswordPolicyError> {
        if !(LENGTH_MIN..=LENGTH_MAX).contains(&length) {
            return Err(bad(format!("'length' must be from {LENGTH_MIN} to {LENGTH_MAX}")));
        }
        if charsets.is_empty() || charsets.len() > RULES_MAX {
            return Err(bad(format!("a password policy must have 1 to {RULES_MAX} rules")));
        }
        let minima: Vec<usize> = charsets.iter().map(|charset| charset.min).collect();
        if minima.iter().any(|min| *min > length) {
            return Err(bad("a rule's 'min-chars' exceeds the password length"));
        }
        let mut chars: Vec<char> =
            charsets.iter().flat_map(|set| set.chars.iter().copied()).collect();
        chars.sort_unstable();
        chars.dedup();
        let bits = |char: &char| {
            let counts = |set: &Charset| set.chars.binary_search(char).is_ok();
            (0..).zip(&charsets).fold(0, |bits, (at, set)| bits | (u32::from(counts(set)) << at))
        };
        let rules = chars.iter().map(bits).collect();
        Ok(Self { length, chars, rules, minima })
    }

    /// Checks that passwords can be generated in bounded time.
    pub fn check(&self, rng: &dyn Rng) -> Result<(), PasswordPolicyError> {
        let mut draws = Draws::new(rng, self.chars.len());
        let mut drawn = Vec::with_capacity(self.length);
        let keeps = |_: &u32| {
            self.draw(&mut draws, &mut drawn);
            self.satisfies_rules(&drawn)
        };
        let kept = u32::try_from((0..TRIALS).filter(keeps).count()).unwrap_or(TRIALS);
        drawn.zeroize();
        if kept < VALID_MIN {
            return Err(bad(
                "the rules are too hard to satisfy; lower 'min-chars' or raise 'length'",
            ));
        }
        Ok(())
    }

    /// Generates a password.
    ///
    /// # Errors
    /// `Busy` if no candidate satisfied the rules, which is negligibly rare.
    pub fn generate(&self, rng: &dyn Rng) -> Result<Zeroizing<String>, Error> {
        let mut draws = Draws::new(rng, self.chars.len());
        let mut drawn = Zeroizing::new(Vec::with_capacity(self.length));
        for _ in 0..ATTEMPTS_MAX {
            self.draw(&mut draws, &mut drawn);
            if self.satisfies_rules(&drawn) {
                // Preallocate, because reallocation would leave copies in memory.
                let mut password = Zeroizing::new(String::with_capacity(self.length * 4));
                drawn.iter().for_each(|at| password.push(self.chars[*at]));
                return Ok(password);
            }
        }
        Err(Error::new(
            ErrorCode::Busy,
            "could not generate a password that satisfies all rules; try again",
        ))
    }

    /// Draws a candidate as indexes into `chars`.
    fn draw(&self, draws: &mut Draws<'_>, drawn: &mut Vec<usize>) {
        drawn.clear();
        drawn.extend((0..self.length).map(|_| draws.next()));
    }

    fn satisfies_rules(&self, drawn: &[usize]) -> bool {
        self.minima.iter().enumerate().all(|(rule, min)| {
            drawn.iter().filter(|at| self.rules[**at] & (1 << rule) != 0).count() >= *min
        })
    }
}

/// Uniform numbers below a bound. Rejection sampling of 16-bit values avoids modulo bias.
struct Draws<'a> {
    rng: &'a dyn Rng,
    bound: u32,
    buffer: Zeroizing<[u8; 512]>,
    used: usize,
}

impl<'a> Draws<'a> {
    fn new(rng: &'a dyn Rng, bound: usize) -> Self {
        let bound = u32::try_from(bound).expect("charsets have few characters");
        Self { rng, bound, buffer: Zeroizing::new([0; 512]), used: 512 }
    }

    fn next(&mut self) -> usize {
        let limit = (1 << 16) / self.bound * self.bound;
        loop {
            if self.used == self.buffer.len() {
                self.rng.fill(&mut *self.buffer);
                self.used = 0;
            }
            let number = [self.buffer[self.used], self.buffer[self.used + 1]];
            self.used += 2;
            let number = u32::from(u16::from_be_bytes(number));
            if number < limit {
                return (number % self.bound) as usize;
            }
        }
    }
}

/// Parses `rule "charset" {…}` blocks, or their JSON equivalent, into `charsets`.
fn rules(item: &Item, charsets: &mut Vec<Charset>) -> Result<(), PasswordPolicyError> {
    match item.keys_text().as_slice() {
        [_, "charset"] => each(&item.value, &mut |body| {
            charsets.push(charset(body)?);
            Ok(())
        }),
        [_] => each(&item.value, &mut |body| {
            for inner in &body.items {
                if inner.keys_text() != ["charset"] {
                    return Err(unrecognized(inner));
                }
                each(&inner.value, &mut |body| {
                    charsets.push(charset(body)?);
                    Ok(())
                })?;
            }
            Ok(())
        }),
        _ => Err(unrecognized(item)),
    }
}

/// Visits an object, or each object in a list.
fn each(
    value: &Value,
    take: &mut dyn FnMut(&Body) -> Result<(), PasswordPolicyError>,
) -> Result<(), PasswordPolicyError> {
    if let Some(body) = value.as_object() {
        return take(body);
    }
    let list = value.as_list().ok_or_else(|| bad("a rule must be a block in braces"))?;
    for element in list {
        let body = element.value.as_object();
        take(body.ok_or_else(|| bad("a rule must be a block in braces"))?)?;
    }
    Ok(())
}

fn charset(body: &Body) -> Result<Charset, PasswordPolicyError> {
    let (mut chars, mut min) = (None, None);
    for item in &body.items {
        match item.keys_text().as_slice() {
            ["charset"] if chars.is_none() => {
                let text = item.value.as_str();
                chars = Some(text.ok_or_else(|| bad("'charset' must be a string"))?);
            }
            ["min-chars"] if min.is_none() => min = Some(integer(item, "min-chars")?),
            _ => return Err(unrecognized(item)),
        }
    }
    let text = chars.ok_or_else(|| bad("a rule must have a 'charset'"))?;
    let mut chars: Vec<char> = text.chars().collect();
    let printable = |char: &char| !char.is_control() && is_plain(&char.to_string());
    // A backslash is invalid in a path, but valid in a password.
    if chars.iter().any(|char| *char != '\\' && !printable(char)) {
        return Err(bad("a charset contains a non-printable character"));
    }
    if chars.is_empty() || chars.len() > CHARSET_CHARS_MAX {
        return Err(bad(format!("a charset must have 1 to {CHARSET_CHARS_MAX} characters")));
    }
    chars.sort_unstable();
    chars.dedup();
    Ok(Charset { chars, min: min.unwrap_or_default() })
}

fn integer(item: &Item, name: &str) -> Result<usize, PasswordPolicyError> {
    let number = match &item.value {
        Value::String(text) => text.parse().ok(),
        value => value.as_i64().and_then(|number| usize::try_from(number).ok()),
    };
    number.ok_or_else(|| bad(format!("'{name}' must be a whole number")))
}

fn unrecognized(item: &Item) -> PasswordPolicyError {
    let (line, column) = (item.position.line, item.position.column);
    bad(format!("{line}:{column}: unknown or duplicate key {:?}", item.keys_text().join(" ")))
}

#[cfg(test)]
mod tests;
