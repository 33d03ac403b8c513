//! `man`: writes a man page for every command.
//!
//! `clap_mangen` always spells long flags with two dashes, so its output is rewritten to the single dash that `-help` shows.

use super::{Command, Common, Context, Failure, Outcome, clap_tree};
use crate::text::os_words;
use clap_mangen::Man;
use std::{fs, io, path::Path};

pub(super) static COMMAND: Command = Command {
    path: "man",
    synopsis: "Generate the man pages",
    usage: "DIRECTORY",
    about: "Writes praetor.1 and one page per command, such as praetor-kv-get.1, to\n\
            DIRECTORY, which is created if needed. Existing pages are overwritten.\n\n    \
            praetor man ~/.local/share/man/man1",
    flags: &[],
    common: Common::None,
    run,
};

fn run(context: &mut Context<'_, '_>) -> Outcome {
    context.at_most(1)?;
    let directory = context.flags.args.first().filter(|directory| !directory.is_empty());
    let directory = directory.ok_or_else(|| Failure::with_help("Missing DIRECTORY argument"))?;
    fs::create_dir_all(directory)
        .and_then(|()| write_pages(&clap_tree::build(), Path::new(directory)))
        .map_err(|e| Failure::new(format!("Error writing man pages to {directory}: {}", os_words(&e))))
}

fn write_pages(command: &clap::Command, directory: &Path) -> io::Result<()> {
    // Omit the date, for reproducible packages. Quote the empty date, or the following `.TH` arguments would shift left.
    let page = Man::new(command.clone())
        .date("\"\"")
        .source(concat!("Praetor ", env!("CARGO_PKG_VERSION")))
        .manual("Praetor Manual");
    let mut roff = Vec::new();
    page.render(&mut roff)?;
    let roff = String::from_utf8_lossy(&roff).replace(r"\fB\-\-", r"\fB\-");
    // Indented lines are examples and tables, which must not be reflowed.
    let line =
        |line: &str| if line.starts_with(' ') { format!(".nf\n{line}\n.fi\n") } else { format!("{line}\n") };
    fs::write(directory.join(page.get_filename()), roff.lines().map(line).collect::<String>())?;
    command.get_subcommands().filter(|sub| !sub.is_hide_set()).try_for_each(|sub| write_pages(sub, directory))
}
