//! Tests the import cycle check on in-memory crates.

use super::*;

fn graph(read: impl Fn(&str) -> Option<String>) -> Result<Graph> {
    Graph::of_crate(Path::new("src/lib.rs"), &|path| read(path.to_str()?.strip_prefix("src/")?))
}

/// The files that `a.rs` imports when it contains `source`.
fn imported_by(source: &str) -> Vec<String> {
    let files = [
        ("lib.rs", "mod a; mod b; pub use b::{Item as Renamed, run}; pub use std::fmt::Debug;"),
        ("a.rs", source),
        ("b/mod.rs", "mod run; pub use run::*;"),
        ("b/run.rs", "use super::*; pub enum Item { One } pub fn run() {} define!(Generated);"),
    ];
    let graph = graph(|name| Some(files.iter().find(|file| file.0 == name)?.1.to_owned())).unwrap();
    assert!(graph.imports.keys().all(|(from, _)| graph.files[*from].ends_with("a.rs")), "re-exports count");
    graph.imports.keys().map(|(_, to)| graph.files[*to].display().to_string()).collect()
}

#[test]
fn paths_lead_to_the_defining_file() {
    for source in [
        "use crate::{b::{run::Item as _}};",
        "use crate::Renamed;",
        "use crate::Renamed::*;",
        "use crate::b::run::Generated;",
        "use crate::b::{self}; type T = Vec<b::Item>;",
        "use super::*; fn f() { run() }",
        "fn f() { use super::b::Item; }",
        "fn f() { vec![(1, crate::b::Item::One)]; }",
        "mod inline { type T = super::super::Renamed; }",
        "#[cfg(not(test))] use crate::Renamed;",
    ] {
        assert_eq!(imported_by(source), ["src/b/run.rs"], "{source}");
    }
}

#[test]
fn tests_comments_and_other_crates_do_not_count() {
    for source in [
        "#[cfg(test)] mod tests;",
        "#[cfg(test)] mod tests { use crate::Renamed; }",
        "struct S; impl S { #[cfg(test)] fn f() { crate::run() } }",
        "/// [`crate::Renamed`]\nconst S: &str = \"crate::Renamed\";",
        "use crate::Debug; use b::Item;",
        "use crate::b::*; fn f(run: Other) { dbg!(run.run()); }",
    ] {
        assert!(imported_by(source).is_empty(), "{source}");
    }
}

/// A crate whose modules form a ring. Every module also uses the last module.
fn ring(modules: usize) -> Graph {
    let source = |file: &str| {
        if file == "lib.rs" {
            return Some((0..modules).map(|n| format!("mod m{n};")).collect());
        }
        let n: usize = file.strip_prefix('m')?.strip_suffix(".rs")?.parse().ok()?;
        Some(format!("pub struct S(crate::m{}::S, crate::m{}::S);", (n + 1) % modules, modules - 1))
    };
    graph(source).unwrap()
}

#[test]
fn a_cycle_of_nine_fails_and_names_the_import_to_cut() {
    enforce(&[ring(8)]).unwrap();
    let message = enforce(&[ring(8), ring(9)]).unwrap_err().to_string();
    assert!(message.contains("src: cycle of 9 modules: m0.rs, m1.rs,"), "{message}");
    assert!(message.contains("import to cut: m8.rs uses S of m0.rs"), "{message}");
}

#[test]
fn unreadable_source_fails() {
    assert!(graph(|name| (name == "lib.rs").then(|| "mod missing;".to_owned())).is_err());
    assert!(graph(|_| Some("fn {".to_owned())).is_err());
}
