//! Implements the alias `cargo praetor`, which runs the `praetor` binary of the test build. `cargo run` would rebuild the dependencies,
//! because only tests and examples get the features of dev-dependencies.

use std::{os::unix::process::CommandExt as _, process::Command};

fn main() -> anyhow::Result<()> {
    Err(Command::new(harness::process::binary()?).args(std::env::args_os().skip(1)).exec().into())
}
