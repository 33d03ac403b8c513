//! A binary's capabilities. They determine what the test stores and how it makes mesh calls.

use anyhow::{Context, Result, ensure};
use harness::process::clean_command;
use std::path::{Path, PathBuf};

/// A binary and its capabilities.
#[derive(Clone, Debug)]
pub struct Release {
    /// The binary.
    pub binary: PathBuf,
    /// The highest storage format that the binary supports, capped at 3. `has_format_4` covers format 4.
    pub format: u8,
    /// Whether the binary reads and writes format 4.
    pub has_format_4: bool,
    /// Whether its leader times lock delays by the log's clock, which came with format 5.
    pub has_log_clock: bool,
}

impl Release {
    /// Infers a binary's storage format from its subcommands, because no release reports its format. The built-in proxy came with format 2,
    /// peering with format 3, `operator format` with format 4, and `operator external-checks` with format 5.
    ///
    /// # Errors
    /// The binary does not run, or does not know those commands.
    pub fn of(binary: &Path) -> Result<Self> {
        let implements = |command: [&str; 2]| {
            let command_line = || format!("{} {} -help", binary.display(), command.join(" "));
            let help =
                clean_command(binary).args(command).arg("-help").output().with_context(command_line)?;
            ensure!(help.status.success(), "{}: {}", command_line(), help.status);
            Ok(!String::from_utf8_lossy(&help.stdout).contains("known but not built yet"))
        };
        let format = match (implements(["connect", "proxy"])?, implements(["peering", "list"])?) {
            (_, true) => 3,
            (true, false) => 2,
            (false, false) => 1,
        };
        let operator = clean_command(binary).args(["operator", "-help"]).output()?;
        let commands = String::from_utf8_lossy(&operator.stdout);
        let has = |name| commands.lines().any(|line| line.split_whitespace().next() == Some(name));
        Ok(Self {
            binary: binary.canonicalize()?,
            format,
            has_format_4: has("format"),
            has_log_clock: has("external-checks"),
        })
    }

    /// Whether the binary has `connect proxy`.
    pub fn has_proxy(&self) -> bool {
        self.format >= 2
    }
}
