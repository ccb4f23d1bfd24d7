//! Random numbers and orders.

use super::{Function, ok};

pub(super) const ALL: &[Function] = &[
    ("sprig_randInt", 2, |a| match (a.int(0)?, a.int(1)?) {
        (start, end) if start < end => ok(start.wrapping_add_unsigned(below(end.abs_diff(start))?)),
        _ => Err("the range is empty".into()),
    }),
    ("sprig_shuffle", 1, |a| {
        let mut characters: Vec<char> = a.text(0)?.chars().collect();
        for index in 1..characters.len() {
            characters.swap(index, below(index as u64 + 1)? as usize);
        }
        ok(String::from_iter(characters))
    }),
];

pub(super) fn bytes<const N: usize>() -> Result<[u8; N], String> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| error.to_string())?;
    Ok(bytes)
}

/// Taking 128 bits makes the modulo bias negligible.
fn below(limit: u64) -> Result<u64, String> {
    Ok((u128::from_le_bytes(bytes()?) % u128::from(limit)) as u64)
}
