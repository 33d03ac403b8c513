//! Generates `docs/reference/commands.md`, and a page in `commands/` for each command with subcommands.
//! `PRAETOR_UPDATE=1 cargo test -p cli --lib manual` writes them.

use super::{
    CLIENT, Common, NAMESPACE, PARTITION, SERVER,
    table::{Entry, children},
};
use crate::flags::Flag;
use std::{fmt::Write, fs, path::Path};

const GENERATED: &str = "<!-- Generated from crates/tools/cli/src/commands by .ci/fix. -->";
const HEAD: &str = "\
# Commands

`praetor COMMAND -help` prints the same text, and the packages have it as man pages. An option takes one dash or two, and its value follows
after `=` or a space. Put options before arguments. The subcommands of `praetor k8s` have [their own page](k8s-commands.md).

Results go to stdout. Notes go to stderr and leave the exit status as it is, such as `Nothing changed:` after the deletion of a missing key.
Control characters are escaped in tables, on stderr and on a terminal. Values and names that go to a pipe or file, and JSON, stay as they are.
";

/// Keeps help text from being read as HTML, emphasis or a link.
fn escape(text: &str) -> String {
    let word = |word: &str| match word.trim_end_matches([' ', '\n', '.', ',']) {
        url if url.contains("://") => format!("`{url}`{}", &word[url.len()..]),
        _ => word.replace('<', "&lt;").replace('*', r"\*"),
    };
    let escaped = |(i, part): (usize, &str)| match i % 2 {
        0 => part.split_inclusive([' ', '\n']).map(word).collect(),
        _ => part.to_owned(),
    };
    text.split('`').enumerate().map(escaped).collect::<Vec<_>>().join("`")
}

/// Help text as Markdown. Its indented lines are examples and tables.
fn prose(text: &str) -> String {
    let is_indented = |line: &str| line.starts_with(' ');
    let block = |lines: &[&str]| match is_indented(lines[0]) {
        true => {
            let indent = lines.iter().map(|line| line.len() - line.trim_start().len()).min().unwrap();
            format!(
                "```text\n{}\n```",
                lines.iter().map(|line| &line[indent..]).collect::<Vec<_>>().join("\n")
            )
        }
        false => escape(&lines.join("\n")),
    };
    let paragraph = |text: &str| {
        let lines: Vec<_> = text.lines().filter(|line| !line.is_empty()).collect();
        lines.chunk_by(|a, b| is_indented(a) == is_indented(b)).map(block).collect::<Vec<_>>()
    };
    text.split("\n\n").flat_map(paragraph).collect::<Vec<_>>().join("\n\n").replace("```\n\n```text\n", "\n")
}

fn options(out: &mut String, flags: &[Flag]) {
    out.push_str("\n| Option | Description |\n|---|---|\n");
    for flag in flags {
        let value = flag.kind.placeholder().map(|name| format!("=<{name}>")).unwrap_or_default();
        let help = match flag.help.strip_suffix(']').and_then(|help| help.rsplit_once(" [")) {
            Some((help, variable)) => format!("{help} Environment: `{variable}`."),
            None => flag.help.to_owned(),
        };
        writeln!(
            out,
            "| `-{}{value}` | {} |",
            flag.name,
            escape(&help).replace('|', r"\|").replace('\n', " ")
        )
        .unwrap();
    }
}

fn implemented(group: &str) -> Vec<&'static Entry> {
    let exists = |entry: &&Entry| match entry {
        Entry::Command(_) => true,
        Entry::Group { path, .. } => !implemented(path).is_empty(),
        Entry::Later { .. } => false,
    };
    children(group).into_iter().filter(exists).collect()
}

fn has_page(entry: &Entry) -> bool {
    !entry.path().contains(' ') && !implemented(entry.path()).is_empty()
}

/// The anchors of a command and its subcommands, so that a link to any of them in `commands.md` resolves.
fn anchors(path: &str) -> String {
    let below: String = implemented(path).iter().map(|entry| anchors(entry.path())).collect();
    format!("<a id=\"{}\"></a>{below}", path.replace(' ', "-"))
}

fn index(out: &mut String, group: &str) {
    out.push_str("\n| Command | Purpose |\n|---|---|\n");
    for entry in implemented(group) {
        let path = entry.path();
        let link = match has_page(entry) {
            true => format!("{}[`{path}`](commands/{path}.md)", anchors(path)),
            false => format!("[`{path}`](#{})", path.replace(' ', "-")),
        };
        writeln!(out, "| {link} | {} |", escape(entry.synopsis())).unwrap();
    }
}

/// Writes the reference text for a command or command group, without its heading. Subcommands get nested sections.
fn section(out: &mut String, entry: &Entry) {
    if let Entry::Command(command) = entry {
        let usage = format!("praetor {} {}", command.path, command.usage);
        writeln!(out, "\n```text\n{}\n```\n\n{}", usage.trim_end(), prose(command.about.trim_end())).unwrap();
        let own = command.own_flags();
        if !own.is_empty() {
            options(out, &own);
        }
        if command.common != Common::None {
            let more = command.all_flags().split_off(own.len() + CLIENT.len());
            let more: String = more.iter().map(|flag| format!(", `-{}`", flag.name)).collect();
            writeln!(out, "\nCommon options: connection{more}.").unwrap();
        }
    }
    let subcommands = implemented(entry.path());
    if !subcommands.is_empty() {
        index(out, entry.path());
    }
    for subcommand in subcommands {
        let path = subcommand.path();
        writeln!(out, "\n{} {path}", "#".repeat(path.split(' ').count())).unwrap();
        section(out, subcommand);
    }
}

/// The path in `docs/reference` and the text of each page.
fn pages() -> Vec<(String, String)> {
    let mut out = format!("{GENERATED}\n\n{HEAD}");
    index(&mut out, "");
    out.push_str("\n## Common options\n\nEvery command that contacts an agent takes these options for the connection:\n");
    options(&mut out, &CLIENT);
    out.push_str("\nThe section of a command says which of these it takes:\n");
    options(&mut out, &[&SERVER[..], &[NAMESPACE, PARTITION]].concat());
    let mut pages = Vec::new();
    for entry in implemented("") {
        let path = entry.path();
        if has_page(entry) {
            let mut page = format!("{GENERATED}\n\n# {path}\n");
            page.push_str("\nSee also the [common options](../commands.md#common-options).\n");
            section(&mut page, entry);
            pages.push((format!("commands/{path}.md"), page));
        } else {
            writeln!(out, "\n## {path}").unwrap();
            section(&mut out, entry);
        }
    }
    pages.push(("commands.md".to_owned(), out));
    pages
}

#[test]
fn the_pages_are_current() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference");
    let pages = pages();
    for (name, text) in &pages {
        let path = directory.join(name);
        if std::env::var_os("PRAETOR_UPDATE").is_some() {
            fs::write(&path, text).unwrap();
        }
        let written = fs::read_to_string(path).unwrap_or_default();
        assert!(written == *text, "docs/reference/{name} is stale: run .ci/fix");
    }
    for file in fs::read_dir(directory.join("commands")).unwrap() {
        let name = format!("commands/{}", file.unwrap().file_name().to_string_lossy());
        assert!(pages.iter().any(|(own, _)| *own == name), "docs/reference/{name} has no command: delete it");
    }
}

#[test]
fn indented_help_becomes_one_code_block() {
    let help = "Reads <key>, or `<all>`:\n\n    praetor a\n\n    praetor b\nDone.";
    assert_eq!(prose(help), "Reads &lt;key>, or `<all>`:\n\n```text\npraetor a\n\npraetor b\n```\n\nDone.");
}
