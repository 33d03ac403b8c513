//! Reading JSON request bodies by Go's rules: field names match without regard to case, unknown fields are errors unless unset, `null`
//! changes nothing, only the first value of the body is read.
//!
//! A body becomes a [`Json`] value; [`fields`] walks an object; the `set_*` methods put a value where it belongs or say in
//! Go's words why they cannot.

mod encoding;
mod json;
mod value;

pub use encoding::BadText;
pub use json::{Json, Number, first_value};
pub use value::{duration_value, fields, ignore, lenient_fields, opaque, str_list, str_lists, str_map};

/// Why a body was refused. `Display` is the outward text.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DecodeError {
    /// Nothing there.
    #[error("EOF")]
    Empty,
    /// It ends too early.
    #[error("unexpected EOF")]
    Truncated,
    /// It would be stored as something else.
    #[error("{0}; send it in UTF-8")]
    Encoding(BadText),
    /// Not JSON.
    #[error("invalid JSON: {0}")]
    Syntax(String),
    /// A field that does not exist here.
    #[error("json: unknown field {}", quote(.0))]
    UnknownField(String),
    /// A value of the wrong type.
    #[error("json: cannot unmarshal {found}: expected {}", in_json_terms(.wanted))]
    Type {
        /// What was there.
        found: String,
        /// What should be there.
        wanted: &'static str,
    },
    /// The same, of a field.
    #[error("json: cannot unmarshal {found} into field {path}: expected {}", in_json_terms(.wanted))]
    Field {
        /// Names from the outside in, as they were sent.
        path: String,
        /// What was there.
        found: String,
        /// What should be there.
        wanted: &'static str,
    },
    /// A value that does not read as what it should be (a duration, base64, …).
    #[error("{0}")]
    Value(String),
    /// An invalid duration. It becomes a [`Self::Value`] that names its field.
    #[error("{0}")]
    Duration(String),
    /// The `Ports` of a service break a rule.
    #[error("{0}")]
    Ports(types::validate::Violation),
}

/// Decoders name types as Consul's Go client does, which means nothing to the author of a JSON body.
fn in_json_terms(wanted: &str) -> &'static str {
    match wanted {
        "string" => "a string",
        "bool" => "true or false",
        "int" => "a whole number within the field's range",
        "uint" | "uint64" => "a whole number, 0 or more",
        "float64" => "a number",
        "time.Duration" => "a duration such as \"30s\"",
        "[]string" => "an array of strings",
        "map[string]string" => "an object of strings",
        "map[string][]string" => "an object of arrays of strings",
        _ if wanted.starts_with("[]") => "an array",
        _ => "an object",
    }
}

impl DecodeError {
    /// Says in which field it was.
    fn within(self, field: &str) -> Self {
        match self {
            Self::Type { found, wanted } => Self::Field { path: field.to_owned(), found, wanted },
            Self::Field { path, found, wanted } => {
                Self::Field { path: format!("{field}.{path}"), found, wanted }
            }
            Self::Duration(problem) => Self::Value(format!("{field} {problem}")),
            other => other,
        }
    }
}

/// `text` in double quotes, escaped the way Go's `%q` does for ordinary text.
pub fn quote(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            c if c.is_control() => {
                let n = c as u32;
                out.push_str(&if n < 0x80 { format!("\\x{n:02x}") } else { format!("\\u{n:04x}") });
            }
            c => out.push(c),
        }
    }
    out.push('"');
    out
}
