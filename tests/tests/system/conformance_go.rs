//! Runs the Go API client's own tests against the agent.
//!
//! `tests/conformance/known_gaps.tsv` lists the expected failures (package, test and reason, tab-separated). It is an error if a
//! listed test passes or an unlisted one fails. Tests whose reason starts with `waits forever:` are not run, since they have no
//! timeout. `PRAETOR_GO_RUN`, a regular expression for Go's `-run`, selects tests.

use anyhow::{Context, Result, bail, ensure};
use harness::{
    process::{binary, clean_command},
    tools::client,
};
use serde::Deserialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, Write as _},
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// The packages, by their name in the gap list, with their extra `go test` arguments.
const PACKAGES: [(&str, &str, &[&str]); 2] = [
    ("api", "github.com/hashicorp/consul/api", &[]),
    ("watch", "github.com/hashicorp/consul/api/watch", &["-vet=off"]),
];
/// Parallelism within a package. Each test spends most of its time in the Go harness's fixed 2 s wait.
const PARALLEL: &str = "-parallel=4";
/// The reason prefix for a test that hangs instead of failing.
const ENDLESS: &str = "waits forever:";
/// On this timeout, Go aborts the package and prints the stacks of hung tests.
const LIMIT: &str = "-timeout=20m";

/// One line of `go test -json`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Event {
    action: String,
    test: Option<String>,
    output: Option<String>,
}

/// The results of a package's tests.
#[derive(Debug, Default)]
struct Outcome {
    ended: BTreeMap<String, End>,
    output: BTreeMap<String, String>,
    /// Output outside any test, such as build errors.
    loose: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Passed,
    Failed,
    /// The test skipped itself, because it needs another edition.
    Skipped,
}

/// Timing-sensitive tests. They allow 250 ms for two synced writes, which a loaded machine can exceed.
const TIMED: [&str; 2] = ["TestAPI_LockOneShot", "TestAPI_SemaphoreOneShot"];

#[test]
fn go_client_suite() -> Result<()> {
    suite(&PACKAGES, std::env::var("PRAETOR_GO_RUN").ok().as_deref(), &TIMED).map(drop)
}

/// Runs the timing-sensitive Go tests. `.config/nextest.toml` makes this test run alone.
#[test]
fn go_client_timed_tests() -> Result<()> {
    let ran = suite(&PACKAGES[..1], Some(&format!("^({})$", TIMED.join("|"))), &[])?;
    ensure!(ran == TIMED.len(), "{ran} of {TIMED:?} ran");
    Ok(())
}

/// Runs the Go test packages. Returns the number of tests run.
fn suite(packages: &[(&str, &str, &[&str])], only: Option<&str>, skipped: &[&str]) -> Result<usize> {
    let module = Path::new(env!("CARGO_MANIFEST_DIR")).join("conformance");
    client("go")?;
    let gaps = gaps(&fs::read_to_string(module.join("known_gaps.tsv"))?)?;
    let scratch = harness::scratch("test-")?;
    let path = search_path(scratch.path())?;

    let (mut problems, mut counts) = (Vec::new(), BTreeMap::new());
    let mut seen = BTreeSet::new();
    for &(name, package, flags) in packages {
        let mut command = clean_command(Path::new("go"));
        command.args(["test", "-count=1", "-json", LIMIT, PARALLEL]).args(flags);
        let endless: Vec<&str> = gaps
            .iter()
            .filter(|((of, _), reason)| of == name && reason.starts_with(ENDLESS))
            .map(|((_, test), _)| test.as_str())
            .collect();
        command.arg(format!("-skip=^({})$", [&endless, skipped].concat().join("|")));
        if !endless.is_empty() {
            counts.insert((name, "known gaps, not run"), endless.len());
        }
        if let Some(only) = &only {
            command.arg(format!("-run={only}"));
        }
        command.arg(package).current_dir(&module).env("PATH", &path).env("TMPDIR", scratch.path());
        let outcome = run(&mut command)?;
        if outcome.ended.is_empty() && only.is_none() {
            bail!("no test of {package} ran:\n{}", outcome.loose);
        }
        for (test, end) in &outcome.ended {
            let key = (name.to_owned(), test.clone());
            let listed = gaps.contains_key(&key);
            let kind = match (end, listed) {
                (End::Passed, true) => {
                    problems.push(format!("{name} {test} passes: take it off known_gaps.tsv"));
                    "passed"
                }
                (End::Failed, false) => {
                    let output = outcome.output.get(test).map_or("", String::as_str);
                    problems.push(format!("{name} {test} fails:\n{}", without_agent_logs(output)));
                    "failed"
                }
                (End::Passed, false) => "passed",
                (End::Failed, true) => "known gaps",
                (End::Skipped, _) => "skipped by themselves",
            };
            *counts.entry((name, kind)).or_insert(0_usize) += 1;
            seen.insert(key);
        }
    }
    if only.is_none() {
        for ((name, test), _) in
            gaps.iter().filter(|(k, why)| !seen.contains(*k) && !why.starts_with(ENDLESS))
        {
            problems.push(format!("known_gaps.tsv: {name} {test} did not run"));
        }
    }
    for ((name, kind), count) in &counts {
        writeln!(io::stderr(), "go client suite, {name}: {count} {kind}")?;
    }
    if !problems.is_empty() {
        bail!("{} problems:\n{}", problems.len(), problems.join("\n"));
    }
    Ok(seen.len())
}

