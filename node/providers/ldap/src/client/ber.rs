//! The subset of BER that LDAP uses (RFC 4511, section 5.1): one-byte tags and definite lengths.

use std::cell::Cell;

use tokio::io::{AsyncRead, AsyncReadExt};
use zeroize::Zeroizing;

use super::Error;

/// An encoded element, which may hold a password.
pub(super) type Encoded = Zeroizing<Vec<u8>>;

pub(super) fn primitive(tag: u8, content: impl AsRef<[u8]>) -> Encoded {
    constructed(tag, &[content])
}

pub(super) fn string(content: impl AsRef<[u8]>) -> Encoded {
    primitive(STRING, content)
}

pub(super) fn integer(value: u32) -> Encoded {
    // One more bit than the value needs keeps it positive.
    let value = u64::from(value);
    primitive(INTEGER, &value.to_be_bytes()[(value.leading_zeros() as usize - 1) / 8..])
}

pub(super) fn constructed(tag: u8, parts: &[impl AsRef<[u8]>]) -> Encoded {
    let length: usize = parts.iter().map(|part| part.as_ref().len()).sum();
    let mut element = Zeroizing::new(Vec::with_capacity(length + 6));
    if length < 0x80 {
        element.extend([tag, length as u8]);
    } else {
        element.extend([tag, 0x84]);
        element.extend((length as u32).to_be_bytes());
    }
    parts.iter().for_each(|part| element.extend(part.as_ref()));
    element
}

/// Reads the content of one message, if `charge` accepts its size.
pub(super) async fn receive(
    stream: &mut (impl AsyncRead + Unpin),
    charge: impl FnOnce(usize) -> Result<(), Error>,
) -> Result<Vec<u8>, Error> {
    let length = match stream.read_u16().await?.to_be_bytes() {
        [SEQUENCE, short @ 0..=0x7f] => usize::from(short),
        [SEQUENCE, long @ 0x81..=0x84] => {
            let mut digits = [0; 4];
            stream.read_exact(&mut digits[usize::from(0x84 - long)..]).await?;
            number(&digits)
        }
        _ => return Err(Error::malformed()),
    };
    charge(length)?;
    let mut content = vec![0; length];
    stream.read_exact(&mut content).await?;
    Ok(content)
}

/// Consecutive elements.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl Reader<'_> {
    /// The next element's tag and content.
    pub(super) fn any(&mut self) -> Result<(u8, Self), Error> {
        let mut take = |count: usize| self.0.split_off(..count).ok_or_else(Error::malformed);
        let (tag, length) = match *take(2)? {
            [tag, short @ 0..=0x7f] => (tag, usize::from(short)),
            [tag, long @ 0x81..=0x84] => (tag, number(take(usize::from(long - 0x80))?)),
            _ => return Err(Error::malformed()),
        };
        Ok((tag, Self(take(length)?)))
    }

    /// The content of the next element, which must have this tag.
    pub(super) fn take(&mut self, expected: u8) -> Result<Self, Error> {
        let (tag, content) = self.any()?;
        if tag == expected { Ok(content) } else { Err(Error::malformed()) }
    }

    pub(super) fn text(&mut self) -> Result<String, Error> {
        Ok(String::from_utf8_lossy(self.take(STRING)?.0).into_owned())
    }

    pub(super) fn number(&mut self, tag: u8) -> Result<usize, Error> {
        let digits = self.take(tag)?.0;
        if (1..=4).contains(&digits.len()) { Ok(number(digits)) } else { Err(Error::malformed()) }
    }

    /// Calls `read` until no element is left, and subtracts their number from `budget`.
    pub(super) fn all<T>(
        mut self,
        budget: &Cell<usize>,
        read: impl Fn(&mut Self) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        let mut items = Vec::new();
        while !self.0.is_empty() {
            budget.set(budget.get().checked_sub(1).ok_or_else(Error::too_large)?);
            items.push(read(&mut self)?);
        }
        Ok(items)
    }
}

fn number(digits: &[u8]) -> usize {
    digits.iter().fold(0, |value, digit| (value << 8) | usize::from(*digit))
}

pub(super) const BOOLEAN: u8 = 0x01;
pub(super) const INTEGER: u8 = 0x02;
pub(super) const STRING: u8 = 0x04;
pub(super) const ENUMERATED: u8 = 0x0a;
pub(super) const SEQUENCE: u8 = 0x30;
pub(super) const SET: u8 = 0x31;
/// Add the number of a context-specific primitive field.
pub(super) const FIELD: u8 = 0x80;
