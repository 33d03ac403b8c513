//! The legacy regex dialect, which is that of Rust's `regex` crate.
//! Releases at format versions 1 and 2 used it for filters and query templates.
//!
//! Expressions stored by those releases must keep working, and their Raft log entries must be accepted or rejected exactly as before.

use crate::{Budget, Error, Regex, class, with_stack_for};
use regex_automata::meta;
use regex_syntax::{
    ast::{self, Ast, ClassSetItem, Flag},
    hir::{Class, Hir, HirKind, translate::Translator},
};

/// The legacy size limit of a compiled expression.
const COMPILED_BYTES: usize = 1 << 20;
/// The default limit of `regex-syntax` on nesting.
pub(crate) const NESTING: usize = 250;
/// Approximate number of code point ranges in the largest Unicode character classes.
const TABLE_SIZE: u64 = 800;
/// Number of case-folded code points that cost one budget unit.
const FOLDED_PER_UNIT: u64 = 64;

/// Compiles in the legacy dialect. The cost is unbounded, so use this only for log entries of formats 1 and 2.
///
/// # Errors
/// The legacy dialect rejects the expression.
pub fn compile(text: &str) -> Result<Regex, Error> {
    let config = meta::Config::new().nfa_size_limit(Some(COMPILED_BYTES));
    with_stack_for(text.len().min(NESTING), || {
        let built = meta::Builder::new().configure(config).build(text);
        built
            .map(Regex)
            .map_err(|e| e.syntax_error().map_or(Error::TooLarge, |e| Error::Syntax(e.to_string())))
    })
}

/// Whether the expression is valid in the legacy dialect and cheap enough for [`compile`].
pub fn accepts(text: &str) -> bool {
    parse(text, &mut Budget::default()).is_some() && compile(text).is_ok()
}

pub(crate) fn parse(text: &str, budget: &mut Budget) -> Option<Hir> {
    budget.spend(text.len() as u64).ok()?;
    let ast = ast::parse::Parser::new().parse(text).ok()?;
    ast::visit(&ast, Classes { budget, ignore_case: false, width: 0 }).ok()?;
    let hir = Translator::new().translate(text, &ast).ok()?;
    budget.spend(size(&hir)).ok()?;
    Some(hir)
}

fn size(hir: &Hir) -> u64 {
    let inner = hir.kind().subs().iter().map(size).fold(1, u64::saturating_add);
    match hir.kind() {
        HirKind::Literal(text) => text.0.len() as u64,
        HirKind::Class(Class::Unicode(set)) => class::size(set),
        HirKind::Repetition(r) => inner.saturating_mul(r.max.unwrap_or(r.min).max(1).into()),
        _ => inner,
    }
}

/// Charges the budget for the character classes that the AST-to-HIR translation will build and case-fold.
struct Classes<'a> {
    budget: &'a mut Budget,
    /// Whether `(?i)` has appeared so far.
    ignore_case: bool,
    /// An upper bound on the number of code points in the current character class.
    width: u64,
}

impl Classes<'_> {
    fn fold(&mut self) -> Result<(), Error> {
        let width = if self.ignore_case { self.width.min(char::MAX.into()) } else { 0 };
        self.budget.spend(width / FOLDED_PER_UNIT)
    }

    fn table(&mut self, width: u64) -> Result<(), Error> {
        self.width += width;
        self.budget.spend(TABLE_SIZE)
    }
}

impl ast::Visitor for Classes<'_> {
    type Output = ();
    type Err = Error;

    fn finish(self) -> Result<(), Error> {
        Ok(())
    }

    fn visit_pre(&mut self, node: &Ast) -> Result<(), Error> {
        let flags = match node {
            Ast::Flags(set) => Some(&set.flags),
            Ast::Group(group) => group.flags(),
            _ => None,
        };
        self.ignore_case |= flags.and_then(|f| f.flag_state(Flag::CaseInsensitive)) == Some(true);
        self.width = 0;
        Ok(())
    }

    fn visit_post(&mut self, node: &Ast) -> Result<(), Error> {
        match node {
            Ast::ClassPerl(_) => self.table(0),
            Ast::ClassUnicode(_) => self.table(char::MAX.into()).and_then(|()| self.fold()),
            Ast::ClassBracketed(_) => self.fold(),
            _ => Ok(()),
        }
    }

    fn visit_class_set_item_post(&mut self, item: &ClassSetItem) -> Result<(), Error> {
        match item {
            ClassSetItem::Perl(perl) if !perl.negated => self.table(150_000),
            ClassSetItem::Ascii(posix) if !posix.negated => Ok(()),
            ClassSetItem::Perl(_) | ClassSetItem::Ascii(_) => self.table(char::MAX.into()),
            ClassSetItem::Unicode(_) | ClassSetItem::Bracketed(_) => {
                self.table(char::MAX.into()).and_then(|()| self.fold())
            }
            // Charge the budget for each item, because the `regex-syntax` translator sorts the class again after every one.
            ClassSetItem::Range(range) => {
                self.width += u64::from(range.end.c) - u64::from(range.start.c);
                self.budget.spend(32)
            }
            ClassSetItem::Literal(_) => self.budget.spend(32),
            ClassSetItem::Empty(_) | ClassSetItem::Union(_) => Ok(()),
        }
    }

    fn visit_class_set_binary_op_post(&mut self, _: &ast::ClassSetBinaryOp) -> Result<(), Error> {
        self.fold()
    }
}
