//! The message schema, parsed lazily on first use.

use std::sync::OnceLock;

const TEXT: &str = include_str!("schema.txt");

/// All messages and enums, sorted by name.
pub(crate) struct Schema {
    pub(crate) messages: Vec<Message>,
    pub(crate) enums: Vec<Enum>,
}

/// How a message is written as JSON.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Form {
    /// An ordinary JSON object with one member per field.
    Plain,
    /// `google.protobuf.Any`: a message with an `@type` field.
    Any,
    /// A string such as `"1.5s"`.
    Duration,
    /// A wrapper type such as `google.protobuf.UInt32Value`, written as the bare value of its only field.
    Wrapper,
    /// `google.protobuf.Struct`: an object with arbitrary fields.
    Struct,
    /// `google.protobuf.Value`: an arbitrary JSON value.
    Value,
    /// `google.protobuf.ListValue`: an array of arbitrary values.
    List,
}

pub(crate) struct Message {
    pub(crate) name: &'static str,
    pub(crate) form: Form,
    /// Sorted by field number.
    pub(crate) fields: Vec<Field>,
}

pub(crate) struct Field {
    pub(crate) name: &'static str,
    pub(crate) number: u32,
    pub(crate) kind: Kind,
    pub(crate) many: bool,
    /// Validation rules, separated by spaces.
    pub(crate) rules: &'static str,
}

pub(crate) struct Enum {
    pub(crate) name: &'static str,
    pub(crate) values: Vec<(&'static str, i32)>,
}

/// The type of a field. Messages and enums are indexes into [`Schema`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Double,
    Float,
    Int64,
    Uint64,
    Int32,
    Uint32,
    Bool,
    String,
    Bytes,
    Message(usize),
    Enum(usize),
    /// A map field, with its key and value types.
    Map(Box<(Self, Self)>),
}

impl Kind {
    /// Whether repeated values of this type use packed encoding.
    pub(crate) fn is_packed(&self) -> bool {
        !matches!(self, Self::String | Self::Bytes | Self::Message(_) | Self::Map(_))
    }
}

pub(crate) fn schema() -> &'static Schema {
    static SCHEMA: OnceLock<Schema> = OnceLock::new();
    SCHEMA.get_or_init(|| Schema::read(TEXT))
}

impl Schema {
    fn read(text: &'static str) -> Self {
        let (mut messages, mut enums) = (Vec::new(), Vec::new());
        for line in text.lines().filter(|l| !l.starts_with(['#', ' '])) {
            match line.strip_prefix("enum ") {
                None => messages.push(Message { name: line, form: form(line), fields: Vec::new() }),
                Some(rest) => {
                    let mut words = rest.split(' ');
                    let name = words.next().unwrap_or_default();
                    let value = |word: &'static str| {
                        let (name, number) = word.split_once('=')?;
                        Some((name, number.parse().ok()?))
                    };
                    enums.push(Enum { name, values: words.filter_map(value).collect() });
                }
            }
        }
        let mut schema = Self { messages, enums };
        let mut of = None;
        for line in text.lines() {
            if let Some(line) = line.strip_prefix(' ') {
                let field = schema.field(line);
                if let Some((message, field)) = of.zip(field) {
                    let message: &mut Message = &mut schema.messages[message];
                    message.fields.push(field);
                }
            } else if !line.starts_with('#') {
                of = schema.find(line);
            }
        }
        schema
    }

    fn field(&self, line: &'static str) -> Option<Field> {
        let (line, rules) = line.split_once(" | ").unwrap_or((line, ""));
        let mut words = line.split(' ');
        let (number, name, kind) = (words.next()?.parse().ok()?, words.next()?, words.next()?);
        let kind = match kind {
            "map" => Kind::Map(Box::new((self.kind(words.next()?)?, self.kind(words.next()?)?))),
            kind => self.kind(kind.trim_start_matches('*'))?,
        };
        Some(Field { name, number, kind, many: line.contains('*'), rules })
    }

    fn kind(&self, word: &str) -> Option<Kind> {
        Some(match word {
            "double" => Kind::Double,
            "float" => Kind::Float,
            "int64" => Kind::Int64,
            "uint64" => Kind::Uint64,
            "int32" => Kind::Int32,
            "uint32" => Kind::Uint32,
            "bool" => Kind::Bool,
            "string" => Kind::String,
            "bytes" => Kind::Bytes,
            name => match self.find(name) {
                Some(message) => Kind::Message(message),
                None => Kind::Enum(self.enums.binary_search_by(|e| e.name.cmp(name)).ok()?),
            },
        })
    }

    pub(crate) fn find(&self, name: &str) -> Option<usize> {
        self.messages.binary_search_by(|m| m.name.cmp(name)).ok()
    }
}

fn form(name: &str) -> Form {
    match name.strip_prefix("google.protobuf.") {
        Some("Any") => Form::Any,
        Some("Duration") => Form::Duration,
        Some("Struct") => Form::Struct,
        Some("Value") => Form::Value,
        Some("ListValue") => Form::List,
        Some(name) if name.ends_with("Value") => Form::Wrapper,
        _ => Form::Plain,
    }
}

impl Message {
    /// Finds a field by its protobuf or JSON name.
    pub(crate) fn field(&self, name: &str) -> Option<&Field> {
        let exact = self.fields.iter().find(|f| f.name == name);
        exact.or_else(|| self.fields.iter().find(|f| camel_case(f.name).eq(name.chars())))
    }
}

/// The JSON name of a field.
fn camel_case(name: &str) -> impl Iterator<Item = char> {
    let before = std::iter::once(' ').chain(name.chars());
    let letters = name.chars().zip(before).filter(|(c, _)| *c != '_');
    letters.map(|(c, before)| if before == '_' { c.to_ascii_uppercase() } else { c })
}
