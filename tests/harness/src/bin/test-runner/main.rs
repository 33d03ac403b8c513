//! The program behind `tests/run`. cargo-nextest schedules the tests; this program selects those that the machine can run, and isolates
//! each one.

mod namespaces;
mod scratch;
mod suite;

use anyhow::{Context, Result, bail};
use harness::needs;
use std::{
    env,
    os::unix::process::{CommandExt as _, ExitStatusExt as _},
    process::{Command, ExitCode, ExitStatus},
};

const USAGE: &str =
    "usage: test-runner suite [FILTER] [NEXTEST OPTION...] | enter [--admin] PROGRAM [ARGUMENT...]";
/// Set by `suite` for `test` if the machine allows network namespaces.
const ISOLATES: &str = "PRAETOR_TEST_ISOLATES";

fn main() -> Result<ExitCode> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let status = match arguments.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        ["suite", arguments @ ..] => suite::run(arguments)?,
        ["test", program, arguments @ ..] => test(program, arguments)?,
        ["enter", "--admin", program, arguments @ ..] => enter(true, program, arguments)?,
        ["enter", program, arguments @ ..] => enter(false, program, arguments)?,
        _ => bail!(USAGE),
    };
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    Ok(code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from))
}

/// Runs one test in a network namespace and a temporary directory of its own. nextest calls this as cargo's target runner.
fn test(program: &str, arguments: &[&str]) -> Result<ExitStatus> {
    let mut command = Command::new(program);
    command.args(arguments);
    if arguments.contains(&"--list") {
        return Err(command.exec().into());
    }
    let (binary, name) = needs::current_test().context("`test` must be run by cargo-nextest")?;
    let scratch = scratch::Scratch::new(&format!("{binary} {name}"))?;
    if env::var_os(ISOLATES).is_some() {
        namespaces::enter(needs::of(&binary, &name).contains(needs::ADMIN), &mut command)?;
    }
    // Sidecars save their configuration in the state directory.
    let status = command
        .env("TMPDIR", scratch.path())
        .env("XDG_STATE_HOME", scratch.path())
        .status()
        .with_context(|| program.to_owned())?;
    if status.success() {
        scratch.remove()?;
    }
    Ok(status)
}

/// Runs any program in namespaces like those of a test.
fn enter(is_admin: bool, program: &str, arguments: &[&str]) -> Result<ExitStatus> {
    let mut command = Command::new(program);
    namespaces::enter(is_admin, &mut command)?;
    Err(command.args(arguments).exec()).with_context(|| program.to_owned())
}
