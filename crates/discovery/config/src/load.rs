//! Reads configuration files, the host name and network interfaces. The rest of this crate does no I/O.

use crate::{
    flags::AgentFlags,
    merge::Value,
    resolve::{Built, ConfigError, Disk, Env, PathKind, SourceText, Sources},
    sockaddr::IfAddr,
    text::Format,
};
use std::{fs, io, path::Path};

const FILE_SIZE_MAX: u64 = 32 << 20;

/// A failure to read configuration sources. `Display` is the user-facing message.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// An unknown `-config-format`.
    #[error("config: -config-format must be either 'hcl' or 'json'")]
    Format,
    /// An explicitly named file has an unsupported extension.
    #[error("file {0} has unknown extension; must be .hcl or .json, or config format must be set")]
    Extension(String),
    /// A path that cannot be opened.
    #[error("config: Open failed on {path}. {error}")]
    Open {
        /// The path.
        path: String,
        /// The cause.
        error: String,
    },
    /// A directory that cannot be listed.
    #[error("config: Readdir failed on {path}. {error}")]
    ReadDir {
        /// The path.
        path: String,
        /// The cause.
        error: String,
    },
    /// A file that cannot be read.
    #[error("config: failed to read {path}: {error}")]
    Read {
        /// The path.
        path: String,
        /// The cause.
        error: String,
    },
}

/// Why an agent's configuration could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The sources could not be read.
    #[error(transparent)]
    Load(#[from] LoadError),
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Unexpected positional arguments.
    #[error("Unexpected extra arguments: [{}]; {}", crate::auto_join::redact(&.0.join(" ")), extra_hint(.0))]
    ExtraArguments(Vec<String>),
}

fn extra_hint(extra: &[String]) -> &'static str {
    match extra.first().map(String::as_str) {
        Some("true" | "false") => "a switch takes its value after =, as in -server=true",
        _ => "name files with -config-file or -config-dir, and repeat a flag for each of its values",
    }
}

/// Reads, merges and validates an agent's configuration, at startup and on each reload.
///
/// # Errors
/// [`Error`], whose text is for the operator.
pub fn load(flags: &AgentFlags) -> Result<Built, Error> {
    load_over(&[], flags)
}

/// Like [`load`], with the settings `received` through `auto_config` as defaults.
///
/// # Errors
/// [`Error`], whose text is for the operator.
pub fn load_over(received: &[(&str, Value)], flags: &AgentFlags) -> Result<Built, Error> {
    if !flags.extra.is_empty() {
        return Err(Error::ExtraArguments(flags.extra.clone()));
    }
    let sources = sources(flags.clone())?;
    Ok(crate::resolve::build_over(received, &sources, &env(std::env::var("CONSUL_INTRO_TOKEN").ok()))?)
}

/// Formats common I/O errors in Go's wording.
fn reason(e: &io::Error) -> String {
    match e.kind() {
        io::ErrorKind::NotFound => "no such file or directory".to_owned(),
        io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
        io::ErrorKind::IsADirectory => "is a directory".to_owned(),
        _ => e.to_string(),
    }
}

/// Reads the files that the flags name.
///
/// # Errors
/// The first [`LoadError`].
pub fn sources(flags: AgentFlags) -> Result<Sources, LoadError> {
    let forced = flags.config_format.as_deref().map(format_of_name).transpose()?;
    let (files, warnings) = read_paths(&flags.config_paths, forced)?;
    Ok(Sources { files, flags, warnings })
}

pub(crate) fn format_of_name(name: &str) -> Result<Format, LoadError> {
    match name {
        "hcl" => Ok(Format::Hcl),
        "json" => Ok(Format::Json),
        _ => Err(LoadError::Format),
    }
}

/// Reads the files and directories in order. Also returns warnings about skipped files.
///
/// # Errors
/// The first [`LoadError`].
pub fn read_paths(
    paths: &[String],
    forced: Option<Format>,
) -> Result<(Vec<SourceText>, Vec<String>), LoadError> {
    let (mut files, mut warnings) = (Vec::new(), Vec::new());
    for path in paths {
        let open = |e: &io::Error| LoadError::Open {
            path: path.clone(),
            error: format!("open {path}: {}", reason(e)),
        };
        let meta = fs::metadata(path).map_err(|e| open(&e))?;
        if meta.is_dir() {
            read_dir(path, forced, &mut files, &mut warnings)?;
        } else {
            fs::File::open(path).map_err(|e| open(&e))?;
            let format = forced.or_else(|| format_of_path(path));
            files.push(read_file(path, format.ok_or_else(|| LoadError::Extension(path.clone()))?)?);
        }
    }
    Ok((files, warnings))
}

