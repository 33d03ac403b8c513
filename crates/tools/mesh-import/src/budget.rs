//! Limits the memory and work of one import.
//!
//! Cost can be quadratic in the input: hosts times routes, or policies times services. Repeated work is therefore charged to the budget
//! before it is done. Once a limit is exceeded, every further charge fails and objects read as empty, so that the conversion ends quickly.
//! The result is then discarded.

use std::cell::Cell;
use types::{
    Opaque,
    entry::{EntryBody, Sink, Value},
};

/// The limit on an import's estimated memory: the input, its parsed form, the entries and the report. It keeps the process well within 1
/// GiB of address space.
const MEMORY_BYTES_MAX: usize = 512 << 20;
/// The limit on work, in steps. A step is roughly one comparison of two names.
const STEPS_MAX: usize = 200_000_000;

/// The estimated memory of a name or another small item in a map or list.
pub(crate) const ITEM_BYTES: usize = 128;
/// The cost of a map lookup or an allocation, in steps.
pub(crate) const LOOKUP_STEPS: usize = 8;

/// An amount of memory and CPU work to charge against the import's budget.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Cost {
    pub bytes: usize,
    pub steps: usize,
}

impl Cost {
    /// The memory of `count` items of `bytes` each.
    pub fn memory(count: usize, bytes: usize) -> Self {
        Self { bytes: count.saturating_mul(bytes), steps: 0 }
    }

    /// The cost of `count` operations of `steps` work steps each.
    pub fn work(count: usize, steps: usize) -> Self {
        Self { bytes: 0, steps: count.saturating_mul(steps) }
    }

    /// Returns the cost added since `earlier`.
    pub fn minus(self, earlier: Self) -> Self {
        Self { bytes: self.bytes - earlier.bytes, steps: self.steps - earlier.steps }
    }

    pub fn plus(self, other: Self) -> Self {
        Self { bytes: self.bytes.saturating_add(other.bytes), steps: self.steps.saturating_add(other.steps) }
    }
}

pub(crate) struct Exceeded {
    /// The limit, with its unit.
    pub limit: String,
    /// The object or file that consumed the most.
    pub largest: String,
}

pub(crate) struct Budget {
    limit: Cost,
    used: Cell<Cost>,
}

impl Default for Budget {
    fn default() -> Self {
        Self::new(Cost { bytes: MEMORY_BYTES_MAX, steps: STEPS_MAX })
    }
}

impl Budget {
    pub fn new(limit: Cost) -> Self {
        Self { limit, used: Cell::default() }
    }

    pub fn used(&self) -> Cost {
        self.used.get()
    }

    pub fn is_exhausted(&self) -> bool {
        self.used().bytes > self.limit.bytes || self.used().steps > self.limit.steps
    }

    /// Whether `bytes` more memory is available. Charges nothing.
    pub fn has_room(&self, bytes: usize) -> bool {
        self.used().bytes.saturating_add(bytes) <= self.limit.bytes
    }

    /// Charges a cost. If this returns false, the caller must skip the work.
    pub fn spend(&self, cost: Cost) -> bool {
        if !self.is_exhausted() {
            self.used.set(self.used().plus(cost));
        }
        !self.is_exhausted()
    }

    /// Fails if a limit was exceeded, naming the largest of `consumers`.
    pub fn check<T>(
        &self,
        consumers: impl Iterator<Item = (T, Cost)>,
        name: impl Fn(T) -> String,
    ) -> Result<(), Exceeded> {
        if !self.is_exhausted() {
            return Ok(());
        }
        let is_memory = self.used().bytes > self.limit.bytes;
        let limit = match is_memory {
            true => format!("{} MiB of memory", self.limit.bytes >> 20),
            false => format!("{} steps", self.limit.steps),
        };
        let largest = consumers.max_by_key(|(_, cost)| if is_memory { cost.bytes } else { cost.steps });
        Err(Exceeded { limit, largest: largest.map(|(consumer, _)| name(consumer)).unwrap_or_default() })
    }
}

/// The estimated memory, in bytes, of a value within a config entry.
pub(crate) fn size(value: &impl Value) -> usize {
    let mut size = Size(0);
    value.show(&mut size);
    size.0
}

pub(crate) fn body_size(body: &EntryBody) -> usize {
    let mut size = Size(0);
    body.show_fields(&mut size);
    size.0
}

struct Size(usize);

impl Sink for Size {
    fn begin_object(&mut self) {
        self.0 += ITEM_BYTES;
    }
    fn key(&mut self, key: &str) {
        self.0 += 16 + key.len();
    }
    fn str(&mut self, text: &str) {
        self.0 += 24 + text.len();
    }
    fn u64(&mut self, _: u64) {
        self.0 += 8;
    }
    fn i64(&mut self, _: i64) {
        self.0 += 8;
    }
    fn opaque(&mut self, value: &Opaque) {
        // Opaque JSON needs more memory than its text, because it is parsed for validation and printing.
        self.0 += 8 * value.as_json_text().len();
    }
    fn end_object(&mut self) {}
    fn begin_list(&mut self) {}
    fn end_list(&mut self) {}
    fn null(&mut self) {}
    fn bool(&mut self, _: bool) {}
    fn decimal(&mut self, _: i64, _: u32) {}
    fn span(&mut self, _: i64) {}
}
