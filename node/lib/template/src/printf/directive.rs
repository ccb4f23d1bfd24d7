//! Parses a format into literal text and directives such as `%-[2]*.3f`.

use super::text::characters;
use super::{Operand, Shape};

pub(super) struct Parser<'a> {
    rest: &'a [u8],
    operands: &'a [Operand],
    /// The operand that is used next.
    next: usize,
    /// Whether the format has an index such as `[2]`. Unused operands are then no error.
    is_reordered: bool,
    has_bad_index: bool,
}

#[derive(Default)]
pub(super) struct Directive<'a> {
    pub(super) flags: Flags,
    /// Error markers, or a percent sign.
    pub(super) text: String,
    pub(super) conversion: Option<(char, &'a Operand)>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Flags {
    pub(super) plus: bool,
    pub(super) minus: bool,
    pub(super) sharp: bool,
    pub(super) space: bool,
    pub(super) zero: bool,
    /// `%#v`
    pub(super) go_syntax: bool,
    /// `%+v`
    pub(super) field_names: bool,
    pub(super) width: usize,
    pub(super) precision: Option<usize>,
}

impl<'a> Parser<'a> {
    pub(super) fn new(format: &'a [u8], operands: &'a [Operand]) -> Self {
        Self { rest: format, operands, next: 0, is_reordered: false, has_bad_index: false }
    }

    /// The text before the next directive.
    pub(super) fn literal(&mut self) -> &'a [u8] {
        self.take_while(|byte| byte != b'%')
    }

    /// `None` at the end of the format.
    pub(super) fn directive(&mut self) -> Option<Directive<'a>> {
        self.rest = self.rest.strip_prefix(b"%")?;
        self.has_bad_index = false;
        let given = self.take_while(|byte| b"+-# 0".contains(&byte));
        let [plus, minus, sharp, space, zero] = b"+-# 0".map(|flag| given.contains(&flag));
        let flags = Flags { plus, minus, sharp, space, zero, ..Flags::default() };
        let mut directive = Directive { flags, ..Directive::default() };
        let mut has_index = self.width(&mut directive);
        if self.rest.len() > 1 && self.skip(b'.') {
            self.has_bad_index |= has_index;
            has_index = self.precision(&mut directive);
        }
        if !has_index {
            self.index();
        }
        let Directive { flags, text, conversion } = &mut directive;
        flags.zero &= !flags.minus;
        match (self.verb(), self.operands.get(self.next)) {
            (None, _) => *text += "%!(NOVERB)",
            (Some('%'), _) => text.push('%'),
            (Some(verb), _) if self.has_bad_index => *text += &format!("%!{verb}(BADINDEX)"),
            (Some(verb), None) => *text += &format!("%!{verb}(MISSING)"),
            (Some(verb), Some(operand)) => {
                if matches!(verb, 'v' | 'w') {
                    flags.go_syntax = std::mem::take(&mut flags.sharp);
                    flags.field_names = std::mem::take(&mut flags.plus);
                }
                (*conversion, self.next) = (Some((verb, operand)), self.next + 1);
            }
        }
        Some(directive)
    }

    pub(super) fn unused(&self) -> &'a [Operand] {
        if self.is_reordered { &[] } else { &self.operands[self.next..] }
    }

    /// Returns whether an index was read that is left for the verb.
    fn width(&mut self, directive: &mut Directive<'_>) -> bool {
        let has_index = self.index();
        if !self.skip(b'*') {
            let width = self.number();
            self.has_bad_index |= has_index && width.is_some();
            directive.flags.width = width.unwrap_or(0);
            return has_index;
        }
        match self.number_from_operand() {
            Some(width) => {
                directive.flags.width = width.unsigned_abs();
                directive.flags.minus |= width < 0;
            }
            None => directive.text += "%!(BADWIDTH)",
        }
        false
    }

    /// Like [`Self::width`].
    fn precision(&mut self, directive: &mut Directive<'_>) -> bool {
        let has_index = self.index();
        if !self.skip(b'*') {
            directive.flags.precision = self.number().or(Some(0));
            return has_index;
        }
        directive.flags.precision = self.number_from_operand().and_then(|it| it.try_into().ok());
        if directive.flags.precision.is_none() {
            directive.text += "%!(BADPREC)";
        }
        false
    }

    /// Returns whether a well-formed index was read.
    fn index(&mut self) -> bool {
        if !self.skip(b'[') {
            return false;
        }
        self.is_reordered = true;
        let end = self.rest.iter().position(|byte| *byte == b']').filter(|_| self.rest.len() > 1);
        let index = end.and_then(|end| decimal(&self.rest[..end]));
        self.rest = &self.rest[end.map_or(0, |end| end + 1)..];
        match index.filter(|index| (1..=self.operands.len()).contains(index)) {
            Some(index) => self.next = index - 1,
            None => self.has_bad_index = true,
        }
        index.is_some()
    }

    /// As in Go, a number that is far too large ends the format.
    fn number(&mut self) -> Option<usize> {
        let digits = self.take_while(|byte| byte.is_ascii_digit());
        let number = decimal(digits);
        if number.is_none() && !digits.is_empty() {
            self.rest = &[];
        }
        number
    }

    fn number_from_operand(&mut self) -> Option<isize> {
        let operand = self.operands.get(self.next)?;
        self.next += 1;
        let Shape::Int(number) = operand.shape else { return None };
        isize::try_from(number).ok().filter(|number| number.unsigned_abs() <= NUMBER_MAX)
    }

    fn verb(&mut self) -> Option<char> {
        let first = characters(&self.rest[..self.rest.len().min(4)]).next()?;
        self.rest = &self.rest[first.map_or(1, char::len_utf8)..];
        Some(first.unwrap_or(char::REPLACEMENT_CHARACTER))
    }

    fn skip(&mut self, byte: u8) -> bool {
        self.rest.strip_prefix(&[byte]).map(|rest| self.rest = rest).is_some()
    }

    fn take_while(&mut self, wanted: impl Fn(u8) -> bool) -> &'a [u8] {
        let (taken, rest) =
            self.rest.split_at(self.rest.iter().take_while(|b| wanted(**b)).count());
        self.rest = rest;
        taken
    }
}

impl Flags {
    /// Fills `text` up to the width, which counts characters.
    pub(super) fn pad(self, text: impl AsRef<[u8]>) -> Vec<u8> {
        let text = text.as_ref();
        let missing = self.width - characters(text).take(self.width).count();
        let fill = vec![if self.zero { b'0' } else { b' ' }; missing];
        if self.minus { [text, &fill[..]].concat() } else { [&fill[..], text].concat() }
    }

    pub(super) fn pad_with_spaces(self, text: impl AsRef<[u8]>) -> Vec<u8> {
        Self { zero: false, ..self }.pad(text)
    }

    pub(super) fn sign(self, is_negative: bool) -> &'static str {
        match self {
            _ if is_negative => "-",
            Self { plus: true, .. } => "+",
            Self { space: true, .. } => " ",
            _ => "",
        }
    }
}

fn decimal(digits: &[u8]) -> Option<usize> {
    let add = |sum: usize, digit: &u8| {
        (sum <= NUMBER_MAX && digit.is_ascii_digit()).then(|| sum * 10 + usize::from(digit - b'0'))
    };
    digits.iter().try_fold(0, add).filter(|_| !digits.is_empty())
}

/// Go's limit on widths and precisions.
const NUMBER_MAX: usize = 1_000_000;
