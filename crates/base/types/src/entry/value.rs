//! Encodes and decodes config entry fields by their API names. The caller chooses the output format.
#![expect(clippy::wildcard_enum_match_arm, reason = "the set of JSON types does not grow")]

use super::Shape;
use crate::names::{Opaque, Str};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::collections::BTreeMap;

/// A signed duration in nanoseconds, which the API encodes as a number.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Nanos(pub i64);

/// A signed duration in nanoseconds, which the API encodes as text (`"5s"`).
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Span(pub i64);

/// A number with two decimals, as a whole number of hundredths.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Hundredths(pub i64);

/// A fixed-point number with four decimal places, stored in ten-thousandths. For a percentage, the unit is parts per million.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Decimal(pub i64);

impl Decimal {
    /// The number 1.
    pub const ONE: Self = Self(10_000);
    /// 100 percent.
    pub const HUNDRED: Self = Self(1_000_000);

    /// The nearest floating-point number.
    #[allow(clippy::cast_precision_loss, reason = "values are read with at most 12 digits")]
    pub fn as_f64(self) -> f64 {
        self.0 as f64 / Self::ONE.0 as f64
    }
}

/// Which product defines a field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Origin {
    /// Consul has the field too.
    Consul,
    /// The field exists only in Praetor, so Consul's clients drop it.
    Praetor,
}

/// An output for encoded values.
#[allow(missing_docs, reason = "each method writes what its name says")]
pub trait Sink {
    /// Decides whether to write a field that was added after the record's first release. It is called only for non-default values.
    fn added(&mut self, _name: &'static str, _origin: Origin) -> bool {
        true
    }
    fn begin_object(&mut self);
    fn key(&mut self, key: &str);
    fn end_object(&mut self);
    fn begin_list(&mut self);
    fn end_list(&mut self);
    fn null(&mut self);
    fn bool(&mut self, v: bool);
    fn i64(&mut self, v: i64);
    fn u64(&mut self, v: u64);
    /// Writes the fixed-point number `v`, which has `digits` decimal places.
    fn decimal(&mut self, v: i64, digits: u32);
    fn str(&mut self, v: &str);
    /// Writes a duration, given in signed nanoseconds, as text.
    fn span(&mut self, ns: i64);
    /// Writes a JSON document verbatim.
    fn opaque(&mut self, v: &Opaque);
}

/// Parses a duration into signed nanoseconds.
pub type DurationReader<'a> = &'a dyn Fn(&str) -> Result<i64, String>;

/// Maximum nesting depth accepted when decoding a value.
const DEPTH_MAX: usize = 32;

/// The state of decoding one entry: the current path and the errors so far.
pub struct Reading<'a> {
    path: Vec<String>,
    duration: DurationReader<'a>,
    /// Errors for values that do not fit their field's type.
    pub wrong: Vec<String>,
    /// Full paths of unknown keys.
    pub unknown: Vec<String>,
}

impl<'a> Reading<'a> {
    /// Creates an empty decoding state.
    pub fn new(duration: DurationReader<'a>) -> Self {
        Self { path: Vec::new(), duration, wrong: Vec::new(), unknown: Vec::new() }
    }

    /// Returns the full path of the current field.
    pub fn place(&self) -> String {
        let mut out = String::new();
        for part in &self.path {
            if !out.is_empty() && !part.starts_with('[') {
                out.push('.');
            }
            out.push_str(part);
        }
        out
    }

    /// Runs `f` with `part` appended to the current path.
    pub fn within<T>(&mut self, part: String, f: impl FnOnce(&mut Self) -> T) -> T {
        self.path.push(part);
        let out = f(self);
        self.path.pop();
        out
    }

    /// Reads a field, unless it is `null`. Not inlined, so that it is compiled once per field type instead of once per field.
    #[inline(never)]
    pub(super) fn field(&mut self, name: &str, field: &mut impl Value, from: &Json) {
        if !from.is_null() {
            self.within(name.to_owned(), |cx| field.read(from, cx));
        }
    }

    /// Reports an unknown key, unless its value is empty, such as `null`, `false` or `""`.
    pub fn unknown_key(&mut self, key: &str, value: &Json) {
        if crate::unknown_fields::is_ignored(value) {
            return;
        }
        let full = self.within(key.to_owned(), |cx| cx.place());
        self.unknown.push(full);
    }

    fn expected(&mut self, wanted: &str, found: &Json) {
        let text = format!("'{}' expected {wanted}, got '{}'", self.place(), json_type(found));
        self.wrong.push(text);
    }

    fn unparsable(&mut self, wanted: &str, why: &str) {
        let text = format!("cannot parse '{}' as {wanted}: {why}", self.place());
        self.wrong.push(text);
    }

