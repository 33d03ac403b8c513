//! `cargo xtask package`: a tarball and a Debian package of `praetor` and `praetor-k8s`.
//!
//! Needs GNU tar, gzip, readelf (binutils) and dpkg-deb (dpkg). The output is reproducible for a given binary and commit: files are
//! owned by root, sorted by name, and dated by the commit (or `SOURCE_DATE_EPOCH`).

mod archive;
mod build;
mod debian;
pub(crate) mod dist;
pub(crate) mod image;
mod notices;
mod program;
mod rpm;
mod sbom;
mod share;
mod target;

use anyhow::{Context, Result, bail, ensure};
use program::Program;
use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};
use target::Target;

const HELP: &str = "usage: cargo xtask package [--profile NAME] [--program FILE] [--out DIR]
  --profile  how the programs are built; release (the default) takes many minutes
  --program  a prebuilt praetor; praetor-k8s is taken from the same directory
  --out      where the packages go; target/package by default
DEBFULLNAME and DEBEMAIL name the maintainer of the Debian package; the default is the author of the commit.";

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The binaries of the packages and of the image.
const BINARIES: [&str; 2] = ["praetor", K8S];
const K8S: &str = "praetor-k8s";

#[derive(Debug)]
pub(crate) struct Options {
    profile: String,
    program: Option<PathBuf>,
    out: Option<PathBuf>,
}

impl Options {
    /// Parses the arguments after `package`.
    ///
    /// # Errors
    /// An argument is unknown or lacks its value.
    pub(crate) fn parse(mut args: impl Iterator<Item = String>) -> Result<Self> {
        let mut options = Self { profile: "release".to_owned(), program: None, out: None };
        while let Some(name) = args.next() {
            if !["--profile", "--program", "--out"].contains(&&*name) {
                bail!("unknown argument {name}\n{HELP}");
            }
            let value = args.next().with_context(|| format!("{name} needs a value\n{HELP}"))?;
            match &*name {
                "--profile" => options.profile = value,
                "--program" => options.program = Some(value.into()),
                _ => options.out = Some(value.into()),
            }
        }
        Ok(options)
    }
}

/// The inputs of one target's packages.
struct Parts<'a> {
    /// The workspace root.
    root: &'a Path,
    target: Target,
    /// The maintainer's name and email address.
    maintainer: &'a str,
    /// The binaries by their installed names. The first is `praetor`.
    programs: Vec<(&'static str, PathBuf)>,
    /// A `praetor` binary that runs on this host, used to generate man pages and completion scripts.
    generator: &'a Path,
    /// The licences of the bundled libraries.
    notices: String,
    /// The modification time of every file, in Unix seconds.
    time: u64,
}

impl Parts<'_> {
    /// The combined runtime requirements of a Linux target's binaries.
    fn needs(&self) -> Result<Program> {
        let mut all = Program { target: self.target, glibc: None, libgcc: false };
        for (_, path) in &self.programs {
            let one = Program::read(path)?;
            ensure!(one.target == self.target, "{} is not for {}", path.display(), self.target.triple());
            all.glibc = all.glibc.max(one.glibc);
            all.libgcc |= one.libgcc;
        }
        Ok(all)
    }
}

/// Builds both packages.
///
/// # Errors
/// A tool is missing or fails, or the binary cannot be packaged.
#[expect(clippy::print_stderr, reason = "standard output lists the packages")]
pub(crate) fn package(root: &Path, options: Options) -> Result<()> {
    let maintainer = &debian::maintainer(root)?;
    let program = match options.program {
        Some(path) => path,
        None => build::binaries(root, &options.profile, &BINARIES)?.join("praetor"),
    };
    let target = Program::read(&program)?.target;
    let generator =
        &if target.runs_here() { std::path::absolute(&program)? } else { build::build(root, "dev")? };
    let k8s = program.with_file_name(K8S);
    let mut programs = vec![("praetor", program)];
    if k8s.exists() {
        programs.push((K8S, k8s));
    } else {
        eprintln!(
            "warning: there is no {}, so `praetor k8s` will not work from these packages",
            k8s.display()
        );
    }
    let notices = notices::collect(root, target, &BINARIES[..programs.len()])?;
    let parts = Parts { root, target, maintainer, programs, generator, notices, time: commit_time(root)? };
    let needs = parts.needs()?;
    let out = options.out.unwrap_or_else(|| root.join("target/package"));
    fs::create_dir_all(&out)?;
    println!("{}", archive::make(&parts, &out)?.display());
    println!("{}", debian::make(&parts, &out)?.display());
    if let Some(glibc) = needs.glibc {
        println!("They need glibc {glibc} or newer.");
    }
    Ok(())
}