/// Detects the format from the file extension, case-insensitively.
fn format_of_path(path: &str) -> Option<Format> {
    let (_, suffix) = path.rsplit_once('.')?;
    [("hcl", Format::Hcl), ("json", Format::Json)]
        .into_iter()
        .find_map(|(name, format)| suffix.eq_ignore_ascii_case(name).then_some(format))
}

fn read_dir(
    dir: &str,
    forced: Option<Format>,
    files: &mut Vec<SourceText>,
    warnings: &mut Vec<String>,
) -> Result<(), LoadError> {
    let fail = |e: io::Error| LoadError::ReadDir { path: dir.to_owned(), error: reason(&e) };
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).map_err(fail)? {
        names.push(entry.map_err(fail)?.file_name());
    }
    names.sort_unstable();
    for name in names {
        let path = Path::new(dir).join(&name);
        let shown = path.display().to_string();
        // Follow symlinks. The target's extension determines the format.
        let (target, meta) = match fs::canonicalize(&path).and_then(|t| fs::metadata(&t).map(|m| (t, m))) {
            Ok(found) => found,
            Err(e) => {
                let error = format!("open {shown}: {}", reason(&e));
                return Err(LoadError::Open { path: shown, error });
            }
        };
        if meta.is_dir() {
            continue;
        }
        let is_link = fs::symlink_metadata(&path).is_ok_and(|m| m.file_type().is_symlink());
        let suffix_of = if is_link { target.display().to_string() } else { shown.clone() };
        match forced.or_else(|| format_of_path(&suffix_of)) {
            Some(format) => files.push(read_file(&shown, format)?),
            None => warnings.push(format!(
                "skipping file {shown}, extension must be .hcl or .json, or config format must be set"
            )),
        }
    }
    Ok(())
}

fn read_file(path: &str, format: Format) -> Result<SourceText, LoadError> {
    let fail = |error: String| LoadError::Read { path: path.to_owned(), error };
    let size = fs::metadata(path).map_err(|e| fail(reason(&e)))?.len();
    if size > FILE_SIZE_MAX {
        return Err(fail(format!("the file has {size} bytes, the limit is {FILE_SIZE_MAX}")));
    }
    let bytes = fs::read(path).map_err(|e| fail(reason(&e)))?;
    let text = types::text::decode(&bytes).map_err(|e| fail(e.to_string()))?.into_owned();
    Ok(SourceText { name: path.to_owned(), text, format })
}

/// The real file system.
pub struct RealDisk;

impl Disk for RealDisk {
    fn kind(&self, path: &Path) -> PathKind {
        match fs::metadata(path) {
            Ok(m) if m.is_dir() => PathKind::Directory,
            Ok(_) => PathKind::Other,
            Err(e) if e.kind() == io::ErrorKind::NotFound => PathKind::Missing,
            Err(e) => PathKind::Error(reason(&e)),
        }
    }
}

/// Collects the host's properties. The caller supplies the intro token from the environment.
pub fn env(intro_token: Option<String>) -> Env<'static> {
    let open_files = platform::process::open_files_limit();
    Env {
        host_name: platform::host::name(),
        interfaces: interfaces(),
        intro_token,
        open_files,
        disk: &RealDisk,
    }
}

/// Returns this host's interface addresses, or an empty list if they cannot be read.
pub fn interfaces() -> Vec<IfAddr> {
    let convert = |found: platform::host::Address| IfAddr {
        name: found.interface,
        ip: found.ip,
        bits: found.prefix_length,
        up: found.is_up,
        broadcast: found.is_broadcast,
        loopback: found.is_loopback,
        point_to_point: found.is_point_to_point,
        multicast: found.is_multicast,
        default_route: found.has_default_route,
    };
    platform::host::addresses().into_iter().map(convert).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extensions_are_case_insensitive() {
        assert_eq!(format_of_path("/d/web.hcl"), Some(Format::Hcl));
        assert_eq!(format_of_path("/D/WEB.JSON"), Some(Format::Json));
        assert_eq!(format_of_path("Web.Hcl"), Some(Format::Hcl));
        assert_eq!(format_of_path("web.hcl.bak").or(format_of_path("hcl")), None);
    }
}
