//! Parses RE2 syntax into the HIR that `regex-automata` compiles. Each step is charged to a budget.

use crate::{
    Budget, Error, NESTING_MAX, REPEAT_MAX,
    class::{self, eat},
    invalid,
};
use regex_syntax::hir::{Capture, Class, ClassUnicode, Hir, Look, Repetition};
use std::mem;

#[derive(Clone, Copy, Default)]
struct Flags {
    ignore_case: bool,
    multi_line: bool,
    dot_matches_newline: bool,
    ungreedy: bool,
}

/// Measurements of a subexpression, for enforcing limits.
#[derive(Clone, Copy, Default)]
struct Extent {
    size: u64,
    /// The largest product of nested repetition counts.
    repeats: u32,
    depth: usize,
}

/// Parser state for a group whose `)` has not been reached yet, or for the whole expression.
#[derive(Default)]
struct Group {
    capture: Option<u32>,
    flags: Flags,
    /// The `|` alternatives parsed so far. `extent` measures them together.
    branches: Vec<Hir>,
    extent: Extent,
    /// The items of the `|` alternative that is being parsed.
    items: Vec<(Hir, Extent)>,
}

impl Group {
    fn end_branch(&mut self) {
        self.extent.size += 1;
        for (_, item) in &self.items {
            self.extent.size += item.size;
            self.extent.repeats = self.extent.repeats.max(item.repeats);
            self.extent.depth = self.extent.depth.max(item.depth);
        }
        self.branches.push(Hir::concat(self.items.drain(..).map(|(hir, _)| hir).collect()));
    }

    fn finish(mut self) -> (Hir, Extent) {
        self.end_branch();
        let mut hir = Hir::alternation(self.branches);
        if let Some(index) = self.capture {
            hir = Hir::capture(Capture { index, name: None, sub: Box::new(hir) });
        }
        (hir, self.extent)
    }
}

struct Parser<'a> {
    rest: &'a str,
    budget: &'a mut Budget,
    group: Group,
    outer: Vec<Group>,
    captures: u32,
}

pub(crate) fn parse(text: &str, budget: &mut Budget) -> Result<Hir, Error> {
    let mut parser = Parser { rest: text, budget, group: Group::default(), outer: Vec::new(), captures: 0 };
    while !parser.rest.is_empty() {
        parser.step()?;
    }
    if !parser.outer.is_empty() {
        return Err(Error::Syntax("missing )".into()));
    }
    Ok(parser.group.finish().0)
}

