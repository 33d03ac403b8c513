//! Table-driven flags of the `agent` command, in Go's syntax: `-x v`, `-x=v`, `--x=v`. A boolean takes a value only after `=`.

mod table;

pub use table::FLAGS;

use crate::merge::{Settings, Value};
use std::fmt;
use types::Str;

/// A flag's value type.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FlagKind {
    /// `true` or `false`.
    Bool,
    /// An integer.
    Int,
    /// A string.
    Text,
    /// A repeatable string flag, whose values precede the values from configuration files.
    List,
    /// A repeatable string flag, whose values follow the values from configuration files.
    ListAfterFiles,
    /// `key:value`, may be repeated.
    Map,
    /// File or directory with configuration, may be repeated.
    ConfigPath,
    /// Forces the format, HCL or JSON, of all configuration files.
    ConfigFormat,
    /// Dev mode.
    Dev,
    /// Fragment of configuration, may be repeated.
    Fragment,
}

/// One flag.
#[derive(Clone, Copy, Debug)]
pub struct Flag {
    /// Name without dash.
    pub name: &'static str,
    /// The dotted configuration key, or empty if the flag has none.
    pub key: &'static str,
    /// The value type.
    pub kind: FlagKind,
    /// One sentence of help.
    pub help: &'static str,
}

/// Parsed flags.
#[derive(Clone, Default)]
pub struct AgentFlags {
    /// The paths given with `-config-file` and `-config-dir`, in command-line order.
    pub config_paths: Vec<String>,
    /// `-config-format` as written.
    pub config_format: Option<String>,
    /// `-dev`.
    pub dev: bool,
    /// List flags, whose values precede those from files.
    pub before_files: Settings,
    /// All other flags, which override files.
    pub after_files: Settings,
    /// The configuration fragments given with `-hcl`, in command-line order.
    pub fragments: Vec<String>,
    /// Warnings.
    pub warnings: Vec<String>,
    /// Remaining positional arguments.
    pub extra: Vec<String>,
}

/// The `Debug` output omits flag values, which may be secrets.
impl fmt::Debug for AgentFlags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AgentFlags")
            .field("config_paths", &self.config_paths)
            .field("dev", &self.dev)
            .finish_non_exhaustive()
    }
}

/// A flag parsing error. `Display` is the user-facing message.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FlagsError {
    /// `-h` or `-help`.
    #[error("flag: help requested")]
    Help,
    /// No such flag.
    #[error("error parsing flags: flag provided but not defined: -{0}{hint}", hint = suggestion(.0))]
    Unknown(String),
    /// A dash without a name.
    #[error("error parsing flags: bad flag syntax: {0}")]
    Syntax(String),
    /// The last flag lacks its value.
    #[error("error parsing flags: flag needs an argument: -{0}")]
    NeedsArgument(String),
    /// A boolean flag was given a value that is not a boolean.
    #[error("error parsing flags: invalid boolean value {} for -{name}: parse error; write true or false", crate::quote(.value))]
    Bool {
        /// The flag's name.
        name: String,
        /// The invalid value.
        value: String,
    },
    /// A numeric flag was given a value that is not a number.
    #[error("error parsing flags: invalid value {} for flag -{name}: parse error; write a whole number", crate::quote(.value))]
    Value {
        /// The flag's name.
        name: String,
        /// The invalid value.
        value: String,
    },
}

/// If `written` is a configuration key, suggests its flag or `-hcl`. Otherwise suggests the most similar flag.
fn suggestion(written: &str) -> String {
    let key = written.replace('-', "_");
    let of_setting = FLAGS.iter().find(|flag| flag.key == key).map(|flag| flag.name);
    if of_setting.is_none() && crate::schema::field(crate::schema::TOP, &key).is_some() {
        return format!("; set {key} in a file or with -hcl");
    }
    let names = || FLAGS.iter().map(|flag| flag.name);
    let flag = of_setting
        .or_else(|| syntax::nearest(written, names()))
        .or_else(|| names().find(|name| name.starts_with(written)));
    flag.map(|name| format!("; did you mean -{name}?")).unwrap_or_default()
}

/// Looks up a flag by name.
pub fn find(name: &str) -> Option<&'static Flag> {
    FLAGS.iter().find(|f| f.name == name)
}

/// Parses flags up to the first positional argument.
///
/// # Errors
/// The first [`FlagsError`].
pub fn parse<S: AsRef<str>>(args: &[S]) -> Result<AgentFlags, FlagsError> {
    let mut out = AgentFlags::default();
    let mut args = args.iter().map(AsRef::as_ref);
    while let Some(arg) = args.next() {
        if arg == "--" {
            break;
        }
        if !arg.starts_with('-') || arg == "-" {
            out.extra.push(arg.to_owned());
            break;
        }
        let body = arg.strip_prefix("--").or_else(|| arg.strip_prefix('-')).unwrap_or(arg);
        if body.is_empty() || body.starts_with('-') || body.starts_with('=') {
            return Err(FlagsError::Syntax(arg.to_owned()));
        }
        let (name, inline) = match body.split_once('=') {
            Some((n, v)) => (n, Some(v)),
            None => (body, None),
        };
        let Some(flag) = find(name) else {
            return Err(match name {
                "h" | "help" => FlagsError::Help,
                other => FlagsError::Unknown(other.to_owned()),
            });
        };
        let value = match (flag.kind, inline) {
            (_, Some(v)) => v,
            (FlagKind::Bool | FlagKind::Dev, None) => "true",
            (_, None) => args.next().ok_or_else(|| FlagsError::NeedsArgument(name.to_owned()))?,
        };
        out.apply(flag, value)?;
    }
    out.extra.extend(args.map(str::to_owned));
    Ok(out)
}

