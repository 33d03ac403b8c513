//! The files that the image takes from a Debian or Ubuntu system: tools, shared libraries, CA certificates and their copyright files.

use crate::package::{Tree, entries, output, program::needed};
use anyhow::{Context, Result, ensure};
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// Debian packages and the programs that the image takes from each.
const PROGRAMS: &[(&str, &str)] = &[
    ("dash", "dash"),
    (
        "coreutils",
        "base64 basename cat chmod chown cp cut date df dirname du echo env false head id ln ls mkdir mktemp mv printenv printf \
         readlink rm rmdir seq sleep sort stat tail tee test timeout touch tr true uname uniq wc",
    ),
    ("curl", "curl"),
    ("grep", "grep"),
    ("hostname", "hostname"),
    ("iptables", "xtables-nft-multi xtables-legacy-multi"),
    ("jq", "jq"),
    ("libc-bin", "getent"),
    ("sed", "sed"),
    // `kubectl cp` needs tar in the container.
    ("tar", "tar"),
];

/// The iptables extensions that traffic redirection uses. Their file names differ between versions.
const EXTENSIONS: [&str; 10] =
    ["standard", "tcp", "udp", "owner", "multiport", "comment", "conntrack", "NAT", "DNAT", "REDIRECT"];

/// The directory of Mozilla's public CAs. The host's own bundle is not used, because it may include private CAs.
const CA_DIRECTORY: &str = "/usr/share/ca-certificates/mozilla";

/// The Debian packages that the image takes files from.
pub(super) fn packages() -> Vec<&'static str> {
    PROGRAMS.iter().map(|(package, _)| *package).chain(["base-files", "ca-certificates"]).collect()
}

/// The root directory of a Debian system. Other paths in this module are relative to it.
struct Root(PathBuf);

impl Root {
    /// Resolves a file to its host path. Absolute symlinks, such as the loader's, are resolved within the root.
    fn find(&self, file: impl AsRef<Path>) -> PathBuf {
        let within = |file: &Path| self.0.join(file.strip_prefix("/").unwrap_or(file));
        let path = within(file.as_ref());
        path.read_link().ok().filter(|target| target.is_absolute()).map_or(path, |target| within(&target))
    }

    /// Finds the file `name` in `directories`, each tried under both `/usr` and `/`.
    fn locate(&self, directories: &[&str], name: &str) -> Option<PathBuf> {
        let mut candidates = ["/usr", "/"]
            .iter()
            .flat_map(|prefix| directories.iter().map(move |dir| Path::new(prefix).join(dir).join(name)));
        candidates.find(|file| self.find(file).is_file())
    }

    fn query(&self) -> Command {
        let mut command = Command::new("dpkg-query");
        command.arg("--admindir").arg(self.find("/var/lib/dpkg")).env("LC_ALL", "C");
        command
    }
}

/// The programs that the image copies from a Debian or Ubuntu root file system.
pub(super) struct Tools {
    root: Root,
    library_directory: String,
    /// The paths of the programs and of the iptables extensions.
    files: Vec<PathBuf>,
}

impl Tools {
    /// Finds every tool, or names all packages that are missing.
    pub(super) fn find(root: &Path, architecture: &str) -> Result<Self> {
        let root = Root(root.to_owned());
        ensure!(
            root.find("/var/lib/dpkg/status").exists(),
            "the image takes its tools and libraries from the build host, which must run Debian or Ubuntu"
        );
        let (mut files, mut missing) = locate_all(&root, PROGRAMS);
        if !root.find(CA_DIRECTORY).is_dir() {
            missing.insert("ca-certificates");
        }
        let missing = Vec::from_iter(missing).join(" ");
        ensure!(missing.is_empty(), "the image needs files of this host: apt-get install {missing}");
        let listed = output(root.query().args(["--listfiles", "iptables"]))?;
        files.extend(listed.lines().filter(|file| is_extension(file)).map(PathBuf::from));
        Ok(Self { root, library_directory: format!("lib/{architecture}-linux-gnu"), files })
    }

    /// Resolves the dynamic loader and libraries listed in `readelf` output. `ldd` would work only for the host's architecture.
    fn libraries(&self, facts: &str) -> Result<Vec<PathBuf>> {
        let loader = facts
            .split_once("program interpreter: ")
            .and_then(|(_, rest)| Some(Ok(rest.split_once(']')?.0.into())));
        let locate = |name| {
            self.root
                .locate(&[&self.library_directory], name)
                .with_context(|| format!("the library {name} is not installed"))
        };
        needed(facts).map(locate).chain(loader).collect()
    }

    /// Copies the tools into the tree, with the shared libraries that they and the host binaries in `others` need.
    pub(super) fn install(&self, tree: &Tree, others: &[PathBuf]) -> Result<()> {
        let mut files = BTreeSet::from_iter(self.files.clone());
        let mut pending =
            Vec::from_iter(files.iter().map(|file| self.root.find(file)).chain(others.iter().cloned()));
        while let Some(program) = pending.pop() {
            let facts = output(
                Command::new("readelf").args(["--dynamic", "--segments"]).arg(&program).env("LC_ALL", "C"),
            )?;
            let libraries = self.libraries(&facts).with_context(|| program.display().to_string())?;
            pending.extend(
                libraries
                    .into_iter()
                    .filter(|file| files.insert(file.clone()))
                    .map(|file| self.root.find(file)),
            );
        }
        for file in &files {
            tree.copy(&under_usr(file), 0o755, &self.root.find(file))?;
        }
        tree.link("usr/bin/sh", "dash")?;
        for family in ["iptables", "ip6tables"] {
            for (variant, program) in [("", "nft"), ("-nft", "nft"), ("-legacy", "legacy")] {
                for action in ["", "-restore", "-save"] {
                    let link = format!("usr/sbin/{family}{variant}{action}");
                    tree.link(&link, &format!("xtables-{program}-multi"))?;
                }
            }
        }
        tree.write("etc/ssl/certs/ca-certificates.crt", 0o644, ca_bundle(&self.root)?)?;
        files.insert(CA_DIRECTORY.into());
        describe_packages(&self.root, tree, &files)
    }
}

