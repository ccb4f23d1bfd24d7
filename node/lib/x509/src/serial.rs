//! Certificate serial numbers.

use std::fmt;

use der::asn1::{Int, Uint};
use der::{Decode, Encode};

/// A serial number: big-endian, without leading zeros. It is displayed as `0a:1b`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Serial(Vec<u8>);

impl Serial {
    /// Reads a big-endian number.
    pub fn new(bytes: &[u8]) -> Self {
        let start = bytes.iter().position(|byte| *byte != 0);
        Self(start.map_or_else(|| vec![0], |start| bytes[start..].to_vec()))
    }

    /// Parses hexadecimal digits, which colons or hyphens may separate.
    pub fn from_hex(text: &str) -> Option<Self> {
        let digits = text.trim().replace([':', '-'], "");
        if !(1..=DIGITS_MAX).contains(&digits.len()) {
            return None;
        }
        Some(Self::new(&hex::decode("0".repeat(digits.len() % 2) + &digits).ok()?))
    }

    /// Parses decimal digits.
    pub fn from_decimal(text: &str) -> Option<Self> {
        if !(1..=DIGITS_MAX).contains(&text.len()) {
            return None;
        }
        let digits: Option<Vec<u32>> = text.chars().map(|digit| digit.to_digit(10)).collect();
        Some(Self(convert_base(digits?, 10, 256)))
    }

    /// The number in decimal digits.
    pub fn to_decimal(&self) -> String {
        let digits = convert_base(self.0.iter().copied().map(u32::from), 256, 10);
        digits.iter().map(|digit| char::from(b'0' + digit)).collect()
    }

    /// The big-endian number.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn from_int(int: &Int) -> crate::Result<Self> {
        if int.as_bytes().len() > DIGITS_MAX / 2 {
            return Err(crate::Error::new("a serial number is longer than 64 bytes"));
        }
        Ok(Self::new(int.as_bytes()))
    }

    pub(crate) fn to_int(&self) -> der::Result<Int> {
        Int::from_der(&Uint::new(&self.0)?.to_der()?)
    }
}

impl fmt::Display for Serial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&colon_hex(&self.0))
    }
}

/// Formats bytes as `0a:1b`.
pub fn colon_hex(bytes: &[u8]) -> String {
    let digit = |value: u8| char::from(b"0123456789abcdef"[usize::from(value)]);
    bytes.iter().flat_map(|byte| [':', digit(byte >> 4), digit(byte & 15)]).skip(1).collect()
}

fn convert_base(digits: impl IntoIterator<Item = u32>, from: u32, to: u32) -> Vec<u8> {
    let mut result = vec![0_u8];
    for mut carry in digits {
        for digit in &mut result {
            carry += u32::from(*digit) * from;
            (*digit, carry) = ((carry % to) as u8, carry / to);
        }
        while carry > 0 {
            result.push((carry % to) as u8);
            carry /= to;
        }
    }
    result.reverse();
    result
}

/// RFC 5280 allows 20 bytes; some CAs exceed that.
const DIGITS_MAX: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_notations_give_one_number() {
        for number in [0, 9, 255, 256, 0xabc, u128::MAX] {
            let serial = Serial::new(&number.to_be_bytes());
            assert_eq!(serial.to_decimal(), number.to_string());
            assert_eq!(Serial::from_decimal(&number.to_string()).unwrap(), serial);
            for text in [format!("{number:X}"), format!("00-{serial}")] {
                assert_eq!(Serial::from_hex(&text).unwrap(), serial);
            }
        }
        assert_eq!(["", ":", "xy", "é"].map(Serial::from_hex), [None, None, None, None]);
    }
}
