//! Typed access to the merged settings. Applies defaults on read and collects errors.

use crate::{
    hint,
    merge::{Settings, Value},
    origin::located,
    settings::Cidr,
};
use api::duration;
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};
use types::Str;

/// Reads values by dotted path and collects errors.
pub(super) struct Reader<'a> {
    settings: &'a Settings,
    errors: RefCell<Vec<String>>,
    warnings: RefCell<Vec<String>>,
    /// The paths read so far, so that a test can detect unused keys.
    read: RefCell<BTreeSet<String>>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(settings: &'a Settings) -> Self {
        Self { settings, errors: RefCell::default(), warnings: RefCell::default(), read: RefCell::default() }
    }
    pub(super) fn get(&self, path: &str) -> Option<&'a Value> {
        if cfg!(test) {
            self.read.borrow_mut().insert(path.to_owned());
        }
        self.settings.get(path)
    }
    pub(super) fn settings(&self) -> &'a Settings {
        self.settings
    }
    #[cfg(test)]
    pub(super) fn paths_read(&self) -> BTreeSet<String> {
        self.read.borrow().clone()
    }
    /// Adds the file and line of the setting at `path` to a message.
    pub(super) fn located(&self, path: &str, text: &str) -> String {
        located(text, self.settings.origin(path))
    }
    /// Records an error. A message of the form `path: problem` gets that setting's file and line.
    pub(super) fn error(&self, text: impl Into<String>) {
        let text: String = text.into();
        let text = self.located(text.split(':').next().unwrap_or_default(), &text);
        let mut errors = self.errors.borrow_mut();
        if !errors.contains(&text) {
            errors.push(text);
        }
    }
    pub(super) fn warn(&self, text: impl Into<String>) {
        let text = text.into();
        let mut warnings = self.warnings.borrow_mut();
        if !warnings.contains(&text) {
            warnings.push(text);
        }
    }
    pub(super) fn take_errors(&self) -> Vec<String> {
        self.errors.take()
    }
    pub(super) fn take_warnings(&self) -> Vec<String> {
        self.warnings.take()
    }

    pub(super) fn is_set(&self, path: &str) -> bool {
        self.get(path).is_some()
    }
    pub(super) fn bool(&self, path: &str, default: bool) -> bool {
        match self.get(path) {
            Some(Value::Bool(b)) => *b,
            _ => default,
        }
    }
    pub(super) fn int(&self, path: &str, default: i64) -> i64 {
        match self.get(path) {
            Some(Value::Int(n)) => *n,
            _ => default,
        }
    }
    /// Reads an integer, clamping negative values to 0.
    pub(super) fn unsigned(&self, path: &str, default: u64) -> u64 {
        match self.get(path) {
            Some(Value::Int(n)) => u64::try_from(*n).unwrap_or(0),
            _ => default,
        }
    }
    pub(super) fn u32(&self, path: &str, default: u32) -> u32 {
        u32::try_from(self.unsigned(path, u64::from(default))).unwrap_or(u32::MAX)
    }
    /// Reads a rate limit. A negative value means unlimited (`None`).
    pub(super) fn rate(&self, path: &str, default: Option<f64>) -> Option<f64> {
        match self.get(path) {
            Some(Value::Float(v)) => (*v >= 0.0).then_some(*v),
            _ => default,
        }
    }
    pub(super) fn text(&self, path: &str) -> &'a str {
        self.text_or(path, "")
    }
    pub(super) fn text_or(&self, path: &str, default: &'a str) -> &'a str {
        match self.get(path) {
            Some(Value::Text(s)) => s.as_str(),
            _ => default,
        }
    }
    pub(super) fn str(&self, path: &str) -> Str {
        Str::new(self.text(path))
    }
    /// Reads a string, or `None` if it is empty.
    pub(super) fn filled(&self, path: &str) -> Option<&'a str> {
        Some(self.text(path)).filter(|s| !s.is_empty())
    }
    pub(super) fn duration(&self, path: &str, default: Duration) -> Duration {
        self.duration_named(path, path, default)
    }
    /// Like [`Self::duration`], but error messages refer to the setting as `shown`.
    pub(super) fn duration_named(&self, path: &str, shown: &str, default: Duration) -> Duration {
        match self.get(path) {
            Some(Value::Text(s)) => self.parse_duration(shown, s),
            _ => default,
        }
    }
    pub(super) fn parse_duration(&self, shown: &str, text: &str) -> Duration {
        duration::parse(text).unwrap_or_else(|e| {
            self.error(invalid_duration(shown, text, &e));
            Duration::ZERO
        })
    }
    pub(super) fn texts(&self, path: &str) -> Vec<Str> {
        match self.get(path) {
            Some(Value::List(l)) => l.iter().filter_map(as_text).cloned().collect(),
            _ => Vec::new(),
        }
    }
    pub(super) fn text_map(&self, path: &str) -> BTreeMap<Str, Str> {
        match self.get(path) {
            Some(Value::Map(m)) => {
                m.0.iter().filter_map(|(k, v)| Some((k.clone(), as_text(v)?.clone()))).collect()
            }
            _ => BTreeMap::new(),
        }
    }
    /// Reads IP addresses. An invalid one is skipped with a warning that refers to the setting as `shown`.
    pub(super) fn ips(&self, path: &str, shown: &str) -> Vec<IpAddr> {
        let parse = |text: &Str| {
            let ip = text.parse().ok();
            if ip.is_none() {
                self.warn(format!("Cannot parse ip {} from {shown}", crate::quote(text)));
            }
            ip
        };
        self.texts(path).iter().filter_map(parse).collect()
    }
    /// Reads CIDR blocks, and returns the parsed ones and the invalid strings.
    pub(super) fn cidrs(&self, path: &str) -> (Vec<Cidr>, Vec<Str>) {
        let (mut good, mut bad) = (Vec::new(), Vec::new());
        for text in self.texts(path) {
            match Cidr::parse(&text) {
                Some(c) => good.push(c),
                None => bad.push(text),
            }
        }
        (good, bad)
    }
}

pub(crate) fn invalid_duration(shown: &str, text: &str, e: &duration::DurationError) -> String {
    format!("{shown}: invalid duration: {}: {e}; {}", crate::quote(text), hint::DURATION)
}

fn as_text(v: &Value) -> Option<&Str> {
    if let Value::Text(s) = v { Some(s) } else { None }
}

/// Accessors for blocks inside a list or map. A [`Reader`] cannot address such blocks by path.
impl Settings {
    /// Returns the string at `path`, or `""` if it is unset.
    pub(super) fn text(&self, path: &str) -> &str {
        self.get(path).and_then(as_text).map_or("", Str::as_str)
    }

    /// Returns the integer at `path`, or 0 if it is unset.
    pub(super) fn int(&self, path: &str) -> i64 {
        if let Some(Value::Int(n)) = self.get(path) { *n } else { 0 }
    }
}
