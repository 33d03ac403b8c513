//! Runs the live tests of the Rust client `rs-consul` against one server.
//!
//! `tests/conformance/rs_consul_gaps.tsv` lists the expected failures (test and reason, tab-separated). It is an error if a listed
//! test passes or an unlisted one fails. The test reports a skip without the registry.

use anyhow::{Result, bail, ensure};
use harness::cluster::WAIT_TIMEOUT;
use harness::{
    process::{Child, binary, call, clean_command, free_ports},
    tools::client,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Write as _},
    net::SocketAddr,
    path::Path,
    process::Stdio,
};

#[test]
fn rust_client_suite() -> Result<()> {
    let list = Path::new(env!("CARGO_MANIFEST_DIR")).join("conformance/rs_consul_gaps.tsv");
    let gaps = gaps(&fs::read_to_string(list)?)?;
    let package = client("rust")?;
    let agent = Agent::start(&package)?;
    let mut text = String::new();
    // Sort the test binaries so that the unit tests run first, as under `cargo test`.
    let suites = fs::read_dir(package.join("suites"))?.map(|entry| Ok(entry?.path()));
    for suite in suites.collect::<Result<BTreeSet<_>>>()? {
        let mut command = clean_command(&suite);
        command.current_dir(&package).stdin(Stdio::null()).stderr(Stdio::inherit());
        let out = command.env("CONSUL_HTTP_ADDR", format!("http://{}", agent.http)).output()?;
        let printed = String::from_utf8_lossy(&out.stdout);
        ensure!(!ended(&printed).is_empty(), "{} ran no test:\n{printed}", suite.display());
        text += &printed;
    }
    let ended = ended(&text);

    let mut problems = Vec::new();
    let mut counts = BTreeMap::<&str, usize>::new();
    for (test, passed) in &ended {
        let kind = match (passed, gaps.contains_key(*test)) {
            (true, false) => "passed",
            (false, true) => "known gaps",
            (true, true) => {
                problems.push(format!("{test} passes: take it off rs_consul_gaps.tsv"));
                "passed"
            }
            (false, false) => {
                problems.push(format!("{test} fails:\n{}", output_of(&text, test)));
                "failed"
            }
        };
        *counts.entry(kind).or_default() += 1;
    }
    for test in gaps.keys().filter(|t| !ended.contains_key(t.as_str())) {
        problems.push(format!("rs_consul_gaps.tsv: {test} did not run"));
    }
    for (kind, count) in &counts {
        writeln!(io::stderr(), "rs-consul: {count} {kind}")?;
    }
    ensure!(
        problems.is_empty(),
        "{} problems:\n{}\nThe agent says:\n{}",
        problems.len(),
        problems.join("\n"),
        agent.log()
    );
    Ok(())
}

/// One server with the configuration that the package's tests expect.
struct Agent {
    _process: Child,
    http: SocketAddr,
    dir: tempfile::TempDir,
}

impl Agent {
    fn start(package: &Path) -> Result<Self> {
        let dir = harness::scratch("rs-consul-")?;
        let ports = free_ports(4)?;
        let [http, lan, wan, rpc] = ports[..] else { bail!("too few ports") };
        let log = File::create(dir.path().join("log"))?;
        let mut command = clean_command(&binary()?);
        command.args([
            "agent",
            "-dev",
            "-datacenter=dc1",
            "-dns-port=-1",
            "-grpc-port=-1",
            "-grpc-tls-port=-1",
            "-grpc-tls-port=-1",
        ]);
        command.arg(format!("-http-port={http}")).arg(format!("-serf-lan-port={lan}"));
        command.arg(format!("-serf-wan-port={wan}")).arg(format!("-server-port={rpc}"));
        command.arg("-config-file").arg(package.join("testdata/config.hcl")).current_dir(dir.path());
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let mut process = Child::start(&mut command)?;
        let http = SocketAddr::from(([127, 0, 0, 1], http));
        let up = process.wait_until(*WAIT_TIMEOUT, || {
            let found = call(http, "GET", "/v1/health/service/test-service?passing", "", "");
            (found.body.matches("20001").count() > 0
                && ["1.1.1.1", "2.2.2.2", "3.3.3.3"].iter().all(|a| found.body.contains(a)))
            .then_some(())
        });
        let agent = Self { _process: process, http, dir };
        ensure!(up.is_some(), "the agent did not come up:\n{}", agent.log());
        Ok(agent)
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }
}

/// Parses test output into whether each test passed.
fn ended(text: &str) -> BTreeMap<&str, bool> {
    text.lines()
        .filter_map(|line| {
            let (test, how) = line.strip_prefix("test ")?.split_once(" ... ")?;
            match how {
                "ok" => Some((test, true)),
                "FAILED" => Some((test, false)),
                _ => None,
            }
        })
        .collect()
}

/// Extracts one test's output.
fn output_of<'t>(text: &'t str, test: &str) -> &'t str {
    let head = format!("---- {test} stdout ----");
    let Some((_, rest)) = text.split_once(&head) else { return "" };
    rest.split("\n---- ").next().unwrap_or_default().split("\nfailures:").next().unwrap_or_default().trim()
}

/// Parses the gap list into reasons by test.
fn gaps(text: &str) -> Result<BTreeMap<String, String>> {
    let mut gaps = BTreeMap::new();
    for line in text.lines().filter(|l| !l.is_empty() && !l.starts_with('#')) {
        let Some((test, reason)) = line.split_once('\t').filter(|(_, why)| !why.trim().is_empty()) else {
            bail!("rs_consul_gaps.tsv: not a test and a reason, parted by a tab: {line}");
        };
        if gaps.insert(test.to_owned(), reason.to_owned()).is_some() {
            bail!("rs_consul_gaps.tsv: {test} is listed twice");
        }
    }
    Ok(gaps)
}

#[test]
fn results_and_gaps_are_read() -> Result<()> {
    let text = "test a::b ... ok\ntest c ... FAILED\ntest d ... ignored\nfailures:\n\n---- c stdout ----\n\nno\n\n\nfailures:\n    c\n";
    assert_eq!(ended(text), BTreeMap::from([("a::b", true), ("c", false)]));
    assert_eq!((output_of(text, "c"), output_of(text, "d")), ("no", ""));
    assert_eq!(gaps("# why\nc\tnot built\n")?.len(), 1);
    assert!(gaps("c\n").is_err());
    assert!(gaps("c\t \n").is_err());
    assert!(gaps("c\tx\nc\tx\n").is_err());
    Ok(())
}
