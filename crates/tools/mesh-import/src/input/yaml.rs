//! Parses YAML and JSON into nodes. Errors never quote a value, which may be a secret.

mod lookahead;

use super::cloudformation::is_template;
use crate::{
    budget::{Budget, Cost},
    object::{Data, NODE_BYTES, Node},
};
use lookahead::{Lookahead, Style};
use serde::de::IgnoredAny;
use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle, StrInput, StructureStyle};
use std::collections::HashMap;
use types::Str;

/// The maximum nesting depth of maps and lists, with aliases expanded.
const DEPTH_MAX: usize = 100;
/// The maximum number of bytes that anchors and aliases may copy in one run.
const ALIAS_BYTES_MAX: usize = 32 << 20;
const ITEMS_MAX: usize = 1_000_000;
/// When a list or map reaches this many items, the rest are counted without parsing, to reject an oversized collection early.
const LOOKAHEAD_ITEMS: usize = 1_000;

/// A line number and an error message.
pub(super) type Error = (usize, String);

/// Parses a text into documents. The text is YAML, or concatenated JSON values as repeated AWS CLI calls print them.
///
/// `copied` counts the bytes copied for YAML aliases. The result is incomplete if the import's budget is exhausted.
pub(super) fn documents(text: &str, copied: &mut usize, budget: &Budget) -> Result<Vec<Node>, Error> {
    let (mut out, mut rest, mut lines_before) = (Vec::new(), text, 0);
    while !rest.is_empty() && budget.spend(Cost::memory(1, NODE_BYTES)) {
        let mut values = serde_json::Deserializer::from_str(rest).into_iter::<IgnoredAny>();
        let is_json = rest.trim_start().starts_with(['{', '[']) && matches!(values.next(), Some(Ok(_)));
        let (part, after) = rest.split_at(if is_json { values.byte_offset() } else { rest.len() });
        let parser = Parser::new_from_str(part);
        let lookahead = Lookahead::new(part, is_json);
        Reader {
            parser,
            lookahead,
            offset: None,
            lines_before,
            anchors: HashMap::new(),
            first_tag: None,
            copied,
            budget,
        }
        .read(&mut out)?;
        lines_before += part.matches('\n').count();
        rest = after;
    }
    Ok(out)
}

/// A parsed node with its size in bytes and the height of its subtree.
#[derive(Clone)]
struct Measured {
    node: Node,
    bytes: usize,
    height: usize,
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    lookahead: Lookahead<'a>,
    /// The byte offset at which the latest parser event starts.
    offset: Option<usize>,
    lines_before: usize,
    anchors: HashMap<usize, Measured>,
    /// The line of the document's first custom tag.
    first_tag: Option<usize>,
    copied: &'a mut usize,
    budget: &'a Budget,
}

impl<'a> Reader<'a> {
    fn read(mut self, out: &mut Vec<Node>) -> Result<(), Error> {
        while let Some((event, _)) = self.next()? {
            if matches!(event, Event::DocumentStart { .. })
                && let Some(Measured { node, .. }) = self.value(0)?
            {
                if let Some(line) = self.first_tag.take()
                    && !is_template(&node)
                    && !self.budget.is_exhausted()
                {
                    return Err((
                        line,
                        "custom tags are supported only in CloudFormation templates; render the file first"
                            .to_owned(),
                    ));
                }
                out.push(node);
            }
        }
        Ok(())
    }

    /// The next event and its line, or `None` at the end of the stream or the budget.
    fn next(&mut self) -> Result<Option<(Event<'a>, usize)>, Error> {
        loop {
            if self.budget.is_exhausted() {
                return Ok(None);
            }
            match self.parser.next_event() {
                Some(Ok((Event::Comment { .. }, _))) => {}
                Some(Ok((Event::StreamEnd { .. }, _))) => return Ok(None),
                Some(Ok((event, span))) => {
                    self.offset = span.start.byte_offset();
                    return Ok(Some((event, self.lines_before + span.start.line())));
                }
                Some(Err(error)) => return Err((self.lines_before + error.marker().line(), error.info())),
                None => return Ok(None),
            }
        }
    }

    fn copy(&mut self, bytes: usize, line: usize) -> Result<(), Error> {
        *self.copied += bytes;
        self.budget.spend(Cost::memory(1, bytes));
        match *self.copied > ALIAS_BYTES_MAX {
            true => Err((line, format!("aliases expand to more than {} MiB", ALIAS_BYTES_MAX >> 20))),
            false => Ok(()),
        }
    }

