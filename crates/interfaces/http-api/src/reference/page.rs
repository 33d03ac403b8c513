//! Generates the index `http-routes.md`, and a page in `routes/` for each area.

use super::{
    operation::Operation,
    source::{Area, Member, Object, Sources},
};
use std::collections::BTreeSet;

const INDEX: &str = "http-routes.md";
const GENERATED: &str = "<!-- Generated from crates/interfaces/http-api/openapi by .ci/fix. -->";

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
        facts.push(format!("- Common parameters: `{}`{all}", shared.join("`, `")));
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
        format!("## {}", heading(operation)),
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

fn object_section((name, object): &(String, Object)) -> Vec<String> {
    let mut blocks = vec![format!("### {name}"), object.about.clone()];
    if !object.fields.0.is_empty() {
        blocks.push(members("Field", object.fields.members()));
    }
    if !object.extends.is_empty() {
        let bases: Vec<_> = object.extends.iter().map(|base| words(base)).collect();
        blocks.push(format!("More fields: {}.", bases.join(", ")));
    }
    blocks
}

struct Page<'a> {
    name: &'a str,
    area: &'a Area,
    operations: Vec<Operation<'a>>,
}

impl Page<'_> {
    fn path(&self) -> String {
        format!("routes/{}.md", self.name)
    }

    fn anchors(&self) -> Vec<String> {
        let mut anchors = vec![anchor(&self.area.title)];
        anchors.extend(self.operations.iter().map(|operation| anchor(&heading(operation))));
        anchors.extend(self.area.objects.keys().map(|name| anchor(name)));
        anchors
    }

    /// Renders the list item that links to this page from the index page. The item repeats this page's anchors, so that links to them on
    /// the index page still resolve.
    fn index_entry(&self) -> String {
        let ids: Vec<_> = self.anchors().iter().map(|id| format!("<a id=\"{id}\"></a>")).collect();
        let paths: BTreeSet<_> =
            self.operations.iter().map(|operation| format!("`{}`", operation.path)).collect();
        format!(
            "- {}[{}]({}): {}",
            ids.concat(),
            self.area.title,
            self.path(),
            Vec::from_iter(paths).join(", ")
        )
    }

    /// Rewrites a link target from being relative to the index to being relative to this page.
    fn relocate(&self, target: &str, pages: &[Self]) -> String {
        match target.strip_prefix('#') {
            Some(id) => match pages.iter().find(|page| page.anchors().iter().any(|own| own == id)) {
                Some(page) if page.name == self.name => target.to_owned(),
                Some(page) => format!("{}.md{target}", page.name),
                None => format!("../{INDEX}{target}"),
            },
            None if target.contains("://") => target.to_owned(),
            None => format!("../{target}"),
        }
    }

    fn text(&self, pages: &[Self]) -> String {
        let mut blocks = vec![
            GENERATED.to_owned(),
            format!("# {}", self.area.title),
            self.area.about.clone(),
            format!("See also the [notation and common parameters]({INDEX})."),
        ];
        blocks.extend(self.operations.iter().flat_map(section));
        if !self.area.objects.0.is_empty() {
            blocks.push("## Objects".to_owned());
            blocks.extend(self.area.objects.0.iter().flat_map(object_section));
        }
        let mut parts: Vec<_> = blocks.join("\n\n").split("](").map(str::to_owned).collect();
        for part in &mut parts[1..] {
            let (target, rest) = part.split_once(')').expect("the end of a link");
            *part = format!("{}){rest}", self.relocate(target, pages));
        }
        parts.join("](") + "\n"
    }
}

/// The path in `docs/reference` and the text of each page.
pub(super) fn files(sources: &Sources) -> Vec<(String, String)> {
    let mut pages = Vec::new();
    for (name, area) in sources.common.areas.iter().zip(&sources.areas) {
        let operations = area.operations.0.iter().map(|entry| Operation::new(sources, entry)).collect();
        pages.push(Page { name, area, operations });
    }
    let mut files = vec![(INDEX.to_owned(), index(sources, &pages))];
    files.extend(pages.iter().map(|page| (page.path(), page.text(&pages))));
    files
}

fn index(sources: &Sources, pages: &[Page<'_>]) -> String {
    let common = &sources.common;
    let contents: Vec<_> = pages.iter().map(Page::index_entry).collect();
    let mut blocks = vec![
        GENERATED.to_owned(),
        "# HTTP routes".to_owned(),
        common.introduction.trim_end().to_owned(),
        contents.join("\n"),
        "## Common parameters".to_owned(),
        members("Parameter", common.parameters.members()),
        "## Response headers".to_owned(),
        members("Header", common.headers.members()),
        "## Shared objects".to_owned(),
    ];
    blocks.extend(common.objects.0.iter().flat_map(object_section));
    blocks.push("## Internal routes".to_owned());
    blocks.push("The web UI and the command line use these. They can change in any release, and `openapi.json` omits them.".to_owned());
    blocks.push(table(
        &["Route", "Summary"],
        common.internal.0.iter().map(|(key, summary)| format!("`{key}` | {summary}")),
    ));
    blocks.join("\n\n") + "\n"
}
