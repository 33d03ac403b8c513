//! Generates the pages in `docs/reference/config-entries`. `PRAETOR_UPDATE=1 cargo test -p entries --lib manual` writes them.
//!
//! Names and types come from the records in `types::entry`, and the examples from `configs/entries`. `manual/kinds.md` introduces each
//! kind. `manual/fields.txt` has a line `Record.Field = default | description` for each field; the default is optional. A field of a
//! flattened record is first looked up under the name of the enclosing record.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt::Write,
    fs,
    path::{Path, PathBuf},
};
use types::entry::{EntryKind, Field, Origin, Shape};

const GENERATED: &str =
    "<!-- Generated from crates/service-mesh/entries/src/manual by .ci/fix. Do not edit. -->";

fn in_crate(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// The descriptions of config entry fields, parsed from `fields.txt`.
struct Descriptions {
    /// The default and the description of each key.
    lines: BTreeMap<String, (String, String)>,
    used: BTreeSet<String>,
    missing: BTreeSet<String>,
}

impl Descriptions {
    fn read() -> Self {
        let text = fs::read_to_string(in_crate("src/manual/fields.txt")).unwrap();
        let mut lines = BTreeMap::new();
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (head, description) =
                line.split_once(" | ").unwrap_or_else(|| panic!("no description: {line}"));
            let (key, default) = head.split_once(" = ").unwrap_or((head, ""));
            let earlier = lines.insert(key.to_owned(), (default.to_owned(), description.to_owned()));
            assert!(earlier.is_none(), "{key} is described twice");
        }
        Self { lines, used: BTreeSet::new(), missing: BTreeSet::new() }
    }

    fn of(&mut self, holder: &str, field: &Field) -> (String, String) {
        let keys = [holder, field.record].map(|record| format!("{record}.{}", field.name));
        let Some(key) = keys.iter().find(|key| self.lines.contains_key(*key)) else {
            self.missing.insert(keys[1].clone());
            return Default::default();
        };
        self.used.insert(key.clone());
        self.lines[key].clone()
    }
}

/// The field tables of one reference page. Each record type gets one table, titled with the path of the first field that has this type.
#[derive(Default)]
struct Tables {
    paths: BTreeMap<&'static str, String>,
    pending: VecDeque<(&'static str, Vec<Field>)>,
}

impl Tables {
    fn type_of(&mut self, shape: Shape, path: &str) -> String {
        match shape {
            Shape::Text => "string".to_owned(),
            Shape::Bool => "bool".to_owned(),
            Shape::Int | Shape::Uint => "integer".to_owned(),
            Shape::Number => "number".to_owned(),
            Shape::Nanos | Shape::Span => "duration".to_owned(),
            Shape::Free => "any object".to_owned(),
            Shape::Optional(inner) => self.type_of(*inner, path),
            Shape::List(item) => format!("list of {}", self.type_of(*item, path)),
            Shape::Map(item) => format!("map of {}", self.type_of(*item, path)),
            Shape::Record(record, fields) => {
                let first = self.paths.entry(record).or_insert_with(|| {
                    self.pending.push_back((record, fields));
                    path.to_owned()
                });
                format!("[object](#{})", first.replace('.', "").to_lowercase())
            }
        }
    }

    fn table(
        &mut self,
        (record, fields): (&str, Vec<Field>),
        prefix: &str,
        texts: &mut Descriptions,
    ) -> String {
        let mut out = "| Field | Type | Default | Description |\n|---|---|---|---|\n".to_owned();
        for field in fields {
            let (default, description) = texts.of(record, &field);
            let default = if default.is_empty() { default } else { format!("`{default}`") };
            let mark = if field.origin == Origin::Praetor { " †" } else { "" };
            let shape = self.type_of(field.shape, &format!("{prefix}{}", field.name));
            let description = description.replace('|', r"\|");
            writeln!(out, "| `{}`{mark} | {shape} | {default} | {description} |", field.name).unwrap();
        }
        out
    }
}

fn page(kind: EntryKind, texts: &mut Descriptions) -> String {
    let kinds = fs::read_to_string(in_crate("src/manual/kinds.md")).unwrap();
    let section =
        kinds.split_once(&format!("# {kind}\n")).unwrap_or_else(|| panic!("kinds.md lacks {kind}")).1;
    let mut out = format!("{GENERATED}\n\n# {kind}\n\n{}\n", section.split("\n# ").next().unwrap().trim());
    // These kinds have no example: only servers write bound gateways, and an inline certificate is mostly key material.
    if !matches!(kind, EntryKind::BoundApiGateway | EntryKind::InlineCertificate) {
        let example = fs::read_to_string(in_crate(&format!("../../../configs/entries/{kind}.hcl"))).unwrap();
        write!(out, "\n```hcl entry\n{example}```\n").unwrap();
    }
    let (mut tables, Shape::Record(record, fields)) = (Tables::default(), kind.shape()) else {
        panic!("{kind}")
    };
    let mut all = tables.table((record, fields), "", texts);
    let mut nested = BTreeMap::new();
    while let Some(next) = tables.pending.pop_front() {
        let path = tables.paths[next.0].clone();
        nested.insert(path.clone(), tables.table(next, &format!("{path}."), texts));
    }
    nested.iter().for_each(|(path, table)| write!(all, "\n### {path}\n\n{table}").unwrap());
    let legend = match all.contains('†') {
        true => {
            " Consul lacks the fields marked †, and [its clients drop them](../traffic.md#consul-clients-and-older-agents)."
        }
        false => "",
    };
    format!(
        "{out}\n## Fields\n\nEvery entry also has the [common fields](../config-entries.md#common-fields). Keys have [two spellings](../config-entries.md#syntax).{legend}\n\n{all}"
    )
}

#[test]
fn the_pages_are_current_and_describe_every_field() {
    let mut texts = Descriptions::read();
    let mut stale: Vec<&EntryKind> = Vec::new();
    for kind in EntryKind::ALL {
        let (path, page) =
            (in_crate(&format!("../../../docs/reference/config-entries/{kind}.md")), page(*kind, &mut texts));
        if std::env::var_os("PRAETOR_UPDATE").is_some() {
            fs::write(&path, &page).unwrap();
        }
        stale.extend((fs::read_to_string(path).ok() != Some(page)).then_some(kind));
    }
    let unused: Vec<_> = texts.lines.keys().filter(|key| !texts.used.contains(*key)).collect();
    assert!(
        texts.missing.is_empty() && unused.is_empty(),
        "fields.txt lacks {:?} and has unused {unused:?}",
        texts.missing
    );
    assert!(stale.is_empty(), "the pages of {stale:?} are stale: run .ci/fix");
}
