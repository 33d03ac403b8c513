//! Reads a binary's runtime requirements from its ELF data.

use super::{
    output,
    target::{System, Target},
};
use anyhow::{Context, Result, bail, ensure};
use std::{fmt, path::Path, process::Command};

/// Libraries that every Linux with glibc has.
const SYSTEM_LIBRARIES: [&str; 7] = [
    "libc.so.6",
    "libm.so.6",
    "libdl.so.2",
    "libpthread.so.0",
    "libgcc_s.so.1",
    "ld-linux-x86-64.so.2",
    "ld-linux-aarch64.so.1",
];

#[derive(Debug)]
pub(super) struct Program {
    pub(super) target: Target,
    /// The minimum glibc version; `None` for a static binary.
    pub(super) glibc: Option<Glibc>,
    /// Whether the binary needs libgcc.
    pub(super) libgcc: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Glibc(pub(super) u32, pub(super) u32);

impl fmt::Display for Glibc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

impl Program {
    pub(super) fn read(path: &Path) -> Result<Self> {
        ensure!(path.is_file(), "there is no program {}", path.display());
        let facts = output(
            Command::new("readelf")
                .args(["--wide", "--file-header", "--dynamic", "--version-info"])
                .arg(path)
                .env("LC_ALL", "C"),
        )?;
        Self::from_facts(&facts).with_context(|| format!("{} cannot be packaged", path.display()))
    }

    /// Parses the output of `readelf`.
    fn from_facts(facts: &str) -> Result<Self> {
        let machine = facts.lines().find_map(|l| l.trim().strip_prefix("Machine:")).map(str::trim);
        let architecture = match machine {
            Some("Advanced Micro Devices X86-64") => "x86_64",
            Some("AArch64") => "aarch64",
            other => bail!("it is for another kind of machine: {}", other.unwrap_or("none")),
        };
        let libraries: Vec<_> = needed(facts).collect();
        if let Some(foreign) = libraries.iter().find(|l| !SYSTEM_LIBRARIES.contains(l)) {
            bail!("it needs the library {foreign}, which not every system has");
        }
        let versions = facts.split("Name: GLIBC_").skip(1).filter_map(|text| {
            let mut numbers = text.split_whitespace().next()?.split('.').map(str::parse::<u32>);
            Some(Glibc(numbers.next()?.ok()?, numbers.next()?.ok()?))
        });
        let glibc = versions.max();
        ensure!(glibc.is_some() || libraries.is_empty(), "the binary names no glibc version");
        let system = if glibc.is_some() { System::Glibc } else { System::Musl };
        Ok(Self {
            target: Target { system, architecture },
            glibc,
            libgcc: libraries.contains(&"libgcc_s.so.1"),
        })
    }
}

/// The libraries in the output of `readelf --dynamic`.
pub(super) fn needed(facts: &str) -> impl Iterator<Item = &str> {
    facts
        .lines()
        .filter_map(|line| Some(line.split_once("(NEEDED)")?.1.split_once('[')?.1.split_once(']')?.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FACTS: &str = "  Machine:                           Advanced Micro Devices X86-64
 0x0000000000000001 (NEEDED)             Shared library: [libgcc_s.so.1]
 0x0000000000000001 (NEEDED)             Shared library: [libc.so.6]
  0x0010:   Name: GCC_3.0  Flags: none  Version: 4
  0x0030:   Name: GLIBC_2.9  Flags: none  Version: 3
  0x0040:   Name: GLIBC_2.34  Flags: none  Version: 2
  0x0050:   Name: GLIBC_2.2.5  Flags: none  Version: 5
";

    #[test]
    fn the_newest_glibc_is_required_and_other_libraries_are_rejected() {
        let read = Program::from_facts;
        let program = read(FACTS).unwrap();
        assert_eq!(
            (program.glibc, program.target.architecture, program.libgcc),
            (Some(Glibc(2, 34)), "x86_64", true)
        );
        let error = read(&FACTS.replace("libgcc_s.so.1", "libssl.so.3")).unwrap_err().to_string();
        assert_eq!(error, "it needs the library libssl.so.3, which not every system has");
        assert!(read(&FACTS.replace("Advanced Micro Devices X86-64", "RISC-V")).is_err());
        assert!(read(&FACTS.replace("GLIBC", "MUSL")).is_err());
        assert_eq!(read("Machine: AArch64").unwrap().target.triple(), "aarch64-unknown-linux-musl");
    }
}