impl Parser<'_> {
    fn step(&mut self) -> Result<(), Error> {
        let (start, flags) = (self.rest, self.group.flags);
        if let Some((min, max, after)) = repetition(start) {
            self.rest = after;
            return self.repeat(min, max, start);
        }
        let (length, look) = match start.as_bytes() {
            [b'^', ..] => (1, if flags.multi_line { Look::StartLF } else { Look::Start }),
            [b'$', ..] => (1, if flags.multi_line { Look::EndLF } else { Look::End }),
            [b'\\', b'A', ..] => (2, Look::Start),
            [b'\\', b'z', ..] => (2, Look::End),
            [b'\\', b'b', ..] => (2, Look::WordAscii),
            [b'\\', b'B', ..] => (2, Look::WordAsciiNegate),
            [mark @ (b'(' | b'|' | b')'), ..] => {
                self.rest = &start[1..];
                return self.punctuation(*mark, start);
            }
            _ => return self.characters(),
        };
        self.rest = &start[length..];
        self.leaf(Hir::look(look), 1)
    }

    fn punctuation(&mut self, mark: u8, start: &str) -> Result<(), Error> {
        self.budget.spend(1)?;
        match mark {
            b'(' => self.open(start),
            b')' => {
                let outer = self.outer.pop().ok_or_else(|| Error::Syntax("unexpected )".into()))?;
                let (hir, extent) = mem::replace(&mut self.group, outer).finish();
                self.nested(hir, extent)
            }
            _ => {
                self.group.end_branch();
                Ok(())
            }
        }
    }

    fn characters(&mut self) -> Result<(), Error> {
        let flags = self.group.flags;
        let any = || class::range(0, char::MAX.into());
        let class = if eat(&mut self.rest, "[") {
            class::bracketed(&mut self.rest, flags.ignore_case, self.budget)?
        } else if eat(&mut self.rest, ".") {
            let mut dot = any();
            if !flags.dot_matches_newline {
                dot.difference(&class::range('\n'.into(), '\n'.into()));
            }
            dot
        } else if eat(&mut self.rest, r"\C") {
            // In Envoy, `\C` matches one byte. Input here is UTF-8, so it matches one character.
            any()
        } else if eat(&mut self.rest, r"\Q") {
            let (quoted, after) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
            self.rest = after;
            return quoted.chars().try_for_each(|c| self.literal(c.into()));
        } else if let Some(class) = class::named(&mut self.rest, flags.ignore_case, self.budget)? {
            class
        } else {
            let code = class::code_point(&mut self.rest)?;
            return self.literal(code);
        };
        let size = class::size(&class);
        self.class(class, size)
    }

    fn literal(&mut self, code: u32) -> Result<(), Error> {
        let mut class = class::range(code, code);
        if self.group.flags.ignore_case {
            class.case_fold_simple();
        }
        let size = class.iter().map(|r| r.end().len_utf8() as u64).sum();
        self.class(class, size)
    }

    fn class(&mut self, class: ClassUnicode, size: u64) -> Result<(), Error> {
        self.leaf(Hir::class(Class::Unicode(class)), size.max(1))
    }

    fn leaf(&mut self, hir: Hir, size: u64) -> Result<(), Error> {
        self.budget.spend(size)?;
        self.group.items.push((hir, Extent { size, repeats: 1, depth: 0 }));
        Ok(())
    }

    fn nested(&mut self, hir: Hir, inner: Extent) -> Result<(), Error> {
        if inner.depth >= NESTING_MAX {
            return Err(Error::TooDeep);
        }
        self.group.items.push((hir, Extent { depth: inner.depth + 1, ..inner }));
        Ok(())
    }

    fn repeat(&mut self, min: u32, max: Option<u32>, start: &str) -> Result<(), Error> {
        let greedy = eat(&mut self.rest, "?") == self.group.flags.ungreedy;
        let operator = &start[..start.len() - self.rest.len()];
        if repetition(self.rest).is_some() {
            return Err(invalid("invalid nested repetition operator", start));
        }
        let missing = || invalid("missing argument to repetition operator", operator);
        let (sub, inner) = self.group.items.pop().ok_or_else(missing)?;
        let copies = max.unwrap_or(min).max(1);
        let repeats = inner.repeats.max(1).saturating_mul(copies);
        if repeats > REPEAT_MAX || max.is_some_and(|max| max < min) {
            return Err(invalid(&format!("invalid repeat count (at most {REPEAT_MAX})"), operator));
        }
        let size = (inner.size + 1) * u64::from(copies);
        self.budget.spend(size - inner.size)?;
        let hir = Hir::repetition(Repetition { min, max, greedy, sub: Box::new(sub) });
        self.nested(hir, Extent { size, repeats, ..inner })
    }

    /// Parses the text after `(`: a new group, or flags for the rest of the current group.
    fn open(&mut self, start: &str) -> Result<(), Error> {
        let unsupported = || invalid("invalid or unsupported group syntax", start);
        let mut flags = self.group.flags;
        let mut capturing = true;
        if eat(&mut self.rest, "?P<") || eat(&mut self.rest, "?<") {
            let (name, after) = self.rest.split_once('>').ok_or_else(unsupported)?;
            if name.is_empty() || !name.chars().all(class::allowed_in_group_name) {
                return Err(unsupported());
            }
            self.rest = after;
        } else if eat(&mut self.rest, "?") {
            let (letters, after) = self.rest.split_at(self.rest.find([':', ')']).ok_or_else(unsupported)?);
            flags = flags.with(letters).ok_or_else(unsupported)?;
            self.rest = &after[1..];
            if after.starts_with(')') {
                self.group.flags = flags;
                return Ok(());
            }
            capturing = false;
        }
        if self.outer.len() >= NESTING_MAX {
            return Err(Error::TooDeep);
        }
        self.captures += u32::from(capturing);
        let inner = Group { capture: capturing.then_some(self.captures), flags, ..Group::default() };
        self.outer.push(mem::replace(&mut self.group, inner));
        Ok(())
    }
}

impl Flags {
    /// Applies flags such as `is-m`.
    fn with(mut self, letters: &str) -> Option<Self> {
        let mut on = true;
        for letter in letters.chars() {
            match letter {
                'i' => self.ignore_case = on,
                'm' => self.multi_line = on,
                's' => self.dot_matches_newline = on,
                'U' => self.ungreedy = on,
                '-' if on => on = false,
                _ => return None,
            }
        }
        (!letters.ends_with('-')).then_some(self)
    }
}

/// Parses a leading repetition operator into its bounds and the remaining text. A `{` that starts no repetition is a literal.
fn repetition(text: &str) -> Option<(u32, Option<u32>, &str)> {
    let (operator, mut rest) = text.split_at_checked(1)?;
    match operator {
        "*" => Some((0, None, rest)),
        "+" => Some((1, None, rest)),
        "?" => Some((0, Some(1), rest)),
        "{" => {
            let min = number(&mut rest)?;
            if eat(&mut rest, ",}") {
                return Some((min, None, rest));
            }
            let max = if eat(&mut rest, ",") { number(&mut rest)? } else { min };
            Some((min, Some(max), rest.strip_prefix('}')?))
        }
        _ => None,
    }
}

fn number(rest: &mut &str) -> Option<u32> {
    let (digits, after) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
    *rest = after;
    (digits == "0" || digits.starts_with(|c| c != '0')).then(|| digits.parse().unwrap_or(u32::MAX))
}
