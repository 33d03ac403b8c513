//! Finds the files of config entries that a command's arguments name.

use crate::commands::{Context, Failure};
use std::path::{Path, PathBuf};

fn is_entry(path: &Path) -> bool {
    path.extension().is_some_and(|e| e.eq_ignore_ascii_case("hcl") || e.eq_ignore_ascii_case("json"))
        && !path.is_dir()
}

/// The sorted contents of a directory, without hidden files such as those of editors, Git and macOS.
fn visible(directory: &Path) -> Result<Vec<PathBuf>, Failure> {
    let failed = |e: std::io::Error| Failure::new(format!("Failed to read {}: {e}", directory.display()));
    let mut paths = Vec::new();
    for item in std::fs::read_dir(directory).map_err(failed)? {
        let item = item.map_err(failed)?;
        paths.extend((!item.file_name().to_string_lossy().starts_with('.')).then(|| item.path()));
    }
    paths.sort();
    Ok(paths)
}

/// Expands each directory among the arguments to its HCL and JSON files, and warns of whatever else it has.
pub(super) fn files(session: &mut Context<'_, '_>) -> Result<Vec<String>, Failure> {
    let arguments = session.flags.args.clone();
    let named = Vec::from_iter(arguments.iter().filter_map(|name| std::fs::canonicalize(name).ok()));
    let is_named = |path: &PathBuf| std::fs::canonicalize(path).is_ok_and(|path| named.contains(&path));
    let mut files = Vec::new();
    for argument in &arguments {
        let path = Path::new(argument);
        if argument.len() > 1 && argument.starts_with('-') && !path.exists() {
            let flag = argument.split('=').next().unwrap_or_default();
            return Err(Failure::new(format!("{flag} is not a file")));
        }
        if !path.is_dir() {
            files.push(argument.clone());
            continue;
        }
        let (entries, others): (Vec<_>, Vec<_>) = visible(path)?.into_iter().partition(|path| is_entry(path));
        for skipped in others.iter().filter(|path| !is_named(path)) {
            let shown = skipped.display();
            if !skipped.is_dir() {
                session.io.warn(format!("Warning: skipped {shown}: it is not an .hcl or .json file"));
            } else if session.flags.bool("prune") && visible(skipped)?.iter().any(|path| is_entry(path)) {
                let failure =
                    Failure::new(format!("Nothing was written: -prune would delete the entries of {shown}"));
                return Err(failure.advise("Subdirectories are not read. Name it too, or move it."));
            } else {
                session.io.warn(format!(
                    "Warning: skipped the directory {shown}: name it too, to include its entries"
                ));
            }
        }
        if entries.is_empty() {
            return Err(Failure::new(format!("{argument} has no .hcl or .json file")));
        }
        files.extend(entries.iter().map(|path| path.to_string_lossy().into_owned()));
    }
    Ok(files)
}
