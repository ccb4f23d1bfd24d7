//! The tokens that the lexer produces.

use crate::number::Number;

/// An HCL 1 token. The JSON parser does not use tokens.
pub(crate) enum Token {
    Identifier(String),
    Quoted(String),
    Heredoc(String),
    Number(Number),
    Bool(bool),
    Assign,
    Comma,
    OpenBrace,
    CloseBrace,
    OpenBracket,
    CloseBracket,
    End,
}

impl Token {
    /// Describes the token for error messages. It omits the content, which may be secret.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Identifier(_) => "a bare word",
            Self::Quoted(_) => "a string",
            Self::Heredoc(_) => "a heredoc",
            Self::Number(_) => "a number",
            Self::Bool(_) => "a boolean",
            Self::Assign => "'='",
            Self::Comma => "','",
            Self::OpenBrace => "'{'",
            Self::CloseBrace => "'}'",
            Self::OpenBracket => "'['",
            Self::CloseBracket => "']'",
            Self::End => "the end of the text",
        }
    }
}
