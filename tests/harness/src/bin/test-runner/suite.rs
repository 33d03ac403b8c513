//! Runs the selected tests whose needs the machine meets, and lists the others.

use crate::{ISOLATES, scratch};
use anyhow::{Context, Result, bail, ensure};
use harness::{SCRATCH_VARIABLE, in_tests, needs, process::target_directory};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    num::NonZero,
    path::Path,
    process::{self, Command, ExitStatus, Stdio},
    thread,
};

/// The unit of the weights in `.config/nextest.toml`: a test that keeps one core busy takes this many slots.
const SLOTS_PER_CORE: usize = 4;
/// Beyond this, disks and memory limit the tests more than the cores do.
const SLOTS_MAX: usize = 16;
/// If this variable is set, it lists the only needs that may be unmet.
const OPTIONAL: &str = "PRAETOR_TEST_OPTIONAL";

/// A binary ID and a test name.
type Test = (String, String);
/// The tests that cannot run, by reason.
type Skipped<'a> = BTreeMap<String, Vec<&'a Test>>;

pub(crate) fn run(arguments: &[&str]) -> Result<ExitStatus> {
    let (filter, options) = match arguments {
        [first, rest @ ..] if !first.starts_with('-') => (filterset(first), rest),
        all => ("all()".to_owned(), all),
    };
    let tests = list(&filter)?;
    let mut probes = Probes::default();
    let isolates = probes.failure(needs::NETWORK)?.is_none();
    let skipped = skipped(&tests, |need| probes.failure(need))?;
    if let Ok(optional) = env::var(OPTIONAL) {
        let is_required = |need: &&str| !optional.split_whitespace().any(|allowed| allowed == *need);
        let required: BTreeSet<_> =
            tests.iter().flat_map(|(binary, name)| needs::of(binary, name)).filter(is_required).collect();
        for need in required {
            if let Some(reason) = probes.failure(need)? {
                report(&skipped);
                bail!("{reason}, and {OPTIONAL} does not list `{need}`");
            }
        }
    }

    let mut nextest = nextest("run", &without(&filter, &skipped));
    let runner = serde_json::to_string(&(env::current_exe()?, "test"))?;
    nextest.arg("--config").arg(format!("target.{}.runner = {runner}", env!("TARGET"))).args(options);
    if env::var_os("NEXTEST_TEST_THREADS").is_none() {
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        nextest.env("NEXTEST_TEST_THREADS", (cores * SLOTS_PER_CORE).min(SLOTS_MAX).to_string());
    }
    let status = nextest.envs(isolates.then_some((ISOLATES, "1"))).status()?;

    report(&skipped);
    let suite = env::var_os(SCRATCH_VARIABLE).context("use tests/run")?;
    let logs = target_directory().join("failed-tests").join(process::id().to_string());
    if scratch::keep_logs(Path::new(&suite), &logs)? > 0 {
        println!("\nThe logs of the failed tests are in {}", logs.display());
    }
    Ok(status)
}

/// Reads a filter as nextest's filterset if it has a predicate, and otherwise as a part of a test's name.
fn filterset(filter: &str) -> String {
    if filter.contains('(') { filter.to_owned() } else { format!("test({filter})") }
}

fn nextest(command: &str, filter: &str) -> Command {
    let mut nextest = Command::new("cargo");
    nextest.args(["nextest", command, "--workspace", "--filterset", filter]);
    nextest
}

/// Lists the tests that `filter` selects.
fn list(filter: &str) -> Result<Vec<Test>> {
    let options = ["--cargo-quiet", "--message-format", "json"];
    let out = nextest("list", filter).args(options).stderr(Stdio::inherit()).output()?;
    ensure!(out.status.success(), "the tests cannot be listed");
    let listing: Value = serde_json::from_slice(&out.stdout)?;
    let mut selected = Vec::new();
    for (binary, suite) in listing["rust-suites"].as_object().context("nextest lists no test programs")? {
        let tests = suite["testcases"].as_object().context("nextest lists no tests")?;
        if suite["status"] == "listed" {
            let unused = needs::unused_prefix(binary, &tests.keys().map(String::as_str).collect::<Vec<_>>());
            ensure!(unused.is_none(), "tests/needs.txt: no test of {binary} begins with {unused:?}");
        }
        let matches = tests.iter().filter(|(_, test)| test["filter-match"]["status"] == "matches");
        selected.extend(matches.map(|(name, _)| (binary.clone(), name.clone())));
    }
    Ok(selected)
}

/// Groups the tests that cannot run by their first unmet need. `failure` says why a need is unmet.
fn skipped<'a>(
    tests: &'a [Test],
    mut failure: impl FnMut(&'static str) -> Result<Option<String>>,
) -> Result<Skipped<'a>> {
    let mut skipped = Skipped::new();
    for test in tests {
        let mut needs = Vec::from_iter(needs::of(&test.0, &test.1));
        // Install nothing for a test that cannot run anyway.
        needs.sort_by_key(|need| need.starts_with("clients/"));
        if let Some(reason) = needs.into_iter().find_map(|need| failure(need).transpose()) {
            skipped.entry(reason?).or_default().push(test);
        }
    }
    Ok(skipped)
}

/// Narrows a filterset, so that nextest counts the tests that cannot run as skipped.
fn without(filter: &str, skipped: &Skipped<'_>) -> String {
    let excluded =
        skipped.values().flatten().map(|(binary, name)| format!(" - (binary_id(={binary}) & test(={name}))"));
    format!("({filter}){}", excluded.collect::<String>())
}

fn report(skipped: &Skipped<'_>) {
    match skipped.values().map(Vec::len).sum::<usize>() {
        0 => return println!("\nThis machine can run every selected test."),
        count => println!("\nThis machine cannot run {count} of the selected tests:"),
    }
    for (reason, tests) in skipped {
        println!("\n  {reason}");
        tests.iter().for_each(|(binary, name)| println!("    {binary} {name}"));
    }
    println!("\nCONTRIBUTING.md says what the tests need. On Debian, .ci/tools installs the programs.");
}

/// The results of `tests/probe`, which also installs third-party clients while the network is still reachable.
#[derive(Default)]
struct Probes(BTreeMap<&'static str, Option<String>>);

impl Probes {
    /// Returns why the machine does not meet `need`, or `None` if it does.
    fn failure(&mut self, need: &'static str) -> Result<Option<String>> {
        if let Some(known) = self.0.get(need) {
            return Ok(known.clone());
        }
        let mut probe = Command::new(in_tests("probe"));
        probe.arg(env::current_exe()?).arg(target_directory().join("clients")).arg(need);
        let out = probe.stdin(Stdio::null()).stderr(Stdio::inherit()).output()?;
        let reason = String::from_utf8_lossy(&out.stdout).trim().to_owned();
        ensure!(out.status.success() || !reason.is_empty(), "tests/probe failed for {need}");
        let failure = (!out.status.success()).then_some(reason);
        self.0.insert(need, failure.clone());
        Ok(failure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_with_an_unmet_need_is_excluded_with_the_reason() -> Result<()> {
        let tests = ["clients::dig::a", "wan::b"].map(|name| ("tests::system".to_owned(), name.to_owned()));
        let skipped = skipped(&tests, |need| Ok((need == "dig").then(|| "no dig".to_owned())))?;
        assert_eq!(skipped, Skipped::from([("no dig".to_owned(), vec![&tests[0]])]));
        let expected = "(test(s)) - (binary_id(=tests::system) & test(=clients::dig::a))";
        assert_eq!(without(&filterset("s"), &skipped), expected);
        Ok(())
    }
}
