//! Runs conversions for tests, and compares them with the cases in `cases/`.

use crate::{Format, Import, InputFile, Level, Options, Source, convert, output::tree};
use serde_json::Value as Json;
use syntax::Data;
use types::entry::{ConfigEntry, EntryKind};

pub(crate) fn file(name: &str, text: &str) -> InputFile {
    InputFile { name: name.to_owned(), bytes: text.into() }
}

/// Converts one file, and checks that its HCL reads back as the same entries.
pub(crate) fn run(source: Source, yaml: &str) -> Import {
    let mut import = convert(source, &[file("in.yaml", yaml)], &Options::default()).unwrap();
    for (file, imported) in import.render(Format::Hcl).iter().zip(&import.entries) {
        assert!(
            entry(&file.text) == imported.entry || imported.entry.kind() == EntryKind::Mesh,
            "{}",
            file.text
        );
    }
    import
}

pub(crate) fn entry(hcl: &str) -> ConfigEntry {
    fn json(node: &syntax::Node) -> Json {
        match &node.data {
            Data::Null => Json::Null,
            Data::Bool(value) => (*value).into(),
            Data::Int(value) => (*value).into(),
            Data::Float(value) => (*value).into(),
            Data::Text(value) => value.as_str().into(),
            Data::List(items) if items.len() == 1 => json(&items[0]),
            Data::List(items) => items.iter().map(json).collect(),
            Data::Object(members) => members.iter().map(|m| (&m.key, json(&m.value))).collect(),
        }
    }
    let node = syntax::read(hcl, syntax::Format::Hcl).unwrap_or_else(|e| panic!("{e} in\n{hcl}"));
    api::entry::decode(&json(&node)).unwrap_or_else(|e| panic!("{e} in\n{hcl}"))
}

/// The set fields of an entry, with the quotes in filters removed.
pub(crate) fn shown(entry: &ConfigEntry) -> Json {
    let mut json = tree::Tree::Record(tree::fields(&entry.body)).to_json(str::to_owned);
    let subsets = json.get_mut("Subsets").and_then(Json::as_object_mut).into_iter().flatten();
    for filter in subsets.filter_map(|(_, subset)| subset.get_mut("Filter")) {
        *filter = filter.as_str().unwrap().replace('"', "").into();
    }
    json
}

fn label(entry: &ConfigEntry) -> String {
    entries::lint::label(&ConfigEntry { name: api::entry::shown_name(entry), ..entry.clone() })
}

impl Import {
    /// The report's lines about objects, shortened to the form `lost KIND/NAME FIELD`.
    pub(crate) fn lines(&self) -> Vec<String> {
        let notes = self.notes.iter().filter(|note| note.level != Level::Note);
        notes.map(|note| note.to_string().split(": ").next().unwrap().to_owned()).collect()
    }

    /// The set fields of an entry, or `null`. Outside the default namespace, `name` is `NAMESPACE/NAME`.
    pub(crate) fn json(&self, kind: &str, name: &str) -> Json {
        let found = self.entries.iter().find(|imported| label(&imported.entry) == format!("{kind}/{name}"));
        found.map_or(Json::Null, |imported| shown(&imported.entry))
    }

    /// Asserts that the import contains exactly this entry.
    #[track_caller]
    pub(crate) fn assert_has(&self, hcl: &str) {
        let expected = entry(hcl);
        let label = label(&expected);
        let (kind, name) = label.split_once('/').unwrap();
        let (found, expected) = (self.json(kind, name), shown(&expected));
        assert!(found == expected, "{label}\n   found {found}\nexpected {expected}\n{:#?}", self.notes);
    }
}

/// Runs `cases/NAME/in.yaml` and compares the exit status, entries and report with `expected.md`.
pub(crate) fn case(source: Source, name: &str) {
    let read = |file| {
        std::fs::read_to_string(format!("{}/cases/{name}/{file}", env!("CARGO_MANIFEST_DIR"))).unwrap()
    };
    let (import, expected) = (run(source, &read("in.yaml")), read("expected.md"));
    let blocks = |tag| expected.split("```").filter_map(move |block| block.strip_prefix(tag));
    blocks("hcl\n").for_each(|hcl| import.assert_has(hcl));
    let labels: Vec<String> = blocks("hcl\n").map(|hcl| label(&entry(hcl))).collect();
    for imported in import.entries.iter().filter(|imported| imported.entry.kind() != EntryKind::ProxyDefaults)
    {
        assert!(labels.contains(&label(&imported.entry)), "{name}: unexpected {}", label(&imported.entry));
    }
    let mut lines: Vec<&str> =
        blocks("report\n").flat_map(str::lines).filter_map(|line| line.split(": ").next()).collect();
    let mut found = import.lines();
    lines.sort_unstable();
    found.sort_unstable();
    assert_eq!(found, lines, "{name}: {:#?}", import.notes);
    let status = if import.is_equivalent() { 0 } else { 2 };
    assert!(expected.contains(&format!("exit status {status}")), "{name}: exit status {status}");
}
