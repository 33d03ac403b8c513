//! `praetor secure`: the generated files, unmodified, produce a datacenter that rejects unauthorized access.

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{query_dns, wait_for},
    process::{Child, binary, clean_command},
};
use serde_json::Value;
use std::{
    fs::{self, File},
    path::Path,
    process::{Command, Output},
};

/// Returns a loopback address unique to this process, since the generated files use the default ports.
fn address(last: u8) -> String {
    let [.., high, low] = std::process::id().to_be_bytes();
    format!("127.{}.{}.{last}", high.max(1), low)
}

fn praetor(args: &[&str]) -> Result<Output> {
    Ok(clean_command(&binary()?).args(args).output()?)
}

fn printed(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Starts an agent in its own directory, as the manual instructs.
fn start(dir: &Path) -> Result<Child> {
    let checked = clean_command(&binary()?).args(["validate", "."]).current_dir(dir).output()?;
    ensure!(checked.status.success() && !printed(&checked).contains("skipping"), "{}", printed(&checked));
    let log = File::create(dir.join("log.txt"))?;
    let mut command = clean_command(&binary()?);
    command.args(["agent", "-config-dir=."]).current_dir(dir).stdout(log.try_clone()?).stderr(log);
    Child::start(&mut command)
}

/// Runs a command with the generated `env` file sourced.
fn operate(dir: &Path, line: &str) -> Result<Output> {
    let script = format!(r#". "$1/env" && exec "$0" {line}"#);
    let mut command: Command = clean_command(Path::new("/bin/sh"));
    Ok(command.args(["-c", &script]).arg(binary()?).arg(dir).output()?)
}

fn nodes(dir: &Path) -> Option<usize> {
    let output = operate(dir, "members").ok()?;
    Some(printed(&output).lines().filter(|line| line.contains(" alive ")).count())
}

#[test]
fn a_secure_datacenter_is_made_and_grows() -> Result<()> {
    let work = harness::scratch("test-")?;
    let dir = work.path().join("dc1");
    let path = dir.to_str().context("no text")?;
    let mut args = vec!["secure".to_owned()];
    for last in 1..=3 {
        args.extend(["-server".to_owned(), address(last)]);
    }
    args.extend(["-client".to_owned(), format!("web-1={}", address(4)), path.to_owned()]);
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let made = praetor(&args)?;
    ensure!(made.status.success(), "{}", printed(&made));
    let before = fs::read(dir.join("datacenter.json"))?;
    let again = praetor(&args)?;
    ensure!(again.status.success() && printed(&again).contains("nothing to do"), "{}", printed(&again));
    ensure!(fs::read(dir.join("datacenter.json"))? == before, "a second run changed something");

    let mut agents = Vec::new();
    for name in ["server-1", "server-2", "server-3", "web-1"] {
        agents.push(start(&dir.join(name))?);
    }
    let logs = || {
        let log = |name: &str| fs::read_to_string(dir.join(name).join("log.txt")).unwrap_or_default();
        ["server-1", "server-2", "server-3", "web-1"].map(log).join("\n----\n")
    };
    wait_for("four members", || (nodes(&dir)? == 4).then_some(())).with_context(logs)?;
    let network = address(0);
    let network = network.trim_end_matches('0');
    let known = || {
        let output = operate(&dir, "catalog nodes").ok()?;
        (printed(&output).lines().filter(|l| l.contains(network)).count() == 4).then_some(())
    };
    wait_for("four nodes in the catalog", known).with_context(logs)?;

    // A client with the CA certificate but no token has no access.
    let url = format!("https://{}:8501", address(1));
    let ca = dir.join("ca.pem");
    let ca = ca.to_str().context("no text")?;
    let stranger = praetor(&["kv", "put", "-http-addr", &url, "-ca-file", ca, "x", "y"])?;
    ensure!(
        !stranger.status.success() && printed(&stranger).contains("Permission denied"),
        "{}",
        printed(&stranger)
    );
    let expired = praetor(&["members", "-http-addr", &url, "-ca-file", ca, "-token", "not-there"])?;
    ensure!(printed(&expired).contains("ACL not found"), "{}", printed(&expired));
    let plain = praetor(&["members", "-http-addr", &format!("{}:8501", address(1))])?;
    ensure!(!plain.status.success(), "{}", printed(&plain));
    // DNS queries work, using the agent's token.
    let dns = format!("{}:8600", address(4)).parse()?;
    let answer = || query_dns(dns, "consul.service.consul").ok().filter(|found| found.len() == 3);
    wait_for("the servers by name", answer).with_context(logs)?;

    let one_more = format!("web-2={}", address(5));
    let added = praetor(&["secure", "-add-client", &one_more, "-add-server", &address(6), path])?;
    ensure!(added.status.success(), "{}", printed(&added));
    agents.push(start(&dir.join("web-2"))?);
    agents.push(start(&dir.join("server-4"))?);
    wait_for("six members", || (nodes(&dir)? == 6).then_some(())).with_context(logs)?;
    let peers =
        || printed(&operate(&dir, "operator raft list-peers").ok()?).contains("server-4").then_some(());
    wait_for("a fourth Raft peer", peers).with_context(logs)?;
    let log = fs::read_to_string(dir.join("server-4/log.txt"))?;
    ensure!(!log.contains("failed to bootstrap"), "{log}");

    // A new ACL token works immediately, and stops working once it is deleted.
    let token =
        operate(&dir, "acl token create -format json -description test -policy-name global-management")?;
    let token: Value = serde_json::from_slice(&token.stdout).with_context(|| printed(&token))?;
    let secret = token["SecretID"].as_str().context("no secret")?.to_owned();
    let put = || praetor(&["kv", "put", "-http-addr", &url, "-ca-file", ca, "-token", &secret, "x", "y"]);
    let allowed = put()?;
    ensure!(allowed.status.success(), "{}", printed(&allowed));
    let accessor = token["AccessorID"].as_str().context("no accessor")?;
    let gone = operate(&dir, &format!("acl token delete -id {accessor}"))?;
    ensure!(gone.status.success(), "{}", printed(&gone));
    let refused = put()?;
    ensure!(
        !refused.status.success() && printed(&refused).contains("ACL not found"),
        "{}",
        printed(&refused)
    );
    Ok(())
}

#[test]
fn invalid_input_is_rejected_before_files_are_created() -> Result<()> {
    let work = harness::scratch("test-")?;
    let dir = work.path().join("dc1");
    let path = dir.to_str().context("no text")?;
    for (args, text) in [
        (&["secure"][..], "Missing DIRECTORY argument"),
        (&["secure", path], "Must name the servers"),
        (&["secure", "-server", "10.0.0.1:8300", path], "is not a valid address"),
        (
            &["secure", "-server", "10.0.0.1", "-server", "10.0.0.1", path],
            "Two agents have the address 10.0.0.1",
        ),
        (&["secure", "-server", "10.0.0.1", "-client", "a", "-client", "A", path], "Two agents are named A"),
        (&["secure", "-server", "10.0.0.1", "-dc", "a b", path], "is not a valid name"),
        (&["secure", "-add-client", "web-1", path], "There is no datacenter.json"),
    ] {
        let output = praetor(args)?;
        ensure!(
            output.status.code() == Some(1) && printed(&output).contains(text),
            "{args:?}: {}",
            printed(&output)
        );
        ensure!(!dir.exists(), "{args:?} left something behind");
    }
    ensure!(praetor(&["secure", "-server", "10.0.0.1", path])?.status.success());
    let other = praetor(&["secure", "-server", "10.0.0.2", path])?;
    ensure!(printed(&other).contains("other agents"), "{}", printed(&other));
    Ok(())
}