    fn too_deep(&mut self) -> bool {
        let deep = self.path.len() > DEPTH_MAX;
        if deep {
            self.wrong
                .push(format!("'{}' is nested too deeply", self.path.first().cloned().unwrap_or_default()));
        }
        deep
    }
}

/// Names a JSON value's type for error messages, which must not quote the value because it may be a secret.
pub fn json_type(v: &Json) -> &'static str {
    match v {
        Json::Null => "null",
        Json::Bool(_) => "bool",
        Json::Number(_) => "number",
        Json::String(_) => "string",
        Json::Array(_) => "list",
        Json::Object(_) => "map",
    }
}

/// A type that a field can have. Decoding is lenient: numbers and strings are interchangeable, as are a value and a one-element list.
/// `null` leaves the field unchanged.
pub trait Value: Default {
    /// Describes the type.
    fn shape() -> Shape;
    /// Whether the value counts as empty, for fields that are omitted when empty.
    fn is_zero(&self) -> bool;
    /// Returns an example value with every field set. Lists and maps have one item.
    fn sample() -> Self;
    /// Writes the value to `out`.
    fn show(&self, out: &mut dyn Sink);
    /// Decodes a non-null value, recording any error in `cx`.
    fn read(&mut self, from: &Json, cx: &mut Reading<'_>);
}

/// Unwraps a one-element list, for fields that expect a single value.
fn single(from: &Json) -> &Json {
    match from {
        Json::Array(list) if list.len() == 1 => &list[0],
        other => other,
    }
}

impl Value for Str {
    fn shape() -> Shape {
        Shape::Text
    }
    fn sample() -> Self {
        Self::new_static("x")
    }
    fn is_zero(&self) -> bool {
        self.is_empty()
    }
    fn show(&self, out: &mut dyn Sink) {
        out.str(self);
    }
    fn read(&mut self, from: &Json, cx: &mut Reading<'_>) {
        match single(from) {
            Json::String(s) => *self = Self::new(s),
            Json::Bool(b) => *self = Self::new_static(if *b { "1" } else { "0" }),
            Json::Number(n) => *self = Self::from(n.to_string()),
            other => cx.expected("a string", other),
        }
    }
}

impl Value for bool {
    fn shape() -> Shape {
        Shape::Bool
    }
    fn sample() -> Self {
        true
    }
    fn is_zero(&self) -> bool {
        !*self
    }
    fn show(&self, out: &mut dyn Sink) {
        out.bool(*self);
    }
    fn read(&mut self, from: &Json, cx: &mut Reading<'_>) {
        match single(from) {
            Json::Bool(b) => *self = *b,
            Json::Number(n) => *self = n.as_f64() != Some(0.0),
            Json::String(s) => match s.as_str() {
                "1" | "t" | "T" | "true" | "TRUE" | "True" => *self = true,
                "" | "0" | "f" | "F" | "false" | "FALSE" | "False" => *self = false,
                _ => cx.unparsable("bool", "write true or false"),
            },
            other => cx.expected("true or false", other),
        }
    }
}

fn read_int(from: &Json, wanted: &str, cx: &mut Reading<'_>) -> Option<i128> {
    match single(from) {
        Json::Bool(b) => Some(i128::from(*b)),
        // Fractions are truncated.
        #[allow(clippy::cast_possible_truncation, reason = "saturating, as documented")]
        Json::Number(n) => n
            .as_i64()
            .map(i128::from)
            .or_else(|| n.as_u64().map(i128::from))
            .or_else(|| n.as_f64().map(|f| f as i128)),
        Json::String(s) if s.is_empty() => Some(0),
        Json::String(s) => {
            let parsed = s.parse::<i128>().ok();
            if parsed.is_none() {
                cx.unparsable(wanted, "write a whole number, without a unit");
            }
            parsed
        }
        other => {
            cx.expected("a whole number", other);
            None
        }
    }
}

impl Value for i64 {
    fn shape() -> Shape {
        Shape::Int
    }
    fn sample() -> Self {
        1
    }
    fn is_zero(&self) -> bool {
        *self == 0
    }
    fn show(&self, out: &mut dyn Sink) {
        out.i64(*self);
    }
    fn read(&mut self, from: &Json, cx: &mut Reading<'_>) {
        if let Some(n) = read_int(from, "int", cx) {
            match Self::try_from(n) {
                Ok(n) => *self = n,
                Err(_) => cx.unparsable("int", "value out of range"),
            }
        }
    }
}

impl Value for u32 {
    fn shape() -> Shape {
        Shape::Uint
    }
    fn sample() -> Self {
        1
    }
    fn is_zero(&self) -> bool {
        *self == 0
    }
    fn show(&self, out: &mut dyn Sink) {
        out.u64(u64::from(*self));
    }
    fn read(&mut self, from: &Json, cx: &mut Reading<'_>) {
        if let Some(n) = read_int(from, "uint", cx) {
            match Self::try_from(n) {
                Ok(n) => *self = n,
                Err(_) => cx.unparsable("uint", &format!("{n} overflows uint; write 0 to {}", Self::MAX)),
            }
        }
    }
}

impl Value for Hundredths {
    fn shape() -> Shape {
        Shape::Number
    }
    fn sample() -> Self {
        Self(1)
    }
    fn is_zero(&self) -> bool {
        self.0 == 0
    }
    fn show(&self, out: &mut dyn Sink) {
        out.decimal(self.0, 2);
    }
    fn read(&mut self, from: &Json, cx: &mut Reading<'_>) {
        if let Some(v) = read_float(from, cx) {
            self.0 = scaled(v, 100.0);
        }
    }
}

impl Value for Decimal {
    fn shape() -> Shape {
        Shape::Number
    }
    fn sample() -> Self {
        Self(1)
    }
    fn is_zero(&self) -> bool {
        self.0 == 0
    }
    fn show(&self, out: &mut dyn Sink) {
        out.decimal(self.0, 4);
    }
    fn read(&mut self, from: &Json, cx: &mut Reading<'_>) {
        let Some(v) = read_float(from, cx) else { return };
        self.0 = scaled(v, 10_000.0);
        if self.0 == 0 && v != 0.0 {
            cx.unparsable("float", "the smallest step is 0.0001");
        }
    }
}

#[allow(clippy::cast_possible_truncation, reason = "within the limit")]
fn scaled(v: f64, scale: f64) -> i64 {
    // Clamp to a range in which `f64` represents every integer exactly. Values outside it are invalid anyway.
    const LIMIT: f64 = 1e12;
    (v * scale).round().clamp(-LIMIT, LIMIT) as i64
}

fn read_float(from: &Json, cx: &mut Reading<'_>) -> Option<f64> {
    match single(from) {
        Json::Bool(b) => Some(f64::from(u8::from(*b))),
        Json::Number(n) => Some(n.as_f64().unwrap_or(0.0)),
        Json::String(s) if s.is_empty() => Some(0.0),
        Json::String(s) => {
            let parsed = s.parse::<f64>().ok().filter(|v| v.is_finite());
            if parsed.is_none() {
                cx.unparsable("float", "write a number, without a unit");
            }
            parsed
        }
        other => {
            cx.expected("a number", other);
            None
        }
    }
}

fn read_duration(from: &Json, cx: &mut Reading<'_>) -> Option<i64> {
    match single(from) {
        Json::String(s) => match (cx.duration)(s) {
            Ok(ns) => Some(ns),
            Err(why) => {
                let text = format!("error decoding '{}': {why}", cx.place());
                cx.wrong.push(text);
                None
            }
        },
        other => read_int(other, "int", cx).map(|n| i64::try_from(n).unwrap_or(i64::MAX)),
    }
}

impl Value for Nanos {
    fn shape() -> Shape {
        Shape::Nanos
    }
    fn sample() -> Self {
        Self(2)
    }
    fn is_zero(&self) -> bool {
        self.0 == 0
    }
    fn show(&self, out: &mut dyn Sink) {
        out.i64(self.0);
    }
    fn read(&mut self, from: &Json, cx: &mut Reading<'_>) {
        if let Some(ns) = read_duration(from, cx) {
            self.0 = ns;
        }
    }
}

impl Value for Span {
    fn shape() -> Shape {
        Shape::Span
    }
    fn sample() -> Self {
        Self(1)
    }
    fn is_zero(&self) -> bool {
        self.0 == 0
    }
    fn show(&self, out: &mut dyn Sink) {
        out.span(self.0);
    }
    fn read(&mut self, from: &Json, cx: &mut Reading<'_>) {
        if let Some(ns) = read_duration(from, cx) {
            self.0 = ns;
        }
    }
}

impl<T: Value> Value for Option<T> {
    fn shape() -> Shape {
        Shape::Optional(Box::new(T::shape()))
    }
    fn sample() -> Self {
        Some(T::sample())
    }
    fn is_zero(&self) -> bool {
        self.is_none()
    }
    fn show(&self, out: &mut dyn Sink) {
        match self {
            Some(v) => v.show(out),
            None => out.null(),
        }
    }
    fn read(&mut self, from: &Json, cx: &mut Reading<'_>) {
        self.get_or_insert_default().read(from, cx);
    }
}

impl<T: Value> Value for Box<T> {
    fn shape() -> Shape {
        T::shape()
    }
    fn sample() -> Self {
        Self::new(T::sample())
    }
    fn is_zero(&self) -> bool {
        T::is_zero(self)
    }
    fn show(&self, out: &mut dyn Sink) {
        T::show(self, out);
    }
    fn read(&mut self, from: &Json, cx: &mut Reading<'_>) {
        T::read(self, from, cx);
    }
}

impl<T: Value> Value for Vec<T> {
    fn shape() -> Shape {
        Shape::List(Box::new(T::shape()))
    }
    fn sample() -> Self {
        vec![T::sample()]
    }
    fn is_zero(&self) -> bool {
        self.is_empty()
    }
    /// Writes the list, or `null` if it is empty.
    fn show(&self, out: &mut dyn Sink) {
        if self.is_empty() {
            return out.null();
        }
        out.begin_list();
        self.iter().for_each(|v| v.show(out));
        out.end_list();
    }
    fn read(&mut self, from: &Json, cx: &mut Reading<'_>) {
        if cx.too_deep() {
            return;
        }
        self.clear();
        let list = match from {
            Json::Array(list) => list.as_slice(),
            Json::Object(o) if o.is_empty() => &[],
            one => std::slice::from_ref(one),
        };
        for (i, v) in list.iter().enumerate() {
            let mut item = T::default();
            if !v.is_null() {
                cx.within(format!("[{i}]"), |cx| item.read(v, cx));
            }
            self.push(item);
        }
    }
}

impl<T: Value> Value for BTreeMap<Str, T> {
    fn shape() -> Shape {
        Shape::Map(Box::new(T::shape()))
    }
    fn sample() -> Self {
        Self::from([(Str::sample(), T::sample())])
    }
    fn is_zero(&self) -> bool {
        self.is_empty()
    }
    /// Writes the map, or `null` if it is empty.
    fn show(&self, out: &mut dyn Sink) {
        if self.is_empty() {
            return out.null();
        }
        out.begin_object();
        for (k, v) in self {
            out.key(k);
            v.show(out);
        }
        out.end_object();
    }
    fn read(&mut self, from: &Json, cx: &mut Reading<'_>) {
        if cx.too_deep() {
            return;
        }
        match single(from) {
            Json::Object(o) => {
                for (k, v) in o {
                    let mut item = T::default();
                    if !v.is_null() {
                        cx.within(format!("[{k}]"), |cx| item.read(v, cx));
                    }
                    self.insert(Str::new(k), item);
                }
            }
            Json::Array(list) if list.is_empty() => {}
            // Repeated HCL blocks yield a list of objects, which are read in order.
            Json::Array(list) if list.iter().all(Json::is_object) => {
                list.iter().for_each(|o| self.read(o, cx));
            }
            other => cx.expected("a map", other),
        }
    }
}

impl Value for Option<Opaque> {
    fn shape() -> Shape {
        Shape::Free
    }
    fn sample() -> Self {
        Some(Opaque::from_json(&Json::Object(serde_json::Map::new())))
    }
    fn is_zero(&self) -> bool {
        self.is_none()
    }
    fn show(&self, out: &mut dyn Sink) {
        match self {
            Some(v) => out.opaque(v),
            None => out.null(),
        }
    }
    fn read(&mut self, from: &Json, cx: &mut Reading<'_>) {
        match single(from) {
            v @ Json::Object(_) => *self = Some(Opaque::from_json(v)),
            Json::Array(list) if list.is_empty() => {}
            other => cx.expected("a map", other),
        }
    }
}

pub(super) fn read_record(
    from: &Json,
    cx: &mut Reading<'_>,
    field: &mut dyn FnMut(&str, &Json, &mut Reading<'_>) -> bool,
) {
    if cx.too_deep() {
        return;
    }
    match single(from) {
        Json::Object(o) => {
            for (k, v) in o {
                if !field(k, v, cx) {
                    cx.unknown_key(k, v);
                }
            }
        }
        Json::Array(list) if list.is_empty() => {}
        other => cx.expected("a map", other),
    }
}

#[inline(never)]
pub(super) fn is_field(key: &str, name: &str, aliases: &[&str]) -> bool {
    key.eq_ignore_ascii_case(name) || aliases.iter().any(|a| key.eq_ignore_ascii_case(a))
}

/// Writes a field that was added to its record in a later release, unless the field is empty or `out` rejects it.
pub(super) fn show_added(out: &mut dyn Sink, name: &'static str, origin: Origin, value: &impl Value) {
    if !value.is_zero() && out.added(name, origin) {
        out.key(name);
        value.show(out);
    }
}
