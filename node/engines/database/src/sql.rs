//! Fills `{{name}}`, `{{password}}` and `{{expiration}}` into an administrator's SQL.
//!
//! A value is escaped for the place where its placeholder appears, so it cannot end a string or an
//! identifier. A placeholder inside a longer string or a `$$` block may be parsed a second time, by
//! `EXECUTE` for example. No escaping is right for both cases, so a value that would need any is
//! refused there.

#[cfg(test)]
mod tests;

/// The lexical rules of a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// With `standard_conforming_strings` on.
    Postgres,
    /// Without `NO_BACKSLASH_ESCAPES`.
    Mysql,
}

/// What the placeholders are replaced with. One without a value is left as it is.
#[derive(Clone, Copy)]
pub(crate) struct Values<'a> {
    pub(crate) name: &'a str,
    /// Whether the name is in lower case where it has no quotes.
    pub(crate) folds_name: bool,
    pub(crate) password: Option<&'a str>,
    pub(crate) expiration: Option<&'a str>,
}

/// Returns the statements of `script` with their placeholders filled and without comments.
pub(crate) fn render(
    script: &str,
    dialect: Dialect,
    values: Values<'_>,
) -> Result<Vec<String>, String> {
    if [script, values.name, values.password.unwrap_or("")].iter().any(|text| text.contains('\0')) {
        return Err("a statement, username or password contains a NUL character".into());
    }
    let mut renderer = Renderer { dialect, values, rest: script, output: String::new() };
    let mut statements = Vec::new();
    while !renderer.rest.is_empty() {
        renderer.statement()?;
        let statement = std::mem::take(&mut renderer.output);
        if !statement.trim().is_empty() {
            statements.push(statement.trim().to_owned());
        }
    }
    Ok(statements)
}

impl Dialect {
    /// Quotes a value as an identifier.
    pub(crate) fn identifier(self, value: &str) -> String {
        self.quote(if self == Self::Mysql { '`' } else { '"' }, value, false)
    }

    /// Quotes a value as a string.
    pub(crate) fn literal(self, value: &str) -> String {
        self.quote('\'', value, self == Self::Mysql)
    }

    fn quote(self, mark: char, value: &str, backslashes: bool) -> String {
        let escaped = escape(mark, value, backslashes);
        if self == Self::Postgres && mark == '\'' && !backslashes && value.contains('\\') {
            // An escape string has one meaning whatever `standard_conforming_strings` is.
            return format!(" E{}", self.quote(mark, value, true));
        }
        format!("{mark}{escaped}{mark}")
    }
}

struct Renderer<'a> {
    dialect: Dialect,
    values: Values<'a>,
    rest: &'a str,
    output: String,
}

struct Placeholder<'a> {
    /// Its length in the script.
    bytes: usize,
    is_name: bool,
    value: &'a str,
}

impl<'a> Renderer<'a> {
    /// Renders up to the next semicolon that ends a statement.
    fn statement(&mut self) -> Result<(), String> {
        let mysql = self.dialect == Dialect::Mysql;
        while let Some(next) = self.rest.chars().next() {
            if let Some(placeholder) = self.placeholder(self.rest) {
                self.unquoted(&placeholder)?;
            } else if let Some(bytes) = self.comment() {
                self.take(bytes);
                self.output.push(' ');
            } else if let Some(tag) = self.dollar_tag() {
                self.dollar_quoted(tag)?;
            } else if matches!(next, '\'' | '"') || (mysql && next == '`') {
                self.quoted(next)?;
            } else {
                self.take(next.len_utf8());
                if next == ';' {
                    break;
                }
                self.output.push(next);
            }
        }
        Ok(())
    }

    fn take(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest;
        taken
    }

