//! HCL version 1: `key = value`, `block { }`, `block "label" { }`, heredocs, comments.
//!
//! An object under a key becomes a one-element list, and repeating the key with another object appends to that list. For other
//! values, a repeated key replaces the earlier value.

mod cursor;
mod literal;

use super::{DEPTH_MAX, Data, Member, Node, SyntaxError};
use cursor::Cursor;
use std::collections::HashMap;

/// Parses HCL version 1.
///
/// # Errors
/// The first [`SyntaxError`].
pub fn read(text: &str) -> Result<Node, SyntaxError> {
    let mut c = Cursor::new(text);
    let data = body(&mut c, true, 0)?;
    Ok(Node { line: 1, data })
}

/// Like [`read`], but rejects duplicate keys. Blocks may be repeated.
///
/// # Errors
/// The first [`SyntaxError`], else the first [`Repeated`] value.
pub fn read_once(text: &str) -> Result<Node, OnceError> {
    let mut c = Cursor::new(text);
    let data = body(&mut c, true, 0)?;
    match c.repeated {
        Some(repeated) => Err(repeated.into()),
        None => Ok(Node { line: 1, data }),
    }
}

/// Parses the members of the top level as they are written, with every repetition of a key.
///
/// # Errors
/// The first [`SyntaxError`].
pub fn members(text: &str) -> Result<Vec<Member>, SyntaxError> {
    let (mut c, mut all) = (Cursor::new(text), Vec::new());
    loop {
        c.skip_blank()?;
        match c.peek() {
            None => return Ok(all),
            Some(',') => c.advance(1),
            Some(_) => all.extend(item(&mut c, true, 0)?),
        }
    }
}

/// A duplicate key.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("The argument {key:?} at {line}:{column} was already set. Each argument can only be defined once")]
pub struct Repeated {
    /// The key.
    pub key: String,
    /// Line of the second occurrence, from 1.
    pub line: u32,
    /// Column in characters, from 1.
    pub column: u32,
}

