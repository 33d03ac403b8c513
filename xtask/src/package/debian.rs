//! Builds the Debian package.

use super::{Parts, Tree, VERSION, output, share};
use anyhow::{Context, Result, ensure};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

pub(super) fn make(parts: &Parts<'_>, out: &Path) -> Result<PathBuf> {
    let name = format!("praetor_{VERSION}_{}", parts.target.debian_architecture());
    let tree = Tree::new(out.join(&name))?;
    let packaging = parts.root.join("packaging");
    install(parts, &tree, "vendor-completions")?;
    let size = du(&tree.0)?;
    tree.write("DEBIAN/control", 0o644, control(parts, size)?)?;
    tree.write("DEBIAN/conffiles", 0o644, "/etc/praetor.d/praetor.hcl\n")?;
    for script in ["postinst", "prerm", "postrm"] {
        tree.copy(&format!("DEBIAN/{script}"), 0o755, &packaging.join("debian").join(script))?;
    }
    let file = out.join(format!("{name}.deb"));
    output(
        Command::new("dpkg-deb")
            .args(["--root-owner-group", "--build"])
            .arg(&tree.0)
            .arg(&file)
            .env("SOURCE_DATE_EPOCH", parts.time.to_string())
            // Compress with one thread, because the output depends on the thread count.
            .env("DPKG_DEB_THREADS_MAX", "1"),
    )?;
    fs::remove_dir_all(&tree.0)?;
    Ok(file)
}

/// Installs the files that the Debian package and the RPM share.
pub(super) fn install(parts: &Parts<'_>, tree: &Tree, zsh_dir: &str) -> Result<()> {
    let packaging = parts.root.join("packaging");
    for (name, path) in &parts.programs {
        tree.copy(&format!("usr/bin/{name}"), 0o755, path)?;
    }
    for unit in ["praetor.service", "praetor-snapshot.service", "praetor-bridge.service"] {
        tree.copy(&format!("usr/lib/systemd/system/{unit}"), 0o644, &packaging.join(unit))?;
    }
    tree.copy("etc/praetor.d/praetor.hcl", 0o640, &packaging.join("praetor.hcl"))?;
    // Restrict access, since configuration files hold keys and tokens.
    fs::set_permissions(tree.0.join("etc/praetor.d"), std::os::unix::fs::PermissionsExt::from_mode(0o750))?;
    for file in ["README.md", "CHANGELOG.md"] {
        tree.copy(&format!("usr/share/doc/praetor/{file}"), 0o644, &parts.root.join(file))?;
    }
    tree.write("usr/share/doc/praetor/copyright", 0o644, copyright(parts)?)?;
    share::install(parts.generator, tree, "usr/share", zsh_dir)?;
    share::monitoring(parts.root, tree, "usr/share")?;
    Ok(())
}

/// The `Maintainer` field: `DEBFULLNAME` and `DEBEMAIL`, by default the author of the commit.
pub(super) fn maintainer(root: &Path) -> Result<String> {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.trim().is_empty());
    let author = |format: &str| {
        output(Command::new("git").args(["log", "-1", &format!("--format={format}")]).current_dir(root))
            .context("without a git checkout, set DEBFULLNAME and DEBEMAIL to the package maintainer")
    };
    mailbox(variable("DEBFULLNAME"), variable("DEBEMAIL"), author)
}

/// Formats the maintainer as `Name <address>` (Debian Policy 5.6.2). `email` may already have that form.
fn mailbox(
    name: Option<String>,
    email: Option<String>,
    author: impl Fn(&str) -> Result<String>,
) -> Result<String> {
    let email = email.map_or_else(|| author("%aE"), Ok)?;
    let (name, address) = match email.trim().strip_suffix('>').and_then(|rest| rest.split_once('<')) {
        Some((included, address)) => (name.or_else(|| Some(included.to_owned())), address),
        None => (name, email.trim()),
    };
    let name = name.map_or_else(|| author("%aN"), Ok)?;
    let name = name.trim();
    let plain = |text: &str| !text.is_empty() && !text.contains(['<', '>', '\n']);
    ensure!(plain(name), "invalid maintainer name {name:?}: set DEBFULLNAME");
    ensure!(plain(address) && address.contains('@'), "invalid maintainer address {address:?}: set DEBEMAIL");
    Ok(format!("{name} <{address}>"))
}

fn control(parts: &Parts<'_>, size_kib: u64) -> Result<String> {
    let needs = parts.needs()?;
    let libc = needs.glibc.map(|version| format!("libc6 (>= {version}), ")).unwrap_or_default();
    let libgcc = if needs.libgcc { "libgcc-s1, " } else { "" };
    Ok(format!(
        "Package: praetor
Version: {VERSION}
Architecture: {}
Maintainer: {}
Section: net
Priority: optional
Installed-Size: {size_kib}
Depends: {libc}{libgcc}passwd
Description: service discovery and mesh agent that speaks Consul's interfaces
 One program for servers and clients of a datacenter: a catalog of services
 with health checks, a key-value store, DNS, and the certificates and gateways
 of a mesh. Existing configurations, clients and habits of Consul work.
 .
 The agent is not started before it is configured, and can be installed beside
 Consul. Where Consul is not installed, the command consul is this program.
",
        parts.target.debian_architecture(),
        parts.maintainer,
    ))
}

fn copyright(parts: &Parts<'_>) -> Result<String> {
    let mut text = "Praetor is licensed under either of the two licenses that follow, at your option. The licenses of the libraries within it \
                    come after them.\n"
        .to_owned();
    for file in ["LICENSE-MIT", "LICENSE-APACHE"] {
        text.push_str(&format!("\n{}\n{}", "=".repeat(80), fs::read_to_string(parts.root.join(file))?));
    }
    text.push_str(&parts.notices);
    Ok(text)
}

/// The total size of the files under `dir`, each rounded up to whole KiB.
fn du(dir: &Path) -> Result<u64> {
    let mut sum = 1;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let meta = entry.metadata()?;
        sum += if meta.is_dir() { du(&entry.path())? } else { meta.len().div_ceil(1024) };
    }
    Ok(sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_maintainer_has_a_name_and_an_address() {
        let author =
            |format: &str| Ok(if format == "%aN" { "Author\n" } else { "a@example.com\n" }.to_owned());
        let field = |name: Option<&str>, email: Option<&str>| {
            mailbox(name.map(Into::into), email.map(Into::into), author)
        };
        assert_eq!(field(None, None).unwrap(), "Author <a@example.com>");
        assert_eq!(field(Some("Ops"), Some("o@example.com")).unwrap(), "Ops <o@example.com>");
        assert_eq!(field(None, Some("Ops <o@example.com>")).unwrap(), "Ops <o@example.com>");
        assert!(field(None, Some("ops")).unwrap_err().to_string().ends_with("set DEBEMAIL"));
    }
}
