//! Heredocs and their indentation rules.

use crate::cursor::Cursor;
use crate::error::ParseError;
use crate::lexer::is_identifier_part;

/// Reads `<<TAG` or `<<-TAG` and the lines up to the closing `TAG`, which may be indented.
///
/// With `<<`, the closing tag's indentation stays at the end of the string, as in Go. With `<<-`,
/// that indentation is stripped from every line, but only if every line starts with it.
pub(crate) fn heredoc(cursor: &mut Cursor<'_>) -> Result<String, ParseError> {
    let start = cursor.position();
    cursor.next();
    if !cursor.eat('<') {
        return Err(ParseError::new(start, "unexpected '<'; a heredoc begins with '<<'"));
    }
    let unindents = cursor.eat('-');
    let tag = cursor.take_while(is_identifier_part);
    if tag.is_empty() {
        return Err(cursor.error("expected the heredoc's tag, a word such as EOT"));
    }
    let is_padded = !matches!(cursor.take_while(is_blank), "" | "\r");
    if !cursor.eat('\n') {
        return Err(cursor.error("expected a new line after the heredoc's tag"));
    }
    let text = cursor.rest();
    // A tag with trailing blanks is content, unless the opening tag has them too.
    let is_padding = |next| next == '\r' || (is_padded && is_blank(next));
    loop {
        let line_start = text.len() - cursor.rest().len();
        if cursor.rest().is_empty() {
            let message = "the heredoc is not closed; end it with its tag on a line of its own";
            return Err(ParseError::new(start, message));
        }
        let line = cursor.take_while(|next| next != '\n');
        cursor.eat('\n');
        let unindented = line.trim_start_matches(is_blank);
        if unindented.trim_end_matches(is_padding) == tag {
            let indent = &line[..line.len() - unindented.len()];
            return Ok(content(&text[..line_start], indent, unindents));
        }
    }
}

fn content(lines: &str, indent: &str, unindents: bool) -> String {
    if !unindents {
        return format!("{lines}{indent}");
    }
    let stripped = lines.split_inclusive('\n').map(|line| line.strip_prefix(indent));
    stripped.collect::<Option<String>>().unwrap_or_else(|| lines.into())
}

fn is_blank(character: char) -> bool {
    matches!(character, ' ' | '\t' | '\r' | '\u{b}' | '\u{c}')
}
