//! Regular expressions with the syntax and semantics of RE2, as Consul and Envoy read them.
//!
//! Every expression that a user supplies goes through this crate. Its size is computed while it is parsed, so one that is too
//! expensive is refused before anything is compiled. `regex-automata` compiles and matches, in time linear in the text.
//!
//! The parser is our own because the dialect of `regex-syntax` differs from RE2: its `\w`, `\d`, `\s` and `\b` cover Unicode, it has no
//! `\Q…\E`, it refuses a literal `{`, and it gives `&&`, `--` and `[` a meaning inside a class.

mod class;
pub mod legacy;
mod parse;

use regex_automata::{meta, nfa::thompson::WhichCaptures};
use regex_syntax::hir::{Hir, Look};

/// Maximum size of a regular expression, or of all expressions in one filter. Each byte and each class range counts as 1, and `{n}`
/// multiplies the size by n.
pub const SIZE_MAX: u64 = 100_000;
/// Largest repetition count in a regular expression; nested counts multiply.
pub const REPEAT_MAX: u32 = 1000;
/// Deepest nesting of groups and repetitions in a regular expression.
pub const NESTING_MAX: usize = 100;
/// Limit on a query template's regular expression: its size multiplied by its number of capture groups.
pub const CAPTURE_SIZE_MAX: u64 = 1_000_000;

/// Why an expression was refused.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// The expression is not valid RE2 syntax.
    #[error("{0}")]
    Syntax(String),
    /// The expression's size exceeds [`SIZE_MAX`], or what remains of a shared [`Budget`].
    #[error("expression too large: use fewer or smaller repetitions and Unicode classes")]
    TooLarge,
    /// The expression is nested deeper than [`NESTING_MAX`].
    #[error("expression nests deeper than {NESTING_MAX} levels")]
    TooDeep,
}

/// The remaining allowance for the combined size of a set of regular expressions.
#[derive(Debug)]
pub struct Budget(u64);

impl Default for Budget {
    fn default() -> Self {
        Self(SIZE_MAX)
    }
}

impl Budget {
    /// Creates a budget of `size` instead of the default [`SIZE_MAX`].
    pub fn new(size: u64) -> Self {
        Self(size)
    }

    /// Runs `work` with a sub-budget of at most [`SIZE_MAX`], and deducts the amount spent from this budget.
    pub fn lend<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let mut part = Self(self.0.min(SIZE_MAX));
        self.0 -= part.0;
        let result = work(&mut part);
        self.0 += part.0;
        result
    }

    fn spend(&mut self, size: u64) -> Result<(), Error> {
        self.0 = self.0.checked_sub(size).ok_or(Error::TooLarge)?;
        Ok(())
    }
}

/// Which syntax is accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dialect {
    /// Strict RE2 syntax, which is used to validate new input.
    Re2,
    /// RE2, with a fallback to the [`legacy`] syntax: for evaluating expressions that an earlier release may have stored.
    Stored,
}

/// Validates an expression without compiling it.
///
/// # Errors
/// See [`Error`].
pub fn check(text: &str, budget: &mut Budget) -> Result<(), Error> {
    parse::parse(text, budget).map(drop)
}

fn read(text: &str, dialect: Dialect, budget: &mut Budget) -> Result<(Hir, u64), Error> {
    let before = budget.0;
    let hir = match parse::parse(text, budget) {
        Err(error @ (Error::Syntax(_) | Error::TooDeep)) if dialect == Dialect::Stored => {
            legacy::parse(text, budget).ok_or(error)
        }
        parsed => parsed,
    }?;
    Ok((hir, before - budget.0))
}

/// A compiled expression.
#[derive(Clone, Debug)]
pub struct Regex(meta::Regex);