    /// The placeholder that `text` starts with.
    fn placeholder(&self, text: &str) -> Option<Placeholder<'a>> {
        let inner = text.strip_prefix("{{")?.trim_start_matches(' ');
        let (key, after) = inner.split_at(inner.find(|c: char| !c.is_ascii_lowercase())?);
        let bytes = text.len() - after.trim_start_matches(' ').strip_prefix("}}")?.len();
        let (is_name, value) = match key {
            "name" | "username" => (true, self.values.name),
            "password" => (false, self.values.password?),
            "expiration" => (false, self.values.expiration?),
            _ => return None,
        };
        Some(Placeholder { bytes, is_name, value })
    }

    fn unquoted(&mut self, placeholder: &Placeholder<'_>) -> Result<(), String> {
        self.take(placeholder.bytes);
        let value = placeholder.value;
        if self.output.ends_with(is_word) || self.rest.starts_with(is_word) {
            if !value.chars().all(|c| c.is_alphanumeric() || c == '_') {
                return Err(placeholder.refusal("as part of an unquoted word"));
            }
            self.output.push_str(value);
        } else if placeholder.is_name && self.values.folds_name {
            self.output.push_str(&self.dialect.identifier(&value.to_ascii_lowercase()));
        } else if placeholder.is_name {
            self.output.push_str(&self.dialect.identifier(value));
        } else {
            self.output.push_str(&self.dialect.literal(value));
        }
        Ok(())
    }

    /// The length of the comment that starts here.
    fn comment(&self) -> Option<usize> {
        let (rest, mysql) = (self.rest, self.dialect == Dialect::Mysql);
        let dashes = rest.strip_prefix("--");
        let dashes = dashes.is_some_and(|after| !mysql || !after.starts_with(|c| c > ' '));
        if dashes || (mysql && rest.starts_with('#')) {
            return Some(rest.find(['\n', '\r']).unwrap_or(rest.len()));
        }
        let executable = mysql && (rest.starts_with("/*!") || rest.starts_with("/*M!"));
        if executable || !rest.starts_with("/*") {
            return None;
        }
        let (mut depth, mut end) = (1, 2);
        while depth > 0 && end < rest.len() {
            match rest.as_bytes()[end..] {
                [b'*', b'/', ..] => (depth, end) = (depth - 1, end + 2),
                [b'/', b'*', ..] if !mysql => (depth, end) = (depth + 1, end + 2),
                _ => end += 1,
            }
        }
        Some(end)
    }

    /// The `$$` or `$tag$` that starts here.
    fn dollar_tag(&self) -> Option<&'a str> {
        if self.dialect != Dialect::Postgres || self.output.ends_with(is_word) {
            return None;
        }
        let rest = self.rest;
        let after = rest.strip_prefix('$')?.trim_start_matches(|c| c != '$' && is_word(c));
        Some(&rest[..rest.len() - after.strip_prefix('$')?.len()])
    }

    fn dollar_quoted(&mut self, tag: &str) -> Result<(), String> {
        self.take(tag.len());
        let body = self.take(self.rest.find(tag).ok_or(UNCLOSED)?);
        self.take(tag.len());
        let mut filled = match self.whole(body) {
            Some(value) => value.to_owned(),
            None => self.fill(body, |placeholder, wrapped| placeholder.nested(wrapped))?,
        };
        let bytes = filled.len();
        filled.push_str(tag);
        if filled.find(tag) != Some(bytes) {
            return Err(format!("the username or password would end the {tag} block"));
        }
        self.output.extend([tag, &filled]);
        Ok(())
    }

    fn quoted(&mut self, mark: char) -> Result<(), String> {
        let prefix = self.output.strip_suffix(['e', 'E']);
        let backslashes = match self.dialect {
            Dialect::Mysql => mark != '`',
            Dialect::Postgres => mark == '\'' && prefix.is_some_and(|p| !p.ends_with(is_word)),
        };
        self.take(1);
        let body = self.take(closing(self.rest, mark, backslashes).ok_or(UNCLOSED)?);
        self.take(1);
        if let Some(value) = self.whole(body) {
            self.output.push_str(&self.dialect.quote(mark, value, backslashes));
            return Ok(());
        }
        let is_identifier = mark != '\'' && !backslashes;
        let filled = self.fill(body, |placeholder, wrapped| match is_identifier {
            true => Ok(escape(mark, placeholder.value, false)),
            false => placeholder.nested(wrapped),
        })?;
        self.output.push_str(&format!("{mark}{filled}{mark}"));
        Ok(())
    }

    /// The value, if `body` is one placeholder and nothing else.
    fn whole(&self, body: &str) -> Option<&'a str> {
        self.placeholder(body).filter(|found| found.bytes == body.len()).map(|found| found.value)
    }

    /// Replaces each placeholder of `body`. `text` also learns whether inner quotes surround it.
    fn fill(
        &self,
        mut body: &str,
        text: impl Fn(&Placeholder<'_>, bool) -> Result<String, String>,
    ) -> Result<String, String> {
        let mut filled = String::new();
        while let Some(next) = body.chars().next() {
            if let Some(placeholder) = self.placeholder(body) {
                body = &body[placeholder.bytes..];
                let wrapped = filled.ends_with(QUOTING) && body.starts_with(QUOTING);
                filled.push_str(&text(&placeholder, wrapped)?);
            } else {
                filled.push(next);
                body = &body[next.len_utf8()..];
            }
        }
        Ok(filled)
    }
}

impl Placeholder<'_> {
    /// The value for a place that may be parsed again. Callers choose part of a username, so it is
    /// limited to one word unless inner quotes surround it.
    fn nested(&self, wrapped: bool) -> Result<String, String> {
        let is_plain = |c: char| c.is_alphanumeric() || "-_.@:+/=|".contains(c);
        let is_safe = match self.is_name && !wrapped {
            true => self.value.chars().all(is_plain),
            false => !(self.value.contains(QUOTING) || self.is_name && self.value.contains('$')),
        };
        match is_safe {
            true => Ok(self.value.to_owned()),
            false => Err(self.refusal("inside a longer string or a $$ block")),
        }
    }

    fn refusal(&self, place: &str) -> String {
        let (what, setting) = match self.is_name {
            true => ("username", "username_template"),
            false => ("password", "password_policy"),
        };
        format!(
            "the {what} has characters that cannot be quoted {place}; give the placeholder its own \
             quotes or change '{setting}'"
        )
    }
}

/// The offset of the mark that closes a string or identifier.
fn closing(text: &str, mark: char, backslashes: bool) -> Option<usize> {
    let mut characters = text.char_indices().peekable();
    while let Some((offset, character)) = characters.next() {
        if backslashes && character == '\\' {
            characters.next();
        } else if character == mark && characters.next_if(|(_, next)| *next == mark).is_none() {
            return Some(offset);
        }
    }
    None
}

fn escape(mark: char, value: &str, backslashes: bool) -> String {
    let doubled = value.replace(mark, &format!("{mark}{mark}"));
    if backslashes { doubled.replace('\\', "\\\\") } else { doubled }
}

fn is_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '_' | '$' | '\u{80}'..)
}

const QUOTING: [char; 4] = ['\'', '"', '`', '\\'];

const UNCLOSED: &str = "a statement has a quote that is not closed";