/// A `PATH` value whose first directory provides our binary under the name `consul`.
fn search_path(scratch: &Path) -> Result<std::ffi::OsString> {
    let bin = scratch.join("bin");
    fs::create_dir(&bin)?;
    symlink(binary()?, bin.join("consul"))?;
    let rest = std::env::var_os("PATH").unwrap_or_default();
    let all: Vec<PathBuf> = std::iter::once(bin).chain(std::env::split_paths(&rest)).collect();
    Ok(std::env::join_paths(all)?)
}

/// Runs the tests of a package and collects their results.
fn run(command: &mut Command) -> Result<Outcome> {
    let out = command.stdin(Stdio::null()).stderr(Stdio::inherit()).output().context("go test")?;
    let mut outcome = Outcome::default();
    for line in String::from_utf8_lossy(&out.stdout).lines() {
        match serde_json::from_str(line) {
            Ok(event) => outcome.take(event),
            // A non-JSON line comes from an agent that shares the test's stdout.
            Err(_) => outcome.loose += &format!("{line}\n"),
        }
    }
    Ok(outcome)
}

impl Outcome {
    fn take(&mut self, event: Event) {
        // Attribute subtests to their top-level test.
        let Some(test) = event.test.as_deref().and_then(|t| t.split('/').next()).map(str::to_owned) else {
            self.loose += event.output.as_deref().unwrap_or("");
            return;
        };
        let whole = event.test.as_deref() == Some(test.as_str());
        match event.action.as_str() {
            "output" => *self.output.entry(test).or_default() += event.output.as_deref().unwrap_or(""),
            // Default to failed: a test aborted by a panic or the timeout gets no final event.
            "run" if whole => drop(self.ended.entry(test).or_insert(End::Failed)),
            "pass" if whole => drop(self.ended.insert(test, End::Passed)),
            "fail" if whole => drop(self.ended.insert(test, End::Failed)),
            "skip" if whole => drop(self.ended.insert(test, End::Skipped)),
            _ => {}
        }
    }
}

/// Extracts a test's own output, without its agents' logs.
fn without_agent_logs(output: &str) -> String {
    let own_lines = output.lines().filter(|l| {
        l.starts_with("    ") && !l.contains("[DEBUG]") && !l.contains("[INFO]") && !l.contains("[TRACE]")
    });
    own_lines.take(30).collect::<Vec<_>>().join("\n")
}

/// Parses the gap list into reasons by (package, test).
fn gaps(text: &str) -> Result<BTreeMap<(String, String), String>> {
    let mut gaps = BTreeMap::new();
    for line in text.lines().filter(|l| !l.is_empty() && !l.starts_with('#')) {
        let fields: Vec<&str> = line.split('\t').collect();
        let [package, test, reason] = fields[..] else {
            bail!("known_gaps.tsv: not three fields parted by tabs: {line}");
        };
        if reason.trim().is_empty() || !PACKAGES.iter().any(|(name, ..)| *name == package) {
            bail!("known_gaps.tsv: no reason, or no such package: {line}");
        }
        if gaps.insert((package.to_owned(), test.to_owned()), reason.to_owned()).is_some() {
            bail!("known_gaps.tsv: {package} {test} is listed twice");
        }
    }
    Ok(gaps)
}

#[test]
fn events_and_gaps_are_read() -> Result<()> {
    let mut outcome = Outcome::default();
    for line in [
        r#"{"Action":"run","Package":"p","Test":"TestA"}"#,
        r#"{"Action":"output","Package":"p","Test":"TestA/sub","Output":"    a.go:1: no\n"}"#,
        r#"{"Action":"pass","Package":"p","Test":"TestA/sub"}"#,
        r#"{"Action":"run","Package":"p","Test":"TestB"}"#,
        r#"{"Action":"pass","Package":"p","Test":"TestB"}"#,
        r#"{"Action":"run","Package":"p","Test":"TestC"}"#,
        r#"{"Action":"skip","Package":"p","Test":"TestC"}"#,
    ] {
        outcome.take(serde_json::from_str(line)?);
    }
    let ends: Vec<End> = outcome.ended.values().copied().collect();
    assert_eq!(ends, [End::Failed, End::Passed, End::Skipped]);
    assert_eq!(without_agent_logs(&outcome.output["TestA"]), "    a.go:1: no");

    assert_eq!(gaps("# why\napi\tTestA\tnot built\n")?.len(), 1);
    assert!(gaps("api\tTestA\n").is_err());
    assert!(gaps("api\tTestA\t \n").is_err());
    assert!(gaps("other\tTestA\tnot built\n").is_err());
    assert!(gaps("api\tTestA\tx\napi\tTestA\tx\n").is_err());
    Ok(())
}
