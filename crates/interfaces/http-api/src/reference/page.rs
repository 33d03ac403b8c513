//! Generates `http-routes.md`.

use super::{
    document,
    operation::Operation,
    schema,
    source::{Blocking, Member, Object, Ordered, Sources},
};
use serde_json::{Map, Value};

/// The anchor that GitHub and mdBook give a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.chars().filter(|c| c.is_ascii_alphanumeric() || " -_".contains(*c));
    kept.map(|c| if c == ' ' { '-' } else { c.to_ascii_lowercase() }).collect()
}

/// Describes a type in prose, with links to its object schemas.
fn words(kind: &str) -> String {
    for (separator, joint) in [(" + ", ", or "), (" or ", " or ")] {
        if kind.contains(separator) {
            return kind.split(separator).map(words).collect::<Vec<_>>().join(joint);
        }
    }
    if let Some(inner) = kind.strip_suffix('?') {
        format!("{} or null", words(inner))
    } else if let Some(inner) = kind.strip_suffix("[]") {
        format!("list of {}", words(inner))
    } else if let Some(inner) = kind.strip_suffix("{}") {
        format!("map of {}", words(inner))
    } else if let Some(values) = kind.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')) {
        format!("`{}`", values.replace(',', "`, `"))
    } else if kind.contains('/') {
        format!("`{kind}`")
    } else if kind == "ConfigEntry" {
        "[config entry](config-entries.md)".to_owned()
    } else if kind.starts_with("Entry") {
        "object, as in [config entries](config-entries.md)".to_owned()
    } else if kind.starts_with(char::is_uppercase) {
        format!("[{kind}](#{})", anchor(kind))
    } else {
        kind.to_owned()
    }
}

fn table(heads: &[&str], rows: impl IntoIterator<Item = String>) -> String {
    let rows: Vec<_> = rows.into_iter().map(|row| format!("| {row} |")).collect();
    format!("| {} |\n|{}\n{}", heads.join(" | "), "---|".repeat(heads.len()), rows.join("\n"))
}

fn members<'a>(head: &str, members: impl IntoIterator<Item = Member<'a>>) -> String {
    let row = |Member { name, required, typed }: Member<'_>| {
        format!("`{name}`{} | {} | {}", if required { " \\*" } else { "" }, words(&typed.kind), typed.about)
    };
    table(&[head, "Type", "Description"], members.into_iter().map(row))
}

fn heading(operation: &Operation<'_>) -> String {
    format!("`{} {}`", operation.row.verb.as_str(), operation.path)
}

fn section(operation: &Operation<'_>) -> Vec<String> {
    let described = operation.described;
    let about = described.about.as_ref().map(|about| format!(" {about}")).unwrap_or_default();
    let mut facts = vec![format!("- Permission: {}", operation.permission())];
    let shared = operation.shared_parameters();
    if !shared.is_empty() {
        let all = if operation.spans_namespaces() { " (also `ns=*`)" } else { "" };
        facts.push(format!("- [Common parameters](#common-parameters): `{}`{all}", shared.join("`, `")));
    }
    if let Some(body) = &described.body {
        let optional = if body.ends_with('?') { ", optional" } else { "" };
        let limit = operation.body_limit().map(|limit| format!(", at most {limit}")).unwrap_or_default();
        facts.push(format!("- Body: {}{optional}{limit}", words(body.trim_end_matches('?'))));
    }
    for (status, typed) in &described.responses.0 {
        facts.push(format!("- {status} ({}): {}", words(&typed.kind), typed.about));
    }
    let mut blocks = vec![
        format!("### {}", heading(operation)),
        format!("{}.{about}", described.summary),
        facts.join("\n"),
    ];
    let own: Vec<_> = operation
        .own_parameters()
        .map(|(member, in_path)| Member { required: member.required || in_path, ..member })
        .collect();
    blocks.extend((!own.is_empty()).then(|| members("Parameter", own)));
    blocks
}

fn objects(sources: &Sources, objects: &Ordered<Object>, used: &Map<String, Value>) -> Vec<String> {
    let shown = objects.0.iter().filter(|(name, _)| used.contains_key(name));
    shown
        .flat_map(|(name, object)| {
            [format!("### {name}"), object.about.clone(), members("Field", sources.fields(object))]
        })
        .collect()
}

fn overview(operation: &Operation<'_>) -> String {
    let blocking = match operation.blocking() {
        Blocking::Never => "",
        Blocking::Index => "`index`",
        Blocking::Hash => "`hash`",
    };
    let heading = heading(operation);
    format!("[{heading}](#{}) | {} | {blocking}", anchor(&heading), operation.described.summary)
}

pub(super) fn text(sources: &Sources) -> String {
    let common = &sources.common;
    let used = schema::used_by(sources, &document::paths(sources));
    let contents: Vec<_> =
        sources.areas.iter().map(|area| format!("- [{}](#{})", area.title, anchor(&area.title))).collect();
    let mut blocks = vec![
        "# HTTP routes".to_owned(),
        "<!-- Generated from crates/interfaces/http-api/openapi by .ci/fix. Do not edit. -->".to_owned(),
        common.introduction.trim_end().to_owned(),
        contents.join("\n"),
        "## Common parameters".to_owned(),
        members("Parameter", common.parameters.members()),
        "## Response headers".to_owned(),
        members("Header", common.headers.members()),
    ];
    for area in &sources.areas {
        let operations: Vec<_> =
            area.operations.0.iter().map(|entry| Operation::new(sources, entry)).collect();
        blocks.extend([format!("## {}", area.title), area.about.clone()]);
        blocks.push(table(&["Route", "Summary", "Blocks on"], operations.iter().map(overview)));
        blocks.extend(operations.iter().flat_map(section));
        blocks.extend(objects(sources, &area.objects, &used));
    }
    blocks.push("## Shared objects".to_owned());
    blocks.extend(objects(sources, &common.objects, &used));
    blocks.push("## Internal routes".to_owned());
    blocks.push("The web UI and the command line use these. They can change in any release, and `openapi.json` omits them.".to_owned());
    blocks.push(table(
        &["Route", "Summary"],
        common.internal.0.iter().map(|(key, summary)| format!("`{key}` | {summary}")),
    ));
    blocks.join("\n\n") + "\n"
}