/// An error from [`read_once`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum OnceError {
    /// The input is not valid HCL.
    #[error(transparent)]
    Syntax(#[from] SyntaxError),
    /// The input has a duplicate key.
    #[error(transparent)]
    Repeated(#[from] Repeated),
}

/// Parses keys and values up to the end of the enclosing block or, at the top level, of the text.
fn body(c: &mut Cursor<'_>, top: bool, depth: usize) -> Result<Data, SyntaxError> {
    if depth > DEPTH_MAX {
        return Err(c.error("nested too deeply"));
    }
    let first_line = c.line();
    let mut object = ObjectBuilder::default();
    loop {
        c.skip_blank()?;
        match c.peek() {
            None if top => return Ok(object.done()),
            None => {
                let remedy = format!("the {{ on line {first_line} needs a }}");
                return Err(c.error(&format!("object expected closing RBRACE got: EOF; {remedy}")));
            }
            Some('}') if !top => {
                c.bump();
                return Ok(object.done());
            }
            Some(_) => {}
        }
        let at = c.mark();
        let Some(member) = item(c, top, depth)? else { return Ok(object.done()) };
        if let Some(key) = object.add(member) {
            c.repeat(at, key);
        }
        c.skip_blank()?;
        if c.peek() == Some(',') {
            c.bump();
        }
    }
}

/// One `key = value` or `key "label" { … }`; `None` for an assignment without value at the end of the text.
fn item(c: &mut Cursor<'_>, top: bool, depth: usize) -> Result<Option<Member>, SyntaxError> {
    let mut keys: Vec<(String, u32)> = Vec::new();
    loop {
        c.skip_blank()?;
        let line = c.line();
        match c.peek() {
            Some('=') if keys.len() == 1 => {
                c.bump();
                c.skip_blank()?;
                if c.peek().is_none() && top {
                    return Ok(None);
                }
                let value = value(c, depth)?;
                return Ok(nest(keys, value));
            }
            Some('=') if keys.len() > 1 => {
                return Err(
                    c.error("nested object expected: LBRACE got: ASSIGN; write { after a label, without =")
                );
            }
            Some('{') if !keys.is_empty() => {
                let value = value(c, depth)?;
                return Ok(nest(keys, value));
            }
            Some('"') => keys.push((literal::quoted(c)?, line)),
            Some(ch) if literal::starts_word(ch) => keys.push((literal::word(c), line)),
            Some('{') if top => {
                return Err(c.error(
                    "expected a key, got: '{'; if this is JSON, remove everything before it, even comments",
                ));
            }
            Some(_) | None if keys.is_empty() => return Err(c.unexpected("a key")),
            Some(_) | None => {
                let last = keys.last().map_or("", |(k, _)| k.as_str());
                return Err(c.unexpected(&format!("\"=\" or \"{{\" after the key {last:?}")));
            }
        }
        // Each block label adds a level of nesting.
        if keys.len() > DEPTH_MAX {
            return Err(c.error("nested too deeply"));
        }
    }
}

/// Wraps `value` in one nested block per HCL label. The last of `keys` is the innermost.
fn nest(keys: Vec<(String, u32)>, value: Node) -> Option<Member> {
    let mut keys = keys.into_iter().rev();
    let (key, line) = keys.next()?;
    let mut member = Member { key, line, value: wrap(value) };
    for (key, line) in keys {
        let inner = Node { line: member.line, data: Data::Object(vec![member]) };
        member = Member { key, line, value: wrap(inner) };
    }
    Some(member)
}

fn wrap(value: Node) -> Node {
    if matches!(value.data, Data::Object(_)) {
        Node { line: value.line, data: Data::List(vec![value]) }
    } else {
        value
    }
}

fn value(c: &mut Cursor<'_>, depth: usize) -> Result<Node, SyntaxError> {
    let line = c.line();
    let data = match c.peek() {
        Some('"') => Data::Text(literal::quoted(c)?),
        Some('<') => Data::Text(literal::heredoc(c)?),
        Some('[') => {
            c.bump();
            list(c, depth + 1)?
        }
        Some('{') => {
            c.bump();
            body(c, false, depth + 1)?
        }
        Some(ch) if ch == '-' || ch.is_ascii_digit() => literal::number(c)?,
        Some(ch) if literal::starts_word(ch) => {
            let at = c.mark();
            match literal::word(c).as_str() {
                "true" => Data::Bool(true),
                "false" => Data::Bool(false),
                other => {
                    return Err(
                        c.error_at(at, &format!("Unknown token: IDENT {other}; a text needs double quotes"))
                    );
                }
            }
        }
        _ => return Err(c.unexpected("a value")),
    };
    Ok(Node { line, data })
}

fn list(c: &mut Cursor<'_>, depth: usize) -> Result<Data, SyntaxError> {
    if depth > DEPTH_MAX {
        return Err(c.error("nested too deeply"));
    }
    let mut items = Vec::new();
    loop {
        c.skip_blank()?;
        if c.peek() == Some(']') {
            c.bump();
            return Ok(Data::List(items));
        }
        items.push(value(c, depth)?);
        c.skip_blank()?;
        match c.peek() {
            Some(',') => c.bump(),
            Some(']') => {}
            _ => return Err(c.unexpected("list comma or list end")),
        }
    }
}

/// Builds an HCL object, collecting repeated blocks of the same name into a list.
#[derive(Default)]
struct ObjectBuilder {
    members: Vec<Member>,
    /// Position of each key, and whether its value is a list of blocks.
    index: HashMap<String, (usize, bool)>,
}

impl ObjectBuilder {
    /// Adds a member. Returns its key if it replaced an earlier value.
    fn add(&mut self, new: Member) -> Option<String> {
        let is_blocks = matches!(&new.value.data, Data::List(list) if are_objects(list));
        let Some((at, was_blocks)) = self.index.get_mut(&new.key) else {
            self.index.insert(new.key.clone(), (self.members.len(), is_blocks));
            self.members.push(new);
            return None;
        };
        let old = &mut self.members[*at];
        let joins = std::mem::replace(was_blocks, is_blocks) && is_blocks;
        match (&mut old.value.data, new.value.data) {
            (Data::List(a), Data::List(b)) if joins => {
                a.extend(b);
                None
            }
            (_, data) => {
                old.line = new.line;
                old.value = Node { line: new.value.line, data };
                Some(new.key)
            }
        }
    }
    fn done(mut self) -> Data {
        // Most blocks of a large policy have one member.
        self.members.shrink_to_fit();
        Data::Object(self.members)
    }
}

fn are_objects(list: &[Node]) -> bool {
    !list.is_empty() && list.iter().all(|n| matches!(n.data, Data::Object(_)))
}
