//! The functions that templates can call.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gotmpl::{Result, Template, TemplateError, Value};

use crate::{Environment, Operand, Shape, TEXT_BYTES_MAX, layout};

/// The bytes that all calls of one rendering may read and write. Each call and each argument adds
/// [`OVERHEAD_BYTES`].
const WORK_BYTES_MAX: usize = 256 << 10;
const OVERHEAD_BYTES: usize = 32;

/// A template that is being prepared for one rendering.
struct Rendering {
    template: Template,
    work_bytes: Arc<AtomicUsize>,
}

/// Adds all functions, with a budget for one rendering.
pub(crate) fn with_all(template: Template, environment: &Environment) -> Template {
    let rendering = Rendering { template, work_bytes: Arc::default() };
    with_environment(with_pure(rendering), environment).template
}

/// Adds the functions whose result depends only on their arguments.
fn with_pure(mut template: Rendering) -> Rendering {
    let functions: [(&str, Pure); 8] = [
        ("uppercase", |arguments| Ok(arguments.exactly(1)?.text(0)?.to_uppercase())),
        ("lowercase", |arguments| Ok(arguments.exactly(1)?.text(0)?.to_lowercase())),
        ("base64", |arguments| Ok(STANDARD.encode(arguments.exactly(1)?.text(0)?))),
        ("sha256", |arguments| Ok(sha256(arguments.exactly(1)?.text(0)?))),
        ("replace", replace),
        ("truncate", truncate),
        ("truncate_sha256", truncate_sha256),
        ("utf16le", utf16le),
    ];
    for (name, function) in functions {
        template = add(template, name, function);
    }
    // Repeated calls of these built-in functions could otherwise double a text without limit.
    for name in ["print", "println", "html", "js", "urlquery"] {
        template = add(template, name, built_in);
    }
    add(template, "printf", printf)
}

/// Adds the functions that use time or randomness.
fn with_environment(template: Rendering, environment: &Environment) -> Rendering {
    let (now_ms, fill) = (environment.now_ms, environment.random.clone());
    let template = add(template, "unix_time", move |arguments| {
        arguments.exactly(0).map(|_| (now_ms / 1000).to_string())
    });
    let template = add(template, "unix_time_millis", move |arguments| {
        arguments.exactly(0).map(|_| now_ms.to_string())
    });
    let template = add(template, "timestamp", move |arguments| {
        Ok(layout::format(arguments.exactly(1)?.text(0)?, now_ms))
    });
    let template = add(template, "uuid", move |arguments| {
        let mut bytes = [0; 16];
        fill(&mut bytes);
        arguments.exactly(0).map(|_| uuid::Builder::from_random_bytes(bytes).as_uuid().to_string())
    });
    let fill = environment.random.clone();
    add(template, "random", move |arguments| {
        Ok(random(arguments.exactly(1)?.length(0, 1)?, &*fill))
    })
}

/// Template values are UTF-8, so this cannot encode most characters outside ASCII.
fn utf16le(arguments: Arguments<'_>) -> Result<String> {
    let bytes = arguments.exactly(1)?.text(0)?.encode_utf16().flat_map(u16::to_le_bytes);
    String::from_utf8(bytes.collect()).map_err(|_| arguments.error("takes an ASCII string"))
}

type Pure = fn(Arguments<'_>) -> Result<String>;

fn add(
    Rendering { template, work_bytes }: Rendering,
    name: &'static str,
    function: impl Fn(Arguments<'_>) -> Result<String> + Send + Sync + 'static,
) -> Rendering {
    let spent = work_bytes.clone();
    let template = template.func(name, move |values| {
        let arguments = Arguments { name, values };
        let read = values.iter().map(|value| OVERHEAD_BYTES + printed_bytes(value)).sum();
        arguments.spend(&spent, read)?;
        let text = function(arguments)?;
        arguments.fits(text.len())?;
        arguments.spend(&spent, OVERHEAD_BYTES + text.len()).map(|()| text.into())
    });
    Rendering { template, work_bytes }
}

fn printed_bytes(value: &Value) -> usize {
    value.as_str().map_or_else(|| value.to_string().len(), str::len)
}

#[derive(Clone, Copy)]
struct Arguments<'a> {
    name: &'static str,
    values: &'a [Value],
}

impl<'a> Arguments<'a> {
    fn exactly(self, count: usize) -> Result<Self> {
        if self.values.len() == count {
            return Ok(self);
        }
        Err(self.error(&format!("takes {count} arguments")))
    }

    fn text(self, index: usize) -> Result<&'a str> {
        let text = self.values.get(index).and_then(Value::as_str);
        text.ok_or_else(|| self.error(&format!("takes a string as argument {}", index + 1)))
    }

    fn length(self, index: usize, least: usize) -> Result<usize> {
        let number = self.values.get(index).and_then(Value::as_int);
        let length = number.and_then(|number| usize::try_from(number).ok());
        length
            .filter(|length| (least..=TEXT_BYTES_MAX).contains(length))
            .ok_or_else(|| self.error(&format!("takes a length from {least} to {TEXT_BYTES_MAX}")))
    }

    fn fits(self, bytes: usize) -> Result<()> {
        if bytes <= TEXT_BYTES_MAX { Ok(()) } else { Err(self.too_long()) }
    }

    fn too_long(self) -> TemplateError {
        self.error(&format!("produces more than {TEXT_BYTES_MAX} bytes"))
    }

    fn spend(self, spent: &AtomicUsize, bytes: usize) -> Result<()> {
        if spent.fetch_add(bytes, Ordering::Relaxed) + bytes <= WORK_BYTES_MAX {
            return Ok(());
        }
        Err(self
            .error(&format!("exceeds the template's budget of {WORK_BYTES_MAX} processed bytes")))
    }

    fn error(self, problem: &str) -> TemplateError {
        TemplateError::Exec(format!("{} {problem}", self.name))
    }
}

