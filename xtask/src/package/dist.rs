//! `cargo xtask dist` builds all files of a release. `cargo xtask build` builds only the binaries.

use super::{
    Parts, archive, build, commit_time, debian, entries, image, notices, output, rpm, sbom,
    target::{GLIBC, System, Target},
};
use anyhow::{Context, Result, bail, ensure};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

const HELP: &str =
    "usage: cargo xtask dist|build [--target TRIPLE]... [--profile NAME] [--binaries DIR] [--out DIR] [--allow-stale-results]
  --target    only this target; by default all, but macOS only with --binaries, because it is built on a Mac
  --profile   how the programs are built; release by default
  --binaries  takes the programs from DIR/TRIPLE/ instead of building them
  --out       where the files go, which must be empty; target/artifacts by default
  --allow-stale-results
              packages a manual whose test results and benchmarks are not of this version";

#[derive(Debug, Default)]
pub(crate) struct Options {
    targets: Vec<Target>,
    profile: Option<String>,
    binaries: Option<PathBuf>,
    out: Option<PathBuf>,
    allows_stale_results: bool,
}

impl Options {
    /// Parses the command-line arguments that follow the xtask's name.
    pub(crate) fn parse(mut args: impl Iterator<Item = String>) -> Result<Self> {
        let (mut options, mut named) = (Self::default(), Vec::new());
        while let Some(name) = args.next() {
            let mut value = || args.next().with_context(|| format!("{name} needs a value\n{HELP}"));
            match &*name {
                "--target" => named.push(Target::parse(&value()?)?),
                "--profile" => options.profile = Some(value()?),
                "--binaries" => options.binaries = Some(value()?.into()),
                "--out" => options.out = Some(value()?.into()),
                "--allow-stale-results" => options.allows_stale_results = true,
                _ => bail!("unknown argument {name}\n{HELP}"),
            }
        }
        let is_wanted = |target: &Target| match named.is_empty() {
            true => target.system != System::MacOs || options.binaries.is_some(),
            false => named.contains(target),
        };
        options.targets = Target::ALL.into_iter().filter(is_wanted).collect();
        Ok(options)
    }

    /// Each target with the directory of its binaries.
    fn directories(&self, root: &Path) -> Result<Vec<(Target, PathBuf)>> {
        let find = |&target: &Target| {
            let directory = match &self.binaries {
                Some(all) => std::path::absolute(all)?.join(target.triple()),
                None => build::for_target(root, self.profile.as_deref().unwrap_or("release"), target)?,
            };
            for file in target.binaries().iter().map(|name| directory.join(target.file_name(name))) {
                ensure!(file.is_file(), "there is no program {}", file.display());
            }
            Ok((target, directory))
        };
        self.targets.iter().map(find).collect()
    }
}

/// Prints the directory of each target's binaries.
pub(crate) fn build(root: &Path, options: &Options) -> Result<()> {
    ensure!(options.out.is_none() && options.binaries.is_none(), "--out and --binaries are only for dist");
    for (_, directory) in options.directories(root)? {
        println!("{}", directory.display());
    }
    Ok(())
}

/// Writes the release files and prints their checksums. A failure leaves no files.
pub(crate) fn dist(root: &Path, options: &Options) -> Result<()> {
    // Check these inputs first, because the builds take hours.
    if !options.allows_stale_results {
        crate::release::check_results(root)?;
    }
    let (maintainer, time) = (&debian::maintainer(root)?, commit_time(root)?);
    let tools = |target: &Target| match target.system {
        System::Glibc => &["apt-get", "dpkg-deb", "readelf", "rpmbuild"][..],
        System::Musl => &["readelf"],
        System::Windows => &["zip"],
        System::MacOs => &[],
    };
    for tool in options.targets.iter().flat_map(tools) {
        output(Command::new(tool).arg("--version"))?;
    }
    let destination = options.out.clone().unwrap_or_else(|| root.join("target/artifacts"));
    fs::create_dir_all(&destination)?;
    ensure!(entries(&destination)?.is_empty(), "{} is not empty", destination.display());

    let mut built = options.directories(root)?;
    let generator = &match built.iter().find(|(target, _)| target.runs_here()) {
        Some((_, directory)) => directory.join("praetor"),
        None => build::build(root, "dev")?,
    };
    let scratch = tempfile::tempdir_in(&destination)?;
    let out = scratch.path();
    for &(target, ref directory) in &built {
        let programs =
            target.binaries().iter().map(|name| (*name, directory.join(target.file_name(name)))).collect();
        let notices = notices::collect(root, target, target.binaries())?;
        packages(&Parts { root, target, maintainer, programs, generator, notices, time }, out)?;
    }
    built.retain(|(target, _)| target.system == System::Glibc);
    if !built.is_empty() {
        image::for_targets(root, &built, out)?;
    }
    let sums = output(Command::new("sha256sum").args(entries(out)?).current_dir(out))?;
    fs::write(out.join("SHA256SUMS"), &sums)?;
    for name in entries(out)? {
        fs::rename(out.join(&name), destination.join(name))?;
    }
    print!("{sums}");
    Ok(())
}

#[expect(clippy::print_stderr, reason = "standard output lists the files")]
fn packages(parts: &Parts<'_>, out: &Path) -> Result<()> {
    let target = parts.target;
    if target.is_linux()
        && let Some(glibc) = parts.needs()?.glibc
    {
        if glibc > GLIBC {
            eprintln!("warning: {} needs glibc {glibc}; a release must run on {GLIBC}", target.triple());
        }
        debian::make(parts, out)?;
        rpm::make(parts, out)?;
    }
    archive::make(parts, out)?;
    Ok(fs::write(
        out.join(target.stem() + ".cdx.json"),
        format!("{:#}\n", sbom::document(parts.root, target)?),
    )?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_are_known_and_taken_once() {
        let count = |line: &str| {
            Options::parse(line.split_whitespace().map(str::to_owned)).map(|options| options.targets.len())
        };
        assert_eq!(
            ["", "--binaries b", &"--target aarch64-apple-darwin ".repeat(2)]
                .map(|line| count(line).unwrap()),
            [5, 6, 1]
        );
        assert!(count("--target windows").unwrap_err().to_string().contains("x86_64-pc-windows-gnu"));
    }
}