impl Regex {
    /// Compiles an expression that matches anywhere in a text.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn new(text: &str) -> Result<Self, Error> {
        Self::within(text, Dialect::Re2, &mut Budget::default())
    }

    /// Compiles one of several expressions that share a budget.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn within(text: &str, dialect: Dialect, budget: &mut Budget) -> Result<Self, Error> {
        let (hir, size) = read(text, dialect, budget)?;
        Self::build(&hir, size, WhichCaptures::Implicit)
    }

    /// Compiles an expression that must match the whole text, as in Envoy.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn anchored(text: &str) -> Result<Self, Error> {
        let (hir, size) = read(text, Dialect::Re2, &mut Budget::default())?;
        let hir = Hir::concat(vec![Hir::look(Look::Start), hir, Hir::look(Look::End)]);
        Self::build(&hir, size, WhichCaptures::Implicit)
    }

    /// Compiles an expression whose groups [`Regex::captures`] reports.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn capturing(text: &str, dialect: Dialect) -> Result<Self, Error> {
        let (hir, size) = read(text, dialect, &mut Budget::default())?;
        // Limit size times group count, because the matcher stores every capture group's position for every NFA state.
        if size.saturating_mul(hir.properties().explicit_captures_len() as u64) > CAPTURE_SIZE_MAX {
            return Err(Error::TooLarge);
        }
        Self::build(&hir, size, WhichCaptures::All)
    }

    fn build(hir: &Hir, size: u64, captures: WhichCaptures) -> Result<Self, Error> {
        // Scale the lazy DFA's cache with the expression's size, so that the size budget also bounds the memory used during matching.
        let cache = (size * 256).clamp(32 << 10, 4 << 20) as usize;
        let config = meta::Config::new().which_captures(captures).hybrid_cache_capacity(cache);
        with_stack_for(depth(hir), || {
            meta::Builder::new()
                .configure(config)
                .build_from_hir(hir)
                .map(Self)
                .map_err(|_size| Error::TooLarge)
        })
    }

    /// Whether `text` matches.
    pub fn is_match(&self, text: &str) -> bool {
        self.0.is_match(text)
    }

    /// The leftmost match followed by its groups, with `""` for a group that did not take part. Empty without a match.
    pub fn captures<'t>(&self, text: &'t str) -> Vec<&'t str> {
        let mut found = self.0.create_captures();
        self.0.captures(text, &mut found);
        found.iter().map(|span| span.and_then(|s| text.get(s.range())).unwrap_or("")).collect()
    }

    /// Replaces every match as RE2 does: `\0` to `\9` in `substitution` stand for the groups, and `\\` for a backslash.
    pub fn replace_all(&self, text: &str, substitution: &str) -> String {
        let (mut out, mut copied) = (String::new(), 0);
        for found in self.0.captures_iter(text) {
            let Some(whole) = found.get_match() else { continue };
            out.push_str(&text[copied..whole.start()]);
            copied = whole.end();
            let mut chars = substitution.chars();
            while let Some(c) = chars.next() {
                let escaped = if c == '\\' { chars.next() } else { None };
                match escaped.and_then(|c| c.to_digit(10)) {
                    Some(group) => {
                        out.extend(found.get_group(group as usize).map(|span| &text[span.range()]));
                    }
                    None => out.push(escaped.unwrap_or(c)),
                }
            }
        }
        out + &text[copied..]
    }
}

fn depth(hir: &Hir) -> usize {
    1 + hir.kind().subs().iter().map(depth).max().unwrap_or(0)
}

/// Runs `compile`, on a temporary stack if the thread's stack is too small for `depth` nesting levels. Each level takes up to 14 KiB in an
/// unoptimised build. Lowering the nesting limit instead would break expressions that earlier releases stored.
fn with_stack_for<T>(depth: usize, compile: impl FnOnce() -> T) -> T {
    let bytes = (512 + 32 * depth) << 10;
    stacker::maybe_grow(bytes, bytes, compile)
}

/// A syntax error that quotes the start of the offending text.
fn invalid(what: &str, text: &str) -> Error {
    Error::Syntax(format!("{what}: `{}`", &text[..text.floor_char_boundary(40)]))
}

#[cfg(test)]
mod tests;