impl AgentFlags {
    fn apply(&mut self, flag: &Flag, value: &str) -> Result<(), FlagsError> {
        let name = || flag.name.to_owned();
        let text = || Value::Text(Str::new(value));
        let switch =
            || boolean(value).ok_or_else(|| FlagsError::Bool { name: name(), value: value.to_owned() });
        match flag.kind {
            FlagKind::Bool => self.after_files.set(flag.key, Value::Bool(switch()?)),
            FlagKind::Dev => self.dev = switch()?,
            FlagKind::Int => {
                let n = integer(value)
                    .ok_or_else(|| FlagsError::Value { name: name(), value: value.to_owned() })?;
                self.after_files.set(flag.key, Value::Int(n));
            }
            FlagKind::Text => self.after_files.set(flag.key, text()),
            FlagKind::List => self.before_files.append(flag.key, [text()]),
            FlagKind::ListAfterFiles => self.after_files.append(flag.key, [text()]),
            FlagKind::Map => {
                let (key, text) = value.split_once(':').unwrap_or((value, ""));
                if !matches!(self.after_files.get(flag.key), Some(Value::Map(_))) {
                    self.after_files.set(flag.key, Value::Map(Settings::default()));
                }
                if let Some(Value::Map(m)) = self.after_files.0.get_mut(flag.key) {
                    m.0.insert(Str::new(key), Value::Text(Str::new(text)));
                }
            }
            FlagKind::ConfigPath => self.config_paths.push(value.to_owned()),
            FlagKind::ConfigFormat => self.config_format = Some(value.to_owned()),
            FlagKind::Fragment => self.fragments.push(value.to_owned()),
        }
        if let Some(new) = match flag.name {
            "join" => Some("retry-join"),
            "join-wan" => Some("retry-join-wan"),
            _ => None,
        } {
            let text = format!("The flag '-{}' is deprecated. Use the '-{new}' flag instead.", flag.name);
            if !self.warnings.contains(&text) {
                self.warnings.push(text);
            }
        }
        Ok(())
    }
}

fn boolean(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Parses a decimal integer, or one prefixed with `0x`, `0o`, `0b` or `0`.
fn integer(text: &str) -> Option<i64> {
    let (sign, digits) = match text.strip_prefix('-') {
        Some(d) => ("-", d),
        None => ("", text.strip_prefix('+').unwrap_or(text)),
    };
    let lower = digits.to_ascii_lowercase();
    let (radix, digits) = match lower.get(..2) {
        Some("0x") => (16, &lower[2..]),
        Some("0o") => (8, &lower[2..]),
        Some("0b") => (2, &lower[2..]),
        _ if lower.len() > 1 && lower.starts_with('0') => (8, &lower[1..]),
        _ => (10, lower.as_str()),
    };
    if digits.starts_with(['+', '-']) {
        return None;
    }
    i64::from_str_radix(&format!("{sign}{digits}"), radix).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::{self, Kind};

    #[test]
    fn every_flag_names_a_setting_of_its_type() {
        for flag in FLAGS.iter().filter(|f| !f.key.is_empty()) {
            let mut fields = schema::TOP;
            let mut kind = None;
            for part in flag.key.split('.') {
                let field = schema::field(fields, part).unwrap_or_else(|| panic!("{}", flag.key));
                kind = Some(field.kind);
                if let Kind::Stanza(inner) = field.kind {
                    fields = inner;
                }
            }
            let fits = match flag.kind {
                FlagKind::Bool => matches!(kind, Some(Kind::Bool)),
                FlagKind::Int => matches!(kind, Some(Kind::Int)),
                FlagKind::Text => matches!(kind, Some(Kind::Text | Kind::Duration)),
                FlagKind::List | FlagKind::ListAfterFiles => matches!(kind, Some(Kind::TextList)),
                FlagKind::Map => matches!(kind, Some(Kind::TextMap)),
                _ => false,
            };
            assert!(fits, "-{}", flag.name);
        }
    }

    #[test]
    fn notations() {
        let f = parse(&[
            "-server=false",
            "--node",
            "n",
            "-node-meta",
            "a:b:c",
            "-node-meta=d",
            "-ui",
            "-dns-port=0x10",
        ])
        .unwrap();
        assert_eq!(f.after_files.get("server"), Some(&Value::Bool(false)));
        assert_eq!(f.after_files.get("ports.dns"), Some(&Value::Int(16)));
        assert_eq!(f.after_files.get("node_meta.a"), Some(&Value::Text(Str::new("b:c"))));
        assert_eq!(f.after_files.get("node_meta.d"), Some(&Value::Text(Str::default())));
        assert_eq!(parse(&["-dev", "a", "-b"]).unwrap().extra, ["a", "-b"]);
        assert!(parse(&["-dev=0"]).unwrap().extra.is_empty());
    }

    #[test]
    fn refusals() {
        let text = |args: &[&str]| parse(args).unwrap_err().to_string();
        assert_eq!(
            text(&["-nope"]),
            "error parsing flags: flag provided but not defined: -nope; did you mean -node?"
        );
        assert_eq!(text(&["-node"]), "error parsing flags: flag needs an argument: -node");
        assert_eq!(
            text(&["-server=x"]),
            "error parsing flags: invalid boolean value \"x\" for -server: parse error; write true or false"
        );
        assert_eq!(
            text(&["-dns-port", "x"]),
            "error parsing flags: invalid value \"x\" for flag -dns-port: parse error; write a whole number"
        );
        assert_eq!(parse(&["-h"]).unwrap_err(), FlagsError::Help);
    }
}
