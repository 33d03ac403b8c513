//! Suggests corrections for a mistyped command line. Hints never repeat an argument or a flag's value, which may be a secret.

use crate::{
    commands::{Command, table},
    flags::{Flag, Kind},
};
use syntax::nearest;

/// Commands that users expect from other tools, and their equivalents.
const EQUIVALENTS: [(&str, &str); 8] = [
    ("help", "-help"),
    ("status", "members"),
    ("start", "agent"),
    ("stop", "leave"),
    ("logs", "monitor"),
    ("kv list", "kv get -keys"),
    ("kv ls", "kv get -keys"),
    ("services list", "catalog services"),
];

/// Sets of words with the same meaning, such as `list` and `ls`. If the user types one, another from its set is suggested.
const SYNONYMS: [&[&str]; 6] = [
    &["list", "ls"],
    &["read", "get", "show", "describe"],
    &["delete", "deregister", "remove", "rm", "del"],
    &["create", "put", "write", "register", "set", "add", "apply"],
    &["update", "edit"],
    &["policy", "policies"],
];

/// Commands whose arguments are another program's command line.
const WITH_CHILD: [&str; 5] = ["connect envoy", "exec", "k8s", "lock", "watch"];

/// Suggests a command for an unknown `word` in `group`. The top level is `""`.
pub(crate) fn command(group: &str, word: &str) -> Option<&'static str> {
    let written = format!("{group} {word}");
    if let Some((_, meant)) = EQUIVALENTS.iter().find(|(other, _)| *other == written.trim_start()) {
        return Some(meant);
    }
    let children = table::children(group);
    let names = || children.iter().map(|entry| entry.name());
    let synonyms = SYNONYMS.into_iter().find(|words| words.contains(&word)).unwrap_or_default();
    if let Some(name) = names().find(|name| synonyms.contains(name)).or_else(|| nearest(word, names())) {
        return children.iter().find(|entry| entry.name() == name).map(|entry| entry.path());
    }
    // The user may have omitted a group, as in `token list` for `acl token list`.
    let mut deeper =
        table::ALL.iter().filter(|entry| entry.path().starts_with(group) && entry.name() == word);
    deeper.next().filter(|_| deeper.next().is_none()).map(table::Entry::path)
}

pub(crate) fn flag(flags: &[Flag], written: &str) -> Option<String> {
    let written = match written {
        "addr" | "address" | "url" => "http-addr",
        "dc" => "datacenter",
        "ns" => "namespace",
        "r" | "recursive" => "recurse",
        "json" | "o" | "output" => "format",
        other => other,
    };
    let names = || flags.iter().map(|flag| flag.name);
    let mut meant: Vec<&str> = names().filter(|name| name.split('-').next() == Some(written)).collect();
    if meant.is_empty() {
        meant.push(nearest(written, names())?);
    }
    Some(format!("Did you mean -{}?", meant.join(" or -")))
}

/// Explains why a word that looks like a flag was parsed as a positional argument.
/// `words` is the command line, and `args` is its positional part.
pub(crate) fn misread_flag(command: &Command, words: &[String], args: &[String]) -> Option<String> {
    let first = args.first()?;
    if WITH_CHILD.contains(&command.path) || words.iter().any(|word| word == "--") {
        return None;
    }
    let flags = command.all_flags();
    let flag_of = |word: &str, dashes: &[char]| {
        let name = word.strip_prefix(dashes)?.trim_start_matches(dashes).split('=').next()?;
        flags.iter().find(|flag| flag.name == name)
    };
    if matches!(first.as_str(), "true" | "false")
        && let Some(before) = words.iter().rev().nth(args.len()).filter(|word| !word.contains('='))
        && let Some(Flag { name, kind: Kind::Bool, .. }) = flag_of(before, &['-'])
    {
        return Some(format!("A boolean flag takes its value after \"=\": write -{name}={first}."));
    }
    if let Some(Flag { name, .. }) = args.iter().find_map(|arg| flag_of(arg, &['–', '—', '−'])) {
        return Some(format!("-{name} was read as an argument, because its dash is not a plain hyphen."));
    }
    if takes_no_arguments(command)
        && let Some(flag) = flags.iter().find(|flag| flag.name == first)
    {
        return Some(format!("This command takes no arguments. Did you mean -{}?", flag.name));
    }
    let name = args.iter().find_map(|arg| match arg.as_str() {
        "-h" | "-help" | "--help" => Some("help"),
        _ => flag_of(arg, &['-']).map(|flag| flag.name),
    })?;
    Some(format!("-{name} was read as an argument. Flags must come first, before the arguments."))
}

/// Returns a warning for extra arguments that the command ignores, as Consul does.
pub(crate) fn ignored_arguments(command: &Command, args: &[String]) -> Option<String> {
    (takes_no_arguments(command) && !args.is_empty())
        .then(|| "This command takes no arguments, and ignored them.".to_owned())
}

fn takes_no_arguments(command: &Command) -> bool {
    command.usage == "[options]"
}
