//! Loads the recorded configuration cases, and the list of cases that are known to fail ("gaps").

use anyhow::{Context, Result};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// One recorded configuration.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Case {
    /// The case's name.
    pub id: String,
    /// Files by name.
    pub files: BTreeMap<String, String>,
    /// Further arguments of `agent`.
    #[serde(default)]
    pub args: Vec<String>,
    /// Arguments of `validate`.
    #[serde(default)]
    pub validate_args: Vec<String>,
    /// The ACL token for requests.
    #[serde(default)]
    pub token: String,
    /// The expected results.
    pub expect: Expect,
}

/// The expected results of a case.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Expect {
    /// Exit code of `validate`.
    pub validate_exit: i32,
    /// Substrings of the errors from `validate`.
    #[serde(default)]
    pub error_contains: Texts,
    /// Substrings of the warnings from `validate`.
    #[serde(default)]
    pub warnings_contain: Texts,
    /// The complete stdout of `validate`.
    #[serde(default)]
    pub validate_stdout: Option<String>,
    /// A subset of the state that the running agent must report.
    #[serde(default)]
    pub runtime: Option<Value>,
    /// The expected startup failure.
    #[serde(default)]
    pub start: Option<Start>,
    /// The expected result of a reload.
    #[serde(default)]
    pub reload: Option<Reload>,
}

/// An expected startup failure.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Start {
    /// Exit code.
    pub exit: i32,
    /// Substrings of the agent's output.
    #[serde(default)]
    pub error_contains: Texts,
}

/// A reload and its expected result.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Reload {
    /// Files to write before the reload.
    pub files: BTreeMap<String, String>,
    /// Whether the reload succeeds.
    pub ok: bool,
    /// Substrings of the error response.
    #[serde(default)]
    pub error_contains: Texts,
    /// A subset of the state that the agent must report after the reload.
    #[serde(default)]
    pub runtime: Option<Value>,
    /// Paths, such as `Services.a`, that must be absent after the reload.
    #[serde(default)]
    pub gone: Vec<String>,
}

/// An optional string or list of strings.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(untagged)]
pub enum Texts {
    /// The field is absent.
    #[default]
    None,
    /// A single string.
    One(String),
    /// A list of strings.
    Many(Vec<String>),
}

impl Texts {
    /// Returns the strings as a list.
    pub fn all(&self) -> Vec<&str> {
        match self {
            Self::None => Vec::new(),
            Self::One(s) => vec![s],
            Self::Many(l) => l.iter().map(String::as_str).collect(),
        }
    }
}

impl Case {
    /// Whether an agent has to be started.
    pub fn needs_agent(&self) -> bool {
        self.expect.runtime.is_some() || self.expect.start.is_some() || self.expect.reload.is_some()
    }
}

/// A case that is known not to pass.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Gap {
    /// Name of the case.
    pub case: String,
    /// The failing part: `verdicts` or `agents`.
    pub part: String,
    /// Why the case fails.
    pub reason: String,
}

fn lines<T: DeserializeOwned>(name: &str) -> Result<Vec<T>> {
    let path = crate::in_tests("golden/config").join(name);
    let text = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    let read = |(i, line): (usize, &str)| {
        serde_json::from_str(line).with_context(|| format!("{}:{}", path.display(), i + 1))
    };
    text.lines().enumerate().filter(|(_, l)| !l.trim().is_empty()).map(read).collect()
}

/// All cases.
///
/// # Errors
/// When the file cannot be read.
pub fn cases() -> Result<Vec<Case>> {
    lines("cases.jsonl")
}

/// Cases known not to pass.
///
/// # Errors
/// When the file cannot be read.
pub fn gaps() -> Result<Vec<Gap>> {
    lines("known_gaps.jsonl")
}

/// Returns the fields of a JSON object, or an empty map.
pub(super) fn object(v: Option<&Value>) -> Map<String, Value> {
    v.and_then(Value::as_object).cloned().unwrap_or_default()
}
