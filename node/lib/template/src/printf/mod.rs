//! Go's `fmt.Sprintf`, with all its verbs, flags and error markers.
//!
//! The caller describes each value as an [`Operand`], so this module serves templates with
//! different value types.

mod directive;
mod number;
mod text;

use directive::{Flags, Parser};

/// A value to format.
pub struct Operand {
    type_name: &'static str,
    shape: Shape,
    description: Option<String>,
}

/// The contents of an [`Operand`].
#[non_exhaustive]
pub enum Shape {
    /// An interface without a value.
    Nil,
    /// A boolean.
    Bool(bool),
    /// An integer of any size. It is unsigned if the name of its type starts with `uint`.
    Int(i128),
    /// A `float64`.
    Float(f64),
    /// A string, which need not be UTF-8.
    String(Vec<u8>),
    /// A slice.
    List(Vec<Operand>),
    /// Keys and values, in order.
    Map(Vec<(Operand, Operand)>),
    /// Named fields, in order.
    Struct(Vec<(&'static str, Operand)>),
}

impl Operand {
    /// `type_name` is what `%T` prints, such as `[]string`.
    pub fn new(type_name: &'static str, shape: Shape) -> Self {
        Self { type_name, shape, description: None }
    }

    /// Sets the result of the value's `String` method, which the verbs for strings print.
    #[must_use]
    pub fn with_description(self, description: String) -> Self {
        Self { description: Some(description), ..self }
    }
}

/// Formats `operands` as Go does. Returns `None` if the result, a width or a precision exceeds
/// `bytes_max`. It recurses as deep as the operands are nested.
pub fn printf(format: &[u8], operands: &[Operand], bytes_max: usize) -> Option<Vec<u8>> {
    let mut printer = Printer { output: Vec::new(), flags: Flags::default(), bytes_max };
    let mut parser = Parser::new(format, operands);
    loop {
        printer.write(parser.literal())?;
        let Some(directive) = parser.directive() else { break };
        printer.flags = directive.flags;
        if printer.flags.width.max(printer.flags.precision.unwrap_or(0)) > bytes_max {
            return None;
        }
        printer.write(directive.text)?;
        if let Some((verb, operand)) = directive.conversion {
            printer.argument(verb, operand)?;
        }
    }
    if !parser.unused().is_empty() {
        printer.flags = Flags::default();
        printer.sequence(["%!(EXTRA ", ", ", ")"], parser.unused(), Printer::with_type)?;
    }
    Some(printer.output)
}

/// Each method returns `None` when the output is too long.
struct Printer {
    output: Vec<u8>,
    flags: Flags,
    bytes_max: usize,
}

impl Printer {
    fn argument(&mut self, verb: char, operand: &Operand) -> Option<()> {
        let is_pointer = operand.type_name.starts_with('*');
        let has_address = is_pointer || matches!(operand.shape, Shape::List(_) | Shape::Map(_));
        match (verb, &operand.shape) {
            ('T' | 'v', Shape::Nil) => self.write(self.flags.pad("<nil>")),
            ('T', _) => self.write(text::string('s', operand.type_name.as_bytes(), self.flags)?),
            (_, Shape::Nil) => self.write(format!("%!{verb}(<nil>)")),
            ('p', _) if has_address => self.write(self.flags.pad(ADDRESS)),
            ('p' | 'w', _) => self.wrong_verb(verb, operand),
            _ if is_pointer && operand.description.is_none() => {
                self.write("&")?;
                self.value(verb, operand)
            }
            _ => self.value(verb, operand),
        }
    }

    fn value(&mut self, verb: char, operand: &Operand) -> Option<()> {
        let flags = self.flags;
        let description = operand.description.as_ref().filter(|_| !flags.go_syntax);
        if let Some(text) = description.and_then(|it| text::string(verb, it.as_bytes(), flags)) {
            return self.write(text);
        }
        let scalar = match &operand.shape {
            Shape::Nil if flags.go_syntax => Some(b"interface {}(nil)".to_vec()),
            Shape::Nil => Some(b"<nil>".to_vec()),
            Shape::Bool(value) => matches!(verb, 't' | 'v').then(|| flags.pad(value.to_string())),
            Shape::Int(value) => {
                number::integer(verb, *value, operand.type_name.starts_with("uint"), flags)
            }
            Shape::Float(value) => number::float(verb, *value, flags),
            Shape::String(bytes) => text::string(verb, bytes, flags),
            _ => return self.composite(verb, operand),
        };
        match scalar {
            Some(text) => self.write(text),
            None => self.wrong_verb(verb, operand),
        }
    }

    /// The verb and the flags apply to each element.
    fn composite(&mut self, verb: char, operand: &Operand) -> Option<()> {
        let Flags { go_syntax, field_names, .. } = self.flags;
        if go_syntax {
            self.write(operand.type_name.trim_start_matches('*'))?;
        }
        let marks = |open, close| if go_syntax { ["{", ", ", "}"] } else { [open, " ", close] };
        match &operand.shape {
            Shape::List(items) => {
                self.sequence(marks("[", "]"), items, |this, item| this.value(verb, item))
            }
            Shape::Map(entries) => {
                self.sequence(marks("map[", "]"), entries, |this, (key, value)| {
                    this.value(verb, key)?;
                    this.write(":")?;
                    this.value(verb, value)
                })
            }
            Shape::Struct(fields) => {
                self.sequence(marks("{", "}"), fields, |this, (name, value)| {
                    if go_syntax || field_names {
                        this.write(format!("{name}:"))?;
                    }
                    this.value(verb, value)
                })
            }
            _ => Some(()),
        }
    }

    fn sequence<T>(
        &mut self,
        [open, separator, close]: [&str; 3],
        items: &[T],
        print: impl Fn(&mut Self, &T) -> Option<()>,
    ) -> Option<()> {
        self.write(open)?;
        for (index, item) in items.iter().enumerate() {
            self.write(if index == 0 { "" } else { separator })?;
            print(self, item)?;
        }
        self.write(close)
    }

    /// Writes a marker such as `%!d(string=a)`.
    fn wrong_verb(&mut self, verb: char, operand: &Operand) -> Option<()> {
        self.write(format!("%!{verb}("))?;
        self.with_type(operand)?;
        self.write(")")
    }

    fn with_type(&mut self, operand: &Operand) -> Option<()> {
        if !matches!(operand.shape, Shape::Nil) {
            self.write(format!("{}=", operand.type_name))?;
        }
        self.argument('v', operand)
    }

    fn write(&mut self, bytes: impl AsRef<[u8]>) -> Option<()> {
        let fits = self.output.len() + bytes.as_ref().len() <= self.bytes_max;
        fits.then(|| self.output.extend_from_slice(bytes.as_ref()))
    }
}

/// What `%p` prints. A real address would change the output with each rendering.
const ADDRESS: &str = "0xc000000000";
