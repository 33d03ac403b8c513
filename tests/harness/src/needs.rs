//! What each test needs from the machine, as `tests/needs.txt` declares it.

use anyhow::{Result, ensure};
use std::{collections::BTreeSet, env, fs, sync::LazyLock};

/// A network namespace of the test's own.
pub const NETWORK: &str = "network";
/// The privileges to change that namespace, and to create others.
pub const ADMIN: &str = "admin";
/// The variable in which the test runner names the network namespace that it created.
pub const NETWORK_VARIABLE: &str = "PRAETOR_TEST_NETWORK";

/// The table is read and not included, so that an edit recompiles no test.
static TABLE: LazyLock<String> = LazyLock::new(|| {
    fs::read_to_string(crate::in_tests("needs.txt")).expect("the checkout has tests/needs.txt")
});

/// The rows of one test program: a prefix of test names, and the needs of those tests.
fn rows(binary: &str) -> Vec<(&'static str, Vec<&'static str>)> {
    let lines = TABLE.lines().filter(|line| !line.starts_with('#'));
    let heading = format!("[{binary}]");
    let section = lines.skip_while(|line| *line != heading).skip(1).take_while(|line| !line.starts_with('['));
    let row = |line: &'static str| {
        let mut words = line.split_whitespace();
        Some((words.next()?, words.collect()))
    };
    section.filter_map(row).collect()
}

/// The needs of a test: those of every row that matches its name.
pub fn of(binary: &str, test: &str) -> BTreeSet<&'static str> {
    rows(binary)
        .into_iter()
        .filter(|(prefix, _)| test.starts_with(prefix))
        .flat_map(|(_, needs)| needs)
        .collect()
}

/// Finds a row that matches none of a program's `tests`, as after a test was renamed.
pub fn unused_prefix(binary: &str, tests: &[&str]) -> Option<&'static str> {
    let mut prefixes = rows(binary).into_iter().map(|(prefix, _)| prefix);
    prefixes.find(|prefix| !tests.iter().any(|test| test.starts_with(prefix)))
}

/// The binary ID and name of the test that cargo-nextest is running in this process.
pub fn current_test() -> Option<(String, String)> {
    env::var("NEXTEST_BINARY_ID").ok().zip(env::var("NEXTEST_TEST_NAME").ok())
}

/// Fails if the running test does not declare `need`. Otherwise the omission would show only on a machine that lacks it.
///
/// # Errors
/// The need is not declared.
pub fn ensure_declared(need: &str) -> Result<()> {
    let Some((binary, test)) = current_test() else { return Ok(()) };
    ensure!(of(&binary, &test).contains(need), "add `{need}` for {test} to tests/needs.txt");
    Ok(())
}

/// Guards a test that uses fixed ports, must not reach other hosts, or changes addresses and packet filters.
///
/// # Errors
/// The process is not in a network namespace that the test runner created.
pub fn ensure_own_network() -> Result<()> {
    ensure_declared(NETWORK).or_else(|error| ensure_declared(ADMIN).or(Err(error)))?;
    let own = fs::read_link("/proc/self/ns/net")?;
    let is_own = env::var_os(NETWORK_VARIABLE).is_some_and(|created| created == own);
    ensure!(is_own, "this test needs a network namespace of its own: run it with tests/run");
    Ok(())
}