/// Returns the paths of the programs that were found, and the package names of the missing programs.
fn locate_all<'a>(root: &Root, wanted: &[(&'a str, &str)]) -> (Vec<PathBuf>, BTreeSet<&'a str>) {
    let (mut found, mut missing) = (Vec::new(), BTreeSet::new());
    for (package, names) in wanted {
        for name in names.split_whitespace() {
            match root.locate(&["bin", "sbin"], name) {
                Some(path) => found.push(path),
                None => _ = missing.insert(*package),
            }
        }
    }
    (found, missing)
}

fn is_extension(path: &str) -> bool {
    let name = path.split_once("/xtables/").and_then(|(_, file)| file.strip_suffix(".so")?.split_once('_'));
    name.is_some_and(|(kind, name)| {
        ["libxt", "libipt", "libip6t"].contains(&kind) && EXTENSIONS.contains(&name)
    })
}

/// The path of a host file in the image, where `/bin` and `/lib` are links into `/usr`.
fn under_usr(file: &Path) -> String {
    let file = file.to_string_lossy();
    format!("usr{}", file.strip_prefix("/usr").unwrap_or(&file))
}

fn ca_bundle(root: &Root) -> Result<String> {
    let files: BTreeSet<PathBuf> =
        fs::read_dir(root.find(CA_DIRECTORY))?.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
    files.iter().map(|file| Ok(fs::read_to_string(file)?.trim_end().to_owned() + "\n")).collect()
}

/// For each package that owns one of `files`, adds its copyright file, and records its version for vulnerability scanners.
fn describe_packages(root: &Root, tree: &Tree, files: &BTreeSet<PathBuf>) -> Result<()> {
    // Try each path with and without `/usr`, because dpkg knows a file by only one of the two.
    let names = |file: &PathBuf| {
        let path = format!("/{}", under_usr(file));
        [path["/usr".len()..].to_owned(), path]
    };
    let found = root.query().arg("--search").args(files.iter().flat_map(names)).output()?;
    let found = String::from_utf8(found.stdout)?;
    let owners: Vec<_> = found
        .lines()
        .filter(|line| !line.contains("diversion "))
        .filter_map(|l| l.split_once(": "))
        .collect();
    let mut packages = BTreeSet::new();
    for file in files {
        let names = names(file);
        let owner = owners.iter().find(|(_, path)| names.iter().any(|name| name == path));
        let (owner, _) = owner.with_context(|| format!("{} belongs to no package", file.display()))?;
        packages.extend(owner.split(", "));
    }
    for package in packages {
        let name = package.split_once(':').map_or(package, |(name, _architecture)| name);
        let format = "--showformat=Package: ${Package}\nStatus: ${Status}\nArchitecture: ${Architecture}\n\
                      Source: ${source:Package} (${source:Version})\nVersion: ${Version}\n";
        let status = output(root.query().args(["--show", format, package]))?;
        tree.write(&format!("var/lib/dpkg/status.d/{name}"), 0o644, status)?;
        let copyright = format!("usr/share/doc/{name}/copyright");
        tree.copy(&copyright, 0o644, &root.find(&copyright))?;
    }
    // Include the common license texts, which Debian's copyright files refer to.
    for name in entries(&root.find("usr/share/common-licenses"))? {
        let path = format!("usr/share/common-licenses/{name}");
        tree.copy(&path, 0o644, &root.find(&path))?;
    }
    tree.copy("etc/os-release", 0o644, &root.find("/etc/os-release"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_program_is_reported_by_its_package() {
        let (found, missing) =
            locate_all(&Root("/".into()), &[("coreutils", "cat"), ("absent", "no-such-program nor-this")]);
        assert!(matches!(&found[..], [cat] if cat.ends_with("cat")));
        assert_eq!(missing, ["absent"].into());
    }

    #[test]
    fn libraries_include_the_loader_and_must_exist() {
        let root = tempfile::tempdir().unwrap();
        let tree = Tree(root.path().into());
        tree.write("lib/arch/real.so", 0o755, "").unwrap();
        tree.link("lib/arch/libc.so.6", "/lib/arch/real.so").unwrap();
        let tools = Tools { root: Root(tree.0), library_directory: "lib/arch".into(), files: Vec::new() };
        let found = tools
            .libraries("[Requesting program interpreter: /lib64/ld.so.2]\n(NEEDED) [libc.so.6]")
            .unwrap();
        assert_eq!(
            Vec::from_iter(found.iter().map(|file| under_usr(file))),
            ["usr/lib/arch/libc.so.6", "usr/lib64/ld.so.2"]
        );
        let error = tools.libraries("(NEEDED) [libz.so.1]").unwrap_err();
        assert_eq!(error.to_string(), "the library libz.so.1 is not installed");
    }

    #[test]
    fn only_the_extensions_for_redirection_are_taken() {
        assert!(is_extension("/usr/lib/xtables/libxt_owner.so") && is_extension("/l/xtables/libipt_DNAT.so"));
        assert!(!is_extension("/usr/lib/xtables/libebt_standard.so") && !is_extension("/usr/lib/xtables"));
    }
}