    /// Parses the next value. Returns `None` at the end of the enclosing list or map.
    fn value(&mut self, depth: usize) -> Result<Option<Measured>, Error> {
        let Some((event, line)) = self.next()? else { return Ok(None) };
        let too_deep = || Err((line, format!("nested deeper than {DEPTH_MAX} levels")));
        if depth > DEPTH_MAX {
            return too_deep();
        }
        let function =
            event.tag().filter(|tag| !tag.is_yaml_core_schema()).map(|tag| long_form(tag.suffix()));
        self.first_tag = self.first_tag.or(function.as_ref().map(|_| line));
        if let Some(text) = event.scalar().map(|(text, _)| text).or(event.is_node().then_some("")) {
            self.budget.spend(Cost::memory(1, NODE_BYTES + text.len()));
        }
        let start = self.offset.zip(style(&event));
        let check_length = |reader: &mut Self, length: usize| {
            let is_too_long = match start {
                Some((offset, style)) if length == LOOKAHEAD_ITEMS => {
                    reader.lookahead.exceeds(offset, style, ITEMS_MAX)
                }
                _ => length > ITEMS_MAX,
            };
            match is_too_long {
                true => Err((line, format!("a list or map has more than {ITEMS_MAX} items; split it"))),
                false => Ok(()),
            }
        };
        let (mut bytes, mut height) = (NODE_BYTES, 0);
        let mut child = |reader: &mut Self| {
            Ok::<_, Error>(reader.value(depth + 1)?.map(|child| {
                (bytes, height) = (bytes + child.bytes, height.max(child.height + 1));
                child.node
            }))
        };
        let (data, anchor) = match event {
            Event::Alias { anchor_id: id, .. } => {
                let value = self
                    .anchors
                    .get(&id)
                    .cloned()
                    .ok_or((line, "an alias refers to its own parent".to_owned()))?;
                self.copy(value.bytes, line)?;
                return if depth + value.height > DEPTH_MAX { too_deep() } else { Ok(Some(value)) };
            }
            Event::Scalar {
                value: text,
                style: ScalarStyle::Plain { .. },
                anchor_id: anchor,
                tag: None,
                ..
            } if ["", "~", "null", "Null", "NULL"].contains(&&*text) => (Data::Null, anchor),
            Event::Scalar { value: text, anchor_id: anchor, .. } => {
                bytes += text.len();
                (Data::Text(Str::new(text)), anchor)
            }
            Event::SequenceStart { anchor_id: anchor, .. } => {
                let mut items = Vec::new();
                while let Some(item) = child(self)? {
                    items.push(item);
                    check_length(self, items.len())?;
                }
                (Data::List(items.into()), anchor)
            }
            Event::MappingStart { anchor_id: anchor, .. } => {
                let mut members = Vec::new();
                while let Some(key) = child(self)? {
                    members.extend(child(self)?.map(|value| (key, value)));
                    check_length(self, members.len())?;
                }
                (map(members)?, anchor)
            }
            _ => return Ok(None),
        };
        let mut value =
            Measured { node: Node::new(data, line.try_into().unwrap_or(u32::MAX)), bytes, height };
        if let Some(name) = function {
            let (more, line) = (2 * NODE_BYTES + name.len(), value.node.line);
            self.budget.spend(Cost::memory(1, more));
            let node = Node::new(Data::map(vec![(name, value.node)]), line);
            value = Measured { node, bytes: bytes + more, height: height + 1 };
        }
        if anchor != 0 {
            self.copy(bytes, line)?;
            self.anchors.insert(anchor, value.clone());
        }
        Ok(Some(value))
    }
}

/// The YAML style (block or flow) of the list or map that `event` starts.
fn style(event: &Event<'_>) -> Option<Style> {
    let (Event::SequenceStart { style: notation, .. } | Event::MappingStart { style: notation, .. }) = event
    else {
        return None;
    };
    Some(match (notation, matches!(event, Event::SequenceStart { .. })) {
        (StructureStyle::Block, true) => Style::BlockList,
        (StructureStyle::Block, false) => Style::BlockMap,
        (StructureStyle::Flow, _) => Style::Flow,
        _ => return None,
    })
}

/// The key that a CloudFormation tag abbreviates: `!Sub x` is `{"Fn::Sub": x}`.
fn long_form(tag: &str) -> Str {
    if matches!(tag, "Ref" | "Condition") { tag.into() } else { format!("Fn::{tag}").into() }
}

/// Builds a map, applying `<<` merge keys. Explicit members take precedence.
fn map(members: Vec<(Node, Node)>) -> Result<Data, Error> {
    let (mut own, mut merged) = (Vec::with_capacity(members.len()), Vec::new());
    for (key, value) in members {
        match (key.data, value) {
            (Data::Text(key), Node { data: Data::List(items), .. }) if key == "<<" => merged.extend(items),
            (Data::Text(key), value) if key == "<<" => merged.push(value),
            (Data::Text(name), value) => own.push((name, value, key.line)),
            _ => {
                return Err((
                    key.line as usize,
                    "a key must be a string; if this is a template, render it first".to_owned(),
                ));
            }
        }
    }
    own.sort_by(|a, b| a.0.cmp(&b.0));
    if let Some([_, (key, _, line)]) = own.windows(2).find(|two| two[0].0 == two[1].0 && two[0].1 != two[1].1)
    {
        return Err((*line as usize, format!("the key {key:?} occurs twice with different values")));
    }
    let mut all = Vec::with_capacity(own.len());
    all.extend(own.into_iter().map(|(key, value, _)| (key, value)));
    for node in merged {
        let Data::Map(members) = node.data else {
            return Err((node.line as usize, "<< takes maps".to_owned()));
        };
        all.extend(members);
    }
    Ok(Data::map(all))
}
