//! Parses JSON files. The last of duplicate keys wins, and comments are not allowed.

use super::{DEPTH_MAX, Data, Member, Node, SyntaxError, is_wrong_quote, position};
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::{borrow::Cow, collections::HashMap, fmt};

/// Parses a JSON object.
///
/// # Errors
/// The first [`SyntaxError`], which includes a top-level value that is not an object.
pub fn read(text: &str) -> Result<Node, SyntaxError> {
    let raw: &RawValue = serde_json::from_str(text).map_err(|e| SyntaxError {
        line: u32::try_from(e.line()).unwrap_or(u32::MAX).max(1),
        column: u32::try_from(e.column()).unwrap_or(u32::MAX),
        what: describe(text, &e),
    })?;
    let reader = Reader { text, lines: line_starts(text) };
    let node = reader.node(raw.get(), 0)?;
    if !matches!(node.data, Data::Object(_)) {
        let what = format!("json: a configuration must be an object, got {}", node.data.type_name());
        return Err(SyntaxError { line: node.line, column: 1, what });
    }
    Ok(node)
}

/// The members of the top-level object as they are written, with every repetition of a key. `None` if [`read`] fails.
pub fn members(text: &str) -> Option<Vec<Member>> {
    let reader = Reader { text, lines: line_starts(text) };
    let member = |(key, raw): (Cow<'_, str>, &RawValue)| {
        Some(Member {
            key: key.to_string(),
            line: reader.line(raw.get()),
            value: reader.node(raw.get(), 1).ok()?,
        })
    };
    serde_json::from_str::<Members<'_>>(text).ok()?.0.into_iter().map(member).collect()
}

/// Returns the parser's error message with a hint. `serde_json` itself does not tell trailing commas, comments and wrong quotes apart.
fn describe(text: &str, error: &serde_json::Error) -> String {
    let what = without_position(&error.to_string());
    if what == "invalid escape" {
        return format!(r"{what}; write a backslash as \\");
    }
    if what != "key must be a string" && !what.starts_with("expected ") {
        return what;
    }
    let line_start = line_starts(text).get(error.line().saturating_sub(1)).copied().unwrap_or_default();
    let offset = line_start + error.column().saturating_sub(1);
    let Some((before, rest)) = text.split_at_checked(offset) else { return what };
    match rest.chars().next() {
        Some(end @ ('}' | ']')) if before.trim_end().ends_with(',') => {
            format!("trailing comma; remove the comma before this {end}")
        }
        Some('/' | '#') => format!("{what}; JSON has no comments"),
        Some(ch) if is_wrong_quote(ch) => format!("{what}; use straight double quotes"),
        _ => what,
    }
}

/// Strips the position from the parser's message, because `SyntaxError` has its own.
fn without_position(text: &str) -> String {
    text.rsplit_once(" at line ").map_or(text, |(what, _)| what).to_owned()
}

fn line_starts(text: &str) -> Vec<usize> {
    std::iter::once(0)
        .chain(text.bytes().enumerate().filter(|(_, b)| *b == b'\n').map(|(i, _)| i + 1))
        .collect()
}

struct Reader<'a> {
    text: &'a str,
    lines: Vec<usize>,
}

impl<'a> Reader<'a> {
    /// Offset of a slice that the parser borrowed from the text.
    fn offset(&self, raw: &str) -> usize {
        (raw.as_ptr() as usize).saturating_sub(self.text.as_ptr() as usize)
    }
    fn line(&self, raw: &str) -> u32 {
        u32::try_from(self.lines.partition_point(|start| *start <= self.offset(raw))).unwrap_or(u32::MAX)
    }
    fn error(&self, raw: &str, what: impl fmt::Display) -> SyntaxError {
        let (line, column) = position(self.text, self.offset(raw));
        SyntaxError { line, column, what: what.to_string() }
    }
    fn node(&self, raw: &'a str, depth: usize) -> Result<Node, SyntaxError> {
        if depth > DEPTH_MAX {
            return Err(self.error(raw, "nested too deeply"));
        }
        let line = self.line(raw);
        let wrong = |e: serde_json::Error| self.error(raw, without_position(&e.to_string()));
        let data = match raw.as_bytes().first() {
            Some(b'{') => {
                let members: Members<'a> = serde_json::from_str(raw).map_err(wrong)?;
                self.object(members, depth)?
            }
            Some(b'[') => {
                let items: Vec<&'a RawValue> = serde_json::from_str(raw).map_err(wrong)?;
                Data::List(
                    items.into_iter().map(|r| self.node(r.get(), depth + 1)).collect::<Result<_, _>>()?,
                )
            }
            Some(b'"') => Data::Text(serde_json::from_str(raw).map_err(wrong)?),
            Some(b't') => Data::Bool(true),
            Some(b'f') => Data::Bool(false),
            Some(b'n') => Data::Null,
            _ => match raw.parse::<i64>() {
                Ok(n) => Data::Int(n),
                // The number overflows an integer or has a fraction. Its syntax has already been validated.
                Err(_not_whole) => Data::Float(raw.parse().unwrap_or(f64::MAX)),
            },
        };
        Ok(Node { line, data })
    }
    fn object(&self, members: Members<'a>, depth: usize) -> Result<Data, SyntaxError> {
        let mut out: Vec<Member> = Vec::with_capacity(members.0.len());
        let mut index: HashMap<String, usize> = HashMap::new();
        for (key, raw) in members.0 {
            let member = Member {
                key: key.to_string(),
                line: self.line(raw.get()),
                value: self.node(raw.get(), depth + 1)?,
            };
            match index.get(member.key.as_str()) {
                Some(at) => out[*at] = member,
                None => {
                    index.insert(member.key.clone(), out.len());
                    out.push(member);
                }
            }
        }
        Ok(Data::Object(out))
    }
}

/// Keys and raw values of an object, in order.
struct Members<'a>(Vec<(Cow<'a, str>, &'a RawValue)>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Each;
        impl<'de> Visitor<'de> for Each {
            type Value = Members<'de>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Members<'de>, A::Error> {
                let mut out = Vec::new();
                while let Some(entry) = map.next_entry::<Cow<'de, str>, &'de RawValue>()? {
                    out.push(entry);
                }
                Ok(Members(out))
            }
        }
        deserializer.deserialize_map(Each)
    }
}
