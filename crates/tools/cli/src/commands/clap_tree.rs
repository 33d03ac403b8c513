//! The table of commands as a clap command tree, for shell completion and man pages. It never parses a real command line.

use super::{
    help::TOP_USAGE,
    table::{Entry, children},
};
use clap::{Arg, ArgAction, Command};

const ABOUT: &str = "Consul-compatible service discovery and service mesh";
const DESCRIPTION: &str = "Praetor provides service discovery, health checks, a key-value store and a service mesh. \
    `praetor agent` runs a server or client agent; most other commands call an agent's HTTP API.\n\n\
    Flags follow the command name and precede its arguments. Write them as -name=value or -name value, \
    with one or two dashes. Boolean flags take a value only as -name=false or -name=true. \
    A name in brackets after a flag's description is the environment variable that sets its default.";

pub(super) fn build() -> Command {
    let mut root = Command::new("praetor")
        .about(ABOUT)
        .long_about(DESCRIPTION)
        .override_usage(format!("praetor {TOP_USAGE}"))
        .disable_help_flag(true)
        .disable_help_subcommand(true)
        .args([switch("help", "Print help."), switch("version", "Print the version.")])
        .subcommands(children("").into_iter().map(subcommand));
    root.build();
    root
}

fn subcommand(entry: &Entry) -> Command {
    let mut command = Command::new(entry.name())
        .about(entry.synopsis())
        .long_about(entry.description())
        .override_usage(format!("praetor {} {}", entry.path(), entry.usage()))
        .hide(!is_implemented(entry))
        .subcommands(children(entry.path()).into_iter().map(subcommand));
    for (heading, flags) in entry.flag_sections() {
        command = command.args(flags.iter().map(|flag| {
            let arg = switch(flag.name, flag.help).help_heading(heading);
            match flag.kind.placeholder() {
                Some(name) => arg.action(ArgAction::Append).value_name(name).allow_hyphen_values(true),
                None => arg,
            }
        }));
    }
    command.arg(switch("help", "Print help.").help_heading("Common options"))
}

fn switch(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).help(help).action(ArgAction::SetTrue)
}

fn is_implemented(entry: &Entry) -> bool {
    match entry {
        Entry::Command(_) => true,
        Entry::Group { path, .. } => children(path).into_iter().any(is_implemented),
        Entry::Later { .. } => false,
    }
}
