//! The HCL 1 lexer.

use crate::cursor::Cursor;
use crate::error::{ParseError, Position};
use crate::heredoc::heredoc;
use crate::number::Number;
use crate::quoted::quoted;
use crate::token::Token;

/// Splits the input into tokens and skips comments.
pub(crate) struct Lexer<'a> {
    cursor: Cursor<'a>,
}

impl<'a> Lexer<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        Self { cursor: Cursor::new(text) }
    }

    /// The next token and its start. At the end of the input, it keeps returning [`Token::End`].
    pub(crate) fn next(&mut self) -> Result<(Token, Position), ParseError> {
        self.skip_whitespace()?;
        let position = self.cursor.position();
        Ok((self.token()?, position))
    }

    fn skip_whitespace(&mut self) -> Result<(), ParseError> {
        loop {
            self.cursor.take_while(|next| matches!(next, ' ' | '\t' | '\n' | '\r'));
            match (self.cursor.peek(), self.cursor.peek_second()) {
                (Some('#'), _) | (Some('/'), Some('/')) => {
                    self.cursor.take_while(|next| next != '\n');
                }
                (Some('/'), Some('*')) => self.skip_block_comment()?,
                (Some('/'), _) => {
                    return Err(self
                        .cursor
                        .error("a lone '/'; a comment begins with '//' or '/*'"));
                }
                _ => return Ok(()),
            }
        }
    }

    fn skip_block_comment(&mut self) -> Result<(), ParseError> {
        let after_open = &self.cursor.rest()[2..];
        let Some(length) = after_open.find("*/") else {
            return Err(self.cursor.error("the comment is not closed; end it with '*/'"));
        };
        self.cursor.skip(length + 4);
        Ok(())
    }

    fn token(&mut self) -> Result<Token, ParseError> {
        let Some(first) = self.cursor.peek() else { return Ok(Token::End) };
        let second_is_digit = self.cursor.peek_second().is_some_and(|next| next.is_ascii_digit());
        if first.is_ascii_digit() || (matches!(first, '-' | '.') && second_is_digit) {
            return self.number();
        }
        if is_identifier_start(first) {
            return Ok(self.identifier());
        }
        let token = match first {
            '"' => return quoted(&mut self.cursor).map(Token::Quoted),
            '<' => return heredoc(&mut self.cursor).map(Token::Heredoc),
            '=' => Token::Assign,
            ',' => Token::Comma,
            '{' => Token::OpenBrace,
            '}' => Token::CloseBrace,
            '[' => Token::OpenBracket,
            ']' => Token::CloseBracket,
            other => {
                return Err(self.cursor.error(format!("unexpected character {other:?}; quote it")));
            }
        };
        self.cursor.next();
        Ok(token)
    }

    fn identifier(&mut self) -> Token {
        let identifier =
            self.cursor.take_while(|next| is_identifier_part(next) || matches!(next, '-' | '.'));
        match identifier {
            "true" => Token::Bool(true),
            "false" => Token::Bool(false),
            _ => Token::Identifier(identifier.into()),
        }
    }

    fn number(&mut self) -> Result<Token, ParseError> {
        let before = self.cursor.rest();
        let start = self.cursor.position();
        self.cursor.eat('-');
        if self.cursor.peek() == Some('0') && matches!(self.cursor.peek_second(), Some('x' | 'X')) {
            self.cursor.skip(2);
            if self.cursor.take_while(|next| next.is_ascii_hexdigit()).is_empty() {
                return Err(self.cursor.error("expected hexadecimal digits after '0x'"));
            }
        } else {
            self.decimal(start)?;
        }
        if self.cursor.peek().is_some_and(|next| is_identifier_part(next) || next == '.') {
            let message = "unexpected text after a number; put the value in quotes";
            return Err(self.cursor.error(message));
        }
        let length = before.len() - self.cursor.rest().len();
        Ok(Token::Number(Number::new(before[..length].into())))
    }

    /// Consumes digits, fraction and exponent. An integer with a leading zero is octal.
    fn decimal(&mut self, start: Position) -> Result<(), ParseError> {
        let digit = |next: char| next.is_ascii_digit();
        let digits = self.cursor.take_while(digit);
        let mut is_integer = true;
        if self.cursor.eat('.') {
            self.cursor.take_while(digit);
            is_integer = false;
        }
        if matches!(self.cursor.peek(), Some('e' | 'E')) {
            self.cursor.next();
            let _ = self.cursor.eat('-') || self.cursor.eat('+');
            if self.cursor.take_while(digit).is_empty() {
                return Err(self.cursor.error("expected the digits of an exponent"));
            }
            is_integer = false;
        }
        if is_integer && digits.len() > 1 && digits.starts_with('0') && digits.contains(['8', '9'])
        {
            let message = "invalid octal number; remove the leading 0";
            return Err(ParseError::new(start, message));
        }
        Ok(())
    }
}

/// Whether `character` can start an identifier.
pub(crate) fn is_identifier_start(character: char) -> bool {
    character == '_' || character.is_alphabetic()
}

/// Whether `character` can continue an identifier or be part of a heredoc tag.
pub(crate) fn is_identifier_part(character: char) -> bool {
    character == '_' || character.is_alphanumeric()
}
