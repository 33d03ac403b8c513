//! The text that `-help` prints.

use super::table::{Entry, children};

/// What follows the program name in the top-level usage line.
pub(super) const TOP_USAGE: &str = "[--version] [--help] <command> [<args>]";

/// The list of top-level commands.
pub(crate) fn top_help(program: &str) -> String {
    format!("Usage: {program} {TOP_USAGE}\n\nAvailable commands are:\n{}", subcommands(""))
}

impl Entry {
    pub(crate) fn help(&self, program: &str) -> String {
        let description = indented(&self.description());
        let mut out = format!("Usage: {program} {} {}\n\n{description}", self.path(), self.usage());
        for (heading, flags) in self.flag_sections() {
            out.push_str(&format!("\n\n{heading}:"));
            for flag in flags {
                let value = flag.kind.placeholder().map(|name| format!("=<{name}>")).unwrap_or_default();
                out.push_str(&format!("\n\n  -{}{value}\n     {}", flag.name, flag.help));
            }
        }
        if let Self::Group { path, .. } = self {
            out.push_str(&format!("\n\nSubcommands:\n{}", subcommands(path)));
        }
        out
    }
}

fn indented(text: &str) -> String {
    text.lines()
        .map(|l| if l.is_empty() { String::new() } else { format!("  {l}") })
        .collect::<Vec<_>>()
        .join("\n")
}

fn subcommands(group: &str) -> String {
    let entries = children(group);
    let width = entries.iter().map(|e| e.name().len()).max().unwrap_or(0);
    entries
        .iter()
        .map(|e| format!("    {:width$}    {}", e.name(), e.synopsis()))
        .collect::<Vec<_>>()
        .join("\n")
}