/// Calls the built-in function of the same name, which the library exposes only to templates.
fn built_in(arguments: Arguments<'_>) -> Result<String> {
    let operands: String = (0..arguments.values.len()).map(|i| format!(" (index . {i})")).collect();
    let source = format!("{{{{{}{operands}}}}}", arguments.name);
    gotmpl::execute(&source, &arguments.values.to_vec().into())
}

fn printf(arguments: Arguments<'_>) -> Result<String> {
    let operands: Vec<_> = arguments.values.iter().skip(1).map(operand).collect();
    let text = crate::printf(arguments.text(0)?.as_bytes(), &operands, TEXT_BYTES_MAX);
    Ok(String::from_utf8_lossy(&text.ok_or_else(|| arguments.too_long())?).into_owned())
}

/// A template cannot build lists or maps, so only its data is nested.
fn operand(value: &Value) -> Operand {
    let string = |text: &str| Operand::new("string", Shape::String(text.into()));
    match value {
        Value::Nil => Operand::new("<nil>", Shape::Nil),
        Value::Bool(value) => Operand::new("bool", Shape::Bool(*value)),
        Value::Int(value) => Operand::new("int", Shape::Int((*value).into())),
        Value::Uint(value) => Operand::new("uint64", Shape::Int((*value).into())),
        Value::Float(value) => Operand::new("float64", Shape::Float(*value)),
        Value::Map(fields) => {
            let entries = fields.iter().map(|(name, value)| (string(name), operand(value)));
            Operand::new("map[string]string", Shape::Map(entries.collect()))
        }
        other => string(&other.to_string()),
    }
}

fn replace(arguments: Arguments<'_>) -> Result<String> {
    let (from, to, text) = (arguments.exactly(3)?.text(0)?, arguments.text(1)?, arguments.text(2)?);
    arguments.fits(text.matches(from).count().saturating_mul(to.len()))?;
    Ok(text.replace(from, to))
}

/// Keeps at most so many bytes, and never part of a character.
fn truncate(arguments: Arguments<'_>) -> Result<String> {
    let (length, text) = (arguments.exactly(2)?.length(0, 1)?, arguments.text(1)?);
    Ok(text[..text.floor_char_boundary(length)].to_owned())
}

/// Like `truncate`, but ends a shortened text with a hash of the part that was removed.
fn truncate_sha256(arguments: Arguments<'_>) -> Result<String> {
    const DIGITS: usize = 8;
    let (length, text) = (arguments.exactly(2)?.length(0, DIGITS + 1)?, arguments.text(1)?);
    if text.len() <= length {
        return Ok(text.to_owned());
    }
    let (kept, removed) = text.split_at(text.floor_char_boundary(length - DIGITS));
    Ok(format!("{kept}{}", &sha256(removed)[..DIGITS]))
}

fn sha256(text: &str) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, text.as_bytes()))
}

/// Letters and digits. Taking 64 bits for each makes the modulo bias negligible.
fn random(length: usize, fill: &dyn Fn(&mut [u8])) -> String {
    const ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
    let mut words = vec![[0; 8]; length];
    fill(words.as_flattened_mut());
    let index = |word: &[u8; 8]| (u64::from_le_bytes(*word) % ALPHABET.len() as u64) as usize;
    words.iter().map(|word| char::from(ALPHABET[index(word)])).collect()
}
