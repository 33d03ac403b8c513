//! Shell completion: the `completion` commands print a script, which calls this program to get candidates.
//!
//! Candidates come from `clap_complete`'s engine. Clap's scripts are not used, because they cannot complete long flags with a single dash.
//! All three shells call the program with bash's `complete -C` protocol (`COMP_LINE`), as after Consul's `-autocomplete-install`. When
//! there are no candidates, the shell completes file names.

use super::{
    Command, Common, Context, Outcome, clap_tree,
    table::{self, Entry},
};
use crate::{Env, flags::Parsed};
use std::ffi::OsString;

pub(super) static BASH: Command = Command {
    path: "completion bash",
    synopsis: "Print the completion script for bash",
    usage: "",
    about: "To enable completion, add this line to ~/.bashrc:\n\n    \
            source <(praetor completion bash)",
    flags: &[],
    common: Common::None,
    run: |context| print_script(context, include_str!("script.bash")),
};

pub(super) static FISH: Command = Command {
    path: "completion fish",
    synopsis: "Print the completion script for fish",
    usage: "",
    about: "To enable completion, add this line to ~/.config/fish/config.fish:\n\n    \
            praetor completion fish | source",
    flags: &[],
    common: Common::None,
    run: |context| print_script(context, include_str!("script.fish")),
};

pub(super) static ZSH: Command = Command {
    path: "completion zsh",
    synopsis: "Print the completion script for zsh",
    usage: "",
    about: "To enable completion, add this line to ~/.zshrc, after compinit:\n\n    \
            source <(praetor completion zsh)",
    flags: &[],
    common: Common::None,
    run: |context| print_script(context, include_str!("script.zsh")),
};

fn print_script(context: &mut Context<'_, '_>, script: &str) -> Outcome {
    context.at_most(0)?;
    let is_shell_safe = context.program.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    let program = if is_shell_safe { context.program } else { "praetor" };
    context.io.put(script.replace("@PROGRAM@", program).as_bytes());
    Ok(())
}

/// The candidates, one per line, if a shell is calling for completion.
pub(crate) fn respond(args: &[String], env: &Env) -> Option<String> {
    let line = env.get("COMP_LINE")?;
    // Do not treat a real command as a completion request. Another program's completion script may run this CLI with `COMP_LINE` set.
    if table::find(args).is_some() || args.first().is_some_and(|arg| arg.starts_with('-')) {
        return None;
    }
    let cursor = env.get("COMP_POINT").and_then(|point| point.parse().ok()).unwrap_or(usize::MAX);
    let line: String = line.chars().take(cursor).collect();
    Some(candidates(&line, env.get("PRAETOR_COMP_DESCRIBE").is_some()).unwrap_or_default())
}

/// Completes the last word of `line`. With `describe`, a tab and the help follow each candidate.
fn candidates(line: &str, describe: bool) -> Option<String> {
    // Append `_` so that `shlex` does not drop an empty last word; the next line removes it again.
    let mut words = shlex::split(&format!("{}_", line.replace("\\\n", "")))?;
    words.last_mut()?.pop();
    let (current, before) = words.get(1..)?.split_last()?;
    if follows_argument(before) {
        return None;
    }
    let args = words.iter().map(|word| with_two_dashes(word)).collect();
    let found = clap_complete::engine::complete(&mut clap_tree::build(), args, words.len() - 1, None).ok()?;
    let lines = found.iter().filter(|candidate| !candidate.is_hide_set()).filter_map(|candidate| {
        let value = candidate.get_value().to_str()?;
        let value = match value.strip_prefix('-') {
            Some(_) if !current.starts_with('-') => return None,
            Some(one_dash) if !current.starts_with("--") => one_dash,
            _ => value,
        };
        Some(match candidate.get_help().filter(|_| describe) {
            Some(help) => format!("{value}\t{help}\n"),
            None => format!("{value}\n"),
        })
    });
    Some(lines.collect())
}

/// Whether `words` contain a positional argument or an unknown command.
/// The CLI accepts no flags after those, although clap would suggest them.
fn follows_argument(words: &[String]) -> bool {
    let (flags, used) = match table::find(words) {
        Some((Entry::Command(command), used)) => (command.all_flags(), used),
        other => (Vec::new(), other.map_or(0, |(_, used)| used)),
    };
    Parsed::parse(&flags, &words[used..]).is_ok_and(|parsed| !parsed.args.is_empty())
}

/// Converts a flag to clap's double-dash form. Other words are unchanged.
fn with_two_dashes(word: &str) -> OsString {
    let one_dash = word.len() > 1 && word.starts_with('-') && !word.starts_with("--");
    if one_dash { format!("-{word}").into() } else { word.into() }
}
