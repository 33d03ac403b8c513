//! The cases of a recording, one per line.

use anyhow::{Context, Result, bail};
use serde::Deserialize;
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

/// One recorded HTTP request or DNS query.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Case {
    /// The case's name.
    pub id: String,
    /// The API area that the case belongs to.
    #[serde(default)]
    pub area: String,
    /// Whether the case only prepares later cases. Such a case appears in the results only if it fails.
    #[serde(default)]
    pub setup: bool,
    #[serde(default)]
    pub(super) request: Option<Request>,
    #[serde(default)]
    pub(super) question: Option<Question>,
    /// The expected response, in the HTTP or DNS form.
    pub(super) expect: Value,
    /// Response values to save for later cases.
    #[serde(default)]
    pub(super) save: BTreeMap<String, String>,
    /// Paths of lists whose order is ignored.
    #[serde(default)]
    pub(super) unordered: Vec<String>,
    /// How many seconds to retry until the response matches.
    #[serde(default)]
    pub(super) retry_s: u64,
    /// A second request, sent while the first blocks.
    #[serde(default)]
    pub(super) meanwhile: Option<Meanwhile>,
    /// A comment, which the replay ignores.
    #[serde(default, rename = "note")]
    _note: String,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Request {
    pub(super) method: String,
    pub(super) path: String,
    #[serde(default)]
    pub(super) headers: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) body: Option<Value>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Meanwhile {
    #[serde(default = "soon")]
    pub(super) after_ms: u64,
    pub(super) request: Request,
}

fn soon() -> u64 {
    200
}

/// The expected HTTP response.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Expect {
    pub(super) status: Value,
    #[serde(default)]
    pub(super) headers: BTreeMap<String, Option<String>>,
    /// The expected body. `None` skips the comparison, unlike a JSON `null`.
    #[serde(default, deserialize_with = "present")]
    pub(super) body: Option<Value>,
    #[serde(default)]
    pub(super) raw: Option<String>,
    #[serde(default)]
    pub(super) elapsed_ms: Option<(u64, u64)>,
}

/// Deserializes an explicit `null` as `Some`, since it is an expected value too.
fn present<'de, D: serde::Deserializer<'de>>(d: D) -> std::result::Result<Option<Value>, D::Error> {
    Value::deserialize(d).map(Some)
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Question {
    /// The DNS name to query, or a list of names.
    pub(super) name: Value,
    #[serde(rename = "type")]
    pub(super) kind: String,
    #[serde(default)]
    pub(super) proto: String,
    #[serde(default)]
    pub(super) edns: Option<u16>,
    #[serde(default)]
    pub(super) subnet: Option<String>,
    #[serde(default)]
    pub(super) flags: Option<Vec<String>>,
    #[serde(default)]
    pub(super) opcode: u16,
    #[serde(default = "internet")]
    pub(super) class: u16,
}

fn internet() -> u16 {
    1
}

pub(super) fn folder(name: &str) -> PathBuf {
    crate::in_tests("golden").join(name)
}

/// All lines of `golden/<recording>/cases.jsonl`.
///
/// # Errors
/// When the file cannot be read or a name appears twice.
pub fn cases(recording: &str) -> Result<Vec<Case>> {
    let path = folder(recording).join("cases.jsonl");
    let text = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    let (mut out, mut seen) = (Vec::new(), BTreeSet::new());
    for (i, line) in text.lines().enumerate().filter(|(_, l)| !l.trim().is_empty()) {
        let place = || format!("{}:{}", path.display(), i + 1);
        let case: Case = serde_json::from_str(line).with_context(place)?;
        if case.request.is_some() == case.question.is_some() {
            bail!("{}: either a request or a question", place());
        }
        if !seen.insert(case.id.clone()) {
            bail!("{}: {} is used twice", place(), case.id);
        }
        out.push(case);
    }
    Ok(out)
}
