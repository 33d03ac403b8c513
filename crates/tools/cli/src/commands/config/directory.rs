//! Finds the files of config entries that a command's arguments name.

use crate::commands::{Context, Failure};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

fn is_entry(path: &Path) -> bool {
    path.extension().is_some_and(|e| e.eq_ignore_ascii_case("hcl") || e.eq_ignore_ascii_case("json"))
        && !path.is_dir()
}

/// Whether the name is that of a file of an editor, Git or macOS.
fn is_hidden(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().starts_with('.'))
}

/// The sorted contents of a directory.
fn contents(directory: &Path) -> Result<Vec<PathBuf>, Failure> {
    let failed = |e: std::io::Error| Failure::new(format!("Failed to read {}: {e}", directory.display()));
    let items = std::fs::read_dir(directory).map_err(failed)?.map(|item| Ok(item?.path()));
    let mut paths = items.collect::<Result<Vec<_>, _>>().map_err(failed)?;
    paths.sort();
    Ok(paths)
}

/// Whether a hidden file is a config entry, and not the settings or the lock of some tool.
fn has_kind(path: &Path) -> bool {
    let text = path.is_file().then(|| std::fs::read(path).ok()).flatten().unwrap_or_default();
    let text = String::from_utf8_lossy(&text).to_ascii_lowercase();
    text.split("kind").skip(1).any(|rest| rest.trim_start_matches(['"', ' ', '\t']).starts_with(['=', ':']))
}

/// Finds an entry's file below `directory` that is not read. `seen` holds the real paths that need no search.
fn unread(directory: &Path, seen: &mut BTreeSet<PathBuf>) -> Result<Option<PathBuf>, Failure> {
    let mut open = vec![(directory.to_owned(), true, false)];
    while let Some((directory, is_read, is_in_hidden)) = open.pop() {
        for path in contents(&directory)? {
            let is_hidden = is_in_hidden || is_hidden(&path);
            let is_skipped = is_entry(&path) && if is_hidden { has_kind(&path) } else { !is_read };
            // A link can lead back up, and Kubernetes mounts each file as a link into a hidden directory.
            let mut is_new = || std::fs::canonicalize(&path).is_ok_and(|real| seen.insert(real));
            if is_skipped && is_new() {
                return Ok(Some(path));
            } else if path.is_dir() && !path.ends_with(".git") && is_new() {
                open.push((path, false, is_hidden));
            }
        }
    }
    Ok(None)
}

/// Fails if `-prune` would delete an entry because its file is in one of the `directories`, but not among the `files` that are read.
fn require_all_read(directories: &[&String], files: &[String]) -> Result<(), Failure> {
    let known = files.iter().chain(directories.iter().copied());
    let mut seen = BTreeSet::from_iter(known.filter_map(|name| std::fs::canonicalize(name).ok()));
    for directory in directories {
        if let Some(file) = unread(Path::new(directory), &mut seen)? {
            let text = format!("Nothing was written: -prune would delete the entry of {}", file.display());
            return Err(Failure::new(text)
                .advise("Subdirectories and hidden files are not read. Name it too, or move it."));
        }
    }
    Ok(())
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
        let (entries, others): (Vec<_>, Vec<_>) =
            contents(path)?.into_iter().filter(|path| !is_hidden(path)).partition(|path| is_entry(path));
        for skipped in others.iter().filter(|path| !is_named(path)) {
            let shown = skipped.display();
            if !skipped.is_dir() {
                session.io.warn(format!("Warning: skipped {shown}: it is not an .hcl or .json file"));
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
    if session.flags.bool("prune") {
        require_all_read(&Vec::from_iter(arguments.iter().filter(|name| Path::new(name).is_dir())), &files)?;
    }
    Ok(files)
}
