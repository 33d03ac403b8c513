//! Repository chores: `cargo xtask check` verifies what the compiler cannot, `cargo xtask package` makes what users install,
//! `cargo xtask image` builds the container image, `cargo xtask dist` makes a whole release,
//! `cargo xtask proto` regenerates the gRPC code.
#![allow(clippy::print_stdout, reason = "a command-line tool")]

mod cycles;
mod limits;
mod package;
mod portability;
mod proto;
mod release;
mod rules;
mod stated;
mod string_errors;

use anyhow::{Context, Result, bail};
use std::path::Path;

fn main() -> Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().context("workspace root")?;
    let mut args = std::env::args().skip(1);
    match args.next().as_deref() {
        Some("check") => {
            rules::check(root)?;
            proto::check(root)?;
            limits::check(root)?;
            stated::check(root)?;
            release::check(root)?;
            let crates = cycles::workspace(root)?;
            cycles::enforce(&crates)?;
            string_errors::check(root, &crates)
        }
        Some("build") => package::dist::build(root, &package::dist::Options::parse(args)?),
        Some("dist") => package::dist::dist(root, &package::dist::Options::parse(args)?),
        Some("cycles") => cycles::list(root),
        Some("image") => package::image::image(root, package::image::Options::parse(args)?),
        Some("limits") => limits::update(root),
        Some("package") => package::package(root, package::Options::parse(args)?),
        Some("proto") => proto::update(root),
        other => bail!(
            "unknown task {other:?}; there are: build, check, cycles, dist, image, limits, package, proto"
        ),
    }
}
