//! Runs the `praetor` binary of the test build, for the alias `cargo praetor`. `cargo run` would build the dependencies again,
//! because only tests and examples get the features of dev-dependencies.

use std::{os::unix::process::CommandExt as _, process::Command};

fn main() -> anyhow::Result<()> {
    Err(Command::new(harness::process::binary()?).args(std::env::args_os().skip(1)).exec().into())
}
