//! The layout of the message that this thread encodes or decodes.
//!
//! serde passes no context to a value, so the codec sets a thread-local context for each message. Outside the codec, the layout is
//! positional.

use crate::format::{FIRST, TAGGED};
use std::cell::{Cell, RefCell};

/// How extensible records are written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Layout {
    /// The layout of formats 1 to 3. A field that these formats cannot represent is an error.
    Positional,
    /// Like `Positional`, but silently omits fields that cannot be represented.
    Lossy,
    /// A record's original fields by position, followed by the tagged fields that format version `up_to` supports.
    Tagged { up_to: u8 },
}

impl Layout {
    /// The tagged layout with all fields.
    pub(super) const WHOLE: Self = Self::Tagged { up_to: u8::MAX };
}

/// A tagged field that restricts access, so an agent that does not understand it must not ignore it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Critical {
    /// The format version that introduced the field.
    pub format: u8,
    /// The field's name, in the form `Record.field`.
    pub field: &'static str,
}

/// The requirements that a value's tagged fields place on the agent that decodes it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Needs {
    /// The format version that introduced the value's newest field, ignoring fields that can be packed into formats 1 to 3.
    pub format: u8,
    /// The value's newest critical field.
    pub critical: Option<Critical>,
    /// The type name of a record in the value that has an unknown field.
    pub unknown: Option<&'static str>,
}

impl Needs {
    pub(super) const NONE: Self = Self { format: FIRST, critical: None, unknown: None };

    /// Returns the value's critical field if an agent at format version `reader` is too old to understand it.
    pub fn withheld_from(self, reader: u8) -> Option<Critical> {
        self.critical.filter(|critical| critical.format > reader)
    }
}

thread_local! {
    static LAYOUT: Cell<Layout> = const { Cell::new(Layout::Positional) };
    static NEEDS: Cell<Needs> = const { Cell::new(Needs::NONE) };
    /// The decode error of a tagged field, kept until an enclosing record adds its own name to the message.
    static FAULT: RefCell<Option<String>> = const { RefCell::new(None) };
}

#[inline]
pub(super) fn current() -> Layout {
    LAYOUT.get()
}

/// Whether the message being encoded or decoded uses the tagged layout.
#[inline]
pub(crate) fn is_tagged() -> bool {
    matches!(current(), Layout::Tagged { .. })
}

/// Adds `more` to the requirements for decoding the current message.
pub(super) fn note(more: Needs) {
    let Needs { format, critical, unknown } = NEEDS.get();
    NEEDS.set(Needs {
        format: format.max(more.format),
        critical: critical.max(more.critical),
        unknown: unknown.or(more.unknown),
    });
}

/// Records an error for the current message. Only the first error is kept.
pub(super) fn fail(why: String) {
    FAULT.set(FAULT.take().or(Some(why)));
}

pub(super) fn take_fault() -> Option<String> {
    FAULT.take()
}

/// A drop guard that restores the enclosing codec call's `Layout` and `Needs`, even after a panic.
struct Outer(Layout, Needs);

impl Drop for Outer {
    #[inline]
    fn drop(&mut self) {
        LAYOUT.set(self.0);
        NEEDS.set(self.1);
    }
}

/// Runs `work` in `layout`, and also returns the reader requirements that it recorded.
pub(super) fn scoped<R>(layout: Layout, work: impl FnOnce() -> R) -> (R, Needs) {
    let _outer = Outer(LAYOUT.replace(layout), NEEDS.replace(Needs::NONE));
    let result = work();
    (result, NEEDS.get())
}

/// Runs `serialize` in the oldest layout that can represent the value, but no older than `format`. Returns the result and the format
/// version needed to read it, which is at least `format`.
pub fn lowest<R>(format: u8, mut serialize: impl FnMut() -> R) -> (R, u8) {
    let mut layout = if format < TAGGED { Layout::Positional } else { Layout::WHOLE };
    loop {
        let (result, needs) = scoped(layout, &mut serialize);
        if layout == Layout::WHOLE || needs.format < TAGGED {
            return (result, format.max(needs.format));
        }
        layout = Layout::WHOLE;
    }
}

/// Runs a deserializer in the layout of `format`.
///
/// # Errors
/// `deserialize` fails, or a tagged field is corrupt, or unknown and critical. Field errors are built with `error`.
pub fn reading<T, E>(
    format: u8,
    deserialize: impl FnOnce() -> Result<T, E>,
    error: fn(String) -> E,
) -> Result<T, E> {
    let layout = if format < TAGGED { Layout::Positional } else { Layout::WHOLE };
    let (result, _) = scoped(layout, deserialize);
    match (format >= TAGGED).then(take_fault).flatten() {
        Some(why) => Err(error(why)),
        None => result,
    }
}