/// `SOURCE_DATE_EPOCH`, or the time of the commit.
fn commit_time(root: &Path) -> Result<u64> {
    if let Ok(text) = std::env::var("SOURCE_DATE_EPOCH") {
        return text.parse().with_context(|| format!("SOURCE_DATE_EPOCH is no number of seconds: {text}"));
    }
    let text = output(Command::new("git").args(["log", "-1", "--format=%ct"]).current_dir(root))
        .context("outside a git checkout, set SOURCE_DATE_EPOCH for the file timestamps")?;
    Ok(text.trim().parse()?)
}

/// Runs a command that must succeed, and returns its stdout.
fn output(command: &mut Command) -> Result<String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let out = command.output().with_context(|| format!("{name} cannot be run; is it installed?"))?;
    ensure!(out.status.success(), "{name}: {}", String::from_utf8_lossy(&out.stderr).trim());
    Ok(String::from_utf8(out.stdout)?)
}

/// The sorted names in a directory.
fn entries(directory: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names)
}

/// A package's staging directory, which is emptied on creation.
struct Tree(PathBuf);

impl Tree {
    fn new(path: PathBuf) -> Result<Self> {
        if path.exists() {
            fs::remove_dir_all(&path)?;
        }
        fs::create_dir_all(&path)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
        Ok(Self(path))
    }

    /// Returns the full path of `to` in this tree, creating missing parent directories with mode 0755 regardless of the umask.
    fn place(&self, to: &str) -> Result<PathBuf> {
        let mut dir = self.0.clone();
        for part in Path::new(to).parent().into_iter().flat_map(Path::components) {
            dir.push(part);
            if !dir.is_dir() {
                fs::create_dir(&dir)?;
                fs::set_permissions(&dir, fs::Permissions::from_mode(0o755))?;
            }
        }
        Ok(self.0.join(to))
    }

    fn directory(&self, to: &str, mode: u32) -> Result<()> {
        let path = self.place(to)?;
        fs::create_dir_all(&path)?;
        Ok(fs::set_permissions(&path, fs::Permissions::from_mode(mode))?)
    }

    fn link(&self, to: &str, target: &str) -> Result<()> {
        Ok(std::os::unix::fs::symlink(target, self.place(to)?)?)
    }

    fn write(&self, to: &str, mode: u32, content: impl AsRef<[u8]>) -> Result<()> {
        let path = self.place(to)?;
        fs::write(&path, content)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(mode))?;
        Ok(())
    }

    fn copy(&self, to: &str, mode: u32, from: &Path) -> Result<()> {
        let content = fs::read(from).with_context(|| format!("cannot read {}", from.display()))?;
        self.write(to, mode, content)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(args: &[&str]) -> Result<Options> {
        Options::parse(args.iter().map(ToString::to_string))
    }

    #[test]
    fn arguments_are_named_when_they_are_wrong() {
        assert_eq!(parse(&[]).unwrap().profile, "release");
        assert_eq!(parse(&["--out", "x", "--profile", "dev"]).unwrap().out, Some("x".into()));
        assert!(parse(&["--fast"]).unwrap_err().to_string().starts_with("unknown argument --fast\nusage"));
        assert!(parse(&["--out"]).unwrap_err().to_string().starts_with("--out needs a value\n"));
    }
}
