//! A streaming JSON object writer that omits empty fields.

use conclave_duration::rfc3339;

pub(crate) struct Object<'o> {
    out: &'o mut Vec<u8>,
    first: bool,
}

impl<'o> Object<'o> {
    pub(crate) fn begin(out: &'o mut Vec<u8>) -> Self {
        out.push(b'{');
        Self { out, first: true }
    }

    /// The buffer. **Append only complete, comma-prefixed fields**, and only after the first field.
    pub(crate) fn buffer(&mut self) -> &mut Vec<u8> {
        self.out
    }

    /// Writes a field name, **which must need no escaping**. The caller writes the value.
    #[inline(always)] // A constant name is then copied without a call.
    pub(crate) fn field(&mut self, name: &'static str) -> &mut Vec<u8> {
        self.separate();
        self.out.push(b'"');
        self.out.extend_from_slice(name.as_bytes());
        self.out.extend_from_slice(b"\":");
        self.out
    }

    /// Writes and escapes an untrusted field name.
    pub(crate) fn escaped_field(&mut self, name: &str) -> &mut Vec<u8> {
        self.separate();
        write_string(name, self.out);
        self.out.push(b':');
        self.out
    }

    fn separate(&mut self) {
        if !std::mem::take(&mut self.first) {
            self.out.push(b',');
        }
    }

    pub(crate) fn string(&mut self, name: &'static str, value: &str) {
        if !value.is_empty() {
            write_string(value, self.field(name));
        }
    }

    pub(crate) fn number(&mut self, name: &'static str, value: u64) {
        if value != 0 {
            write_number(value, self.field(name));
        }
    }

    pub(crate) fn flag(&mut self, name: &'static str, value: bool) {
        if value {
            self.field(name).extend_from_slice(b"true");
        }
    }

    pub(crate) fn strings<'t>(
        &mut self,
        name: &'static str,
        values: impl IntoIterator<Item = &'t str>,
    ) {
        let mut values = values.into_iter().peekable();
        if values.peek().is_none() {
            return;
        }
        let out = self.field(name);
        for (number, value) in values.enumerate() {
            out.push(if number == 0 { b'[' } else { b',' });
            write_string(value, out);
        }
        out.push(b']');
    }

    pub(crate) fn object(&mut self, name: &'static str, fill: impl FnOnce(&mut Object<'_>)) {
        let mut inner = Object::begin(self.field(name));
        fill(&mut inner);
        inner.end();
    }

    /// Milliseconds since the Unix epoch as RFC 3339 in UTC.
    pub(crate) fn time(&mut self, name: &'static str, ms: u64) {
        if ms != 0 {
            self.string(name, &rfc3339(ms));
        }
    }

    pub(crate) fn end(self) {
        self.out.push(b'}');
    }
}

pub(crate) fn write_string(text: &str, out: &mut Vec<u8>) {
    serde_json::to_writer(out, text).expect("a string can be written to memory");
}

pub(crate) fn write_number(number: u64, out: &mut Vec<u8>) {
    serde_json::to_writer(out, &number).expect("a number can be written to memory");
}

/// Truncates `text` to `bytes_max` at a character boundary.
pub(crate) fn truncate(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_fields_are_omitted() {
        let mut out = Vec::new();
        let mut object = Object::begin(&mut out);
        object.string("a", "");
        object.number("b", 0);
        object.flag("c", false);
        object.strings("d", []);
        object.time("e", 0);
        object.string("f", "q\"\n");
        object.strings("g", ["x", "y"]);
        object.object("h", |inner| inner.number("i", 7));
        object.time("j", 1_521_685_466_945);
        object.escaped_field("\"k").push(b'8');
        object.end();
        assert_eq!(
            String::from_utf8(out).unwrap(),
            r#"{"f":"q\"\n","g":["x","y"],"h":{"i":7},"j":"2018-03-22T02:24:26.945Z","\"k":8}"#
        );
        assert_eq!(truncate("aé", 2), "a");
    }
}
