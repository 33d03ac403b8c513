//! Third-party programs that tests need, and the record of the tests that were skipped without them.

use crate::{
    in_tests,
    process::{cargo_free_command, target_directory},
};
use std::{
    fs::File,
    io::Write as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// Reports that the calling test was skipped, both on the real stdout, which the test runner does not capture, and in the file that
/// `PRAETOR_SKIPPED` names.
///
/// # Panics
/// That file cannot be written, since the skip would otherwise look like a pass.
pub fn skipped(why: &str) {
    let line = format!("{}: {why}\n", std::thread::current().name().unwrap_or("a test"));
    // Ignore a closed stdout.
    let _ = write!(std::io::stdout(), "SKIPPED: {line}");
    if let Some(path) = std::env::var_os("PRAETOR_SKIPPED") {
        let file = File::options().create(true).append(true).open(path);
        file.and_then(|mut file| file.write_all(line.as_bytes())).expect("PRAETOR_SKIPPED is writable");
    }
}

/// Whether a program can be run. Reports a skip if not.
pub fn installed(program: &str, argument: &str) -> bool {
    let mut command = Command::new(program);
    command.arg(argument).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let found = command.status().is_ok_and(|status| status.success());
    if !found {
        skipped(&format!("{program} is not installed"));
    }
    found
}

/// Whether the host has IPv6. Reports a skip if not.
pub fn has_ipv6() -> bool {
    let found = std::net::TcpListener::bind("[::1]:0").is_ok();
    if !found {
        skipped("the host has no IPv6");
    }
    found
}

fn clients() -> PathBuf {
    target_directory().join("clients")
}

/// The directory of one part of `tests/install`, which installs it on first use. Reports a skip if that fails.
pub fn client(part: &str) -> Option<PathBuf> {
    let out = cargo_free_command(&in_tests("install")).arg(clients()).arg(part).stdin(Stdio::null()).output();
    let why = match out {
        Ok(out) if out.status.success() => return Some(clients().join(part)),
        Ok(out) => String::from_utf8_lossy(&out.stderr).lines().next_back().unwrap_or_default().to_owned(),
        Err(error) => error.to_string(),
    };
    skipped(&format!("the {part} clients cannot be installed: {why}"));
    None
}

/// `PRAETOR_TEST_ENVOY`, or the Envoy that `tests/install` provides.
pub fn envoy() -> Option<PathBuf> {
    let given = std::env::var_os("PRAETOR_TEST_ENVOY").map(PathBuf::from);
    given.or_else(|| Some(client("python")?.join("envoy")))
}

/// The Python interpreter for which [`envoy`] installed gRPC, or the system's if `PRAETOR_TEST_ENVOY` is set.
pub fn python() -> PathBuf {
    let own = clients().join("python/bin/python");
    if own.exists() { own } else { Path::new("python3").to_owned() }
}
