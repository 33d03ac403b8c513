//! `praetor secure`: the generated files, unmodified, produce a datacenter that rejects unauthorized access.

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{query_dns, wait_for},
    process::{Child, binary, clean_command},
};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::{Path, PathBuf},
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

/// Runs `praetor secure` in `work`. In `line`, `@N` stands for `address(N)`.
fn secure(work: &Path, line: &str) -> Result<Output> {
    let line = line.replace('@', address(0).trim_end_matches('0'));
    Ok(clean_command(&binary()?).arg("secure").args(line.split_whitespace()).current_dir(work).output()?)
}

/// Returns the stdout and stderr of a run that must succeed.
fn generate(work: &Path, line: &str) -> Result<(String, String)> {
    let output = secure(work, line)?;
    ensure!(output.status.success(), "{line}: {}", printed(&output));
    Ok((String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?))
}

/// Checks that a run fails with `text`, and changes no file.
fn refused(work: &Path, line: &str, text: &str) -> Result<()> {
    let before = files(work)?;
    let output = secure(work, line)?;
    let is_reported = String::from_utf8_lossy(&output.stderr).contains(text);
    ensure!(output.status.code() == Some(1) && is_reported, "{line}: {}", printed(&output));
    ensure!(files(work)? == before, "{line} changed something");
    Ok(())
}

/// The directories and files below `dir`, apart from what running agents write.
fn files(dir: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.ends_with("data") || path.ends_with("log.txt") {
            continue;
        }
        if path.is_dir() {
            found.extend(files(&path)?);
            found.insert(path, Vec::new());
        } else {
            found.insert(path.clone(), fs::read(&path)?);
        }
    }
    Ok(found)
}

/// Repeats a command until it succeeds and prints `text`.
fn eventually(dir: &Path, line: &str, text: &str) -> Result<()> {
    let mut last = String::new();
    let waited = wait_for(&format!("{text:?} from {line}"), || {
        let output = operate(dir, line).ok()?;
        last = printed(&output);
        (output.status.success() && last.contains(text)).then_some(())
    });
    waited.map(drop).context(last)
}

/// Generates `dc1` with one server, and waits until that accepts the management token.
fn start_primary(work: &Path, last: u8) -> Result<Child> {
    generate(work, &format!("-server @{last} dc1"))?;
    let server = start(&work.join("dc1/server-1"))?;
    eventually(&work.join("dc1"), "acl token list", "global-management")?;
    Ok(server)
}

/// The secrets of the tokens that a running datacenter has.
fn secrets(dir: &Path) -> Result<Vec<String>> {
    let listed = operate(dir, "acl token list -format json")?;
    let tokens: Vec<Value> = serde_json::from_slice(&listed.stdout).with_context(|| printed(&listed))?;
    tokens.iter().map(|token| Ok(token["SecretID"].as_str().context("no secret")?.to_owned())).collect()
}

/// Runs `line` while `file` cannot be written, because a directory has the name of its temporary file.
fn fail_at(work: &Path, file: &str, line: &str) -> Result<()> {
    let obstacle = work.join(format!("{file}.new"));
    fs::create_dir_all(&obstacle)?;
    let output = secure(work, line)?;
    ensure!(!output.status.success() && printed(&output).contains(file), "{file}: {}", printed(&output));
    Ok(fs::remove_dir(obstacle)?)
}

fn copy(work: &Path, from: &str, to: &str) -> Result<()> {
    fs::create_dir(work.join(to))?;
    for name in ["datacenter.json", "ca.pem", "ca-key.pem", "management.token"] {
        fs::copy(work.join(from).join(name), work.join(to).join(name))?;
    }
    Ok(())
}

#[test]
fn a_secondary_is_completed_after_a_failure_at_any_step() -> Result<()> {
    let scratch = harness::scratch("test-")?;
    let work = scratch.path();
    let _server = start_primary(work, 10)?;
    generate(work, "-add-gateway gateway=@11 dc1")?;
    let policy = "acl policy create -name reader -rules 'acl = \"read\"'";
    eventually(&work.join("dc1"), policy, "reader")?;
    let reader = "c0000000-0000-4000-8000-00000000000c";
    eventually(&work.join("dc1"), &format!("acl token create -policy-name reader -secret {reader}"), reader)?;

    // The first step can fail only for the first secondary. `None` fails at the tokens.
    let steps = [
        Some("dc1/server-1/federation.hcl"),
        Some("NEW/datacenter.json"),
        Some("NEW/ca-key.pem"),
        Some("NEW/ca.pem"),
        None,
        Some("dc1/datacenter.json"),
        Some("NEW/management.token"),
        Some("NEW/server-1/federation.hcl"),
        Some("NEW/gateway/tls/cert.pem"),
    ];
    for (step, number) in steps.into_iter().zip(2..) {
        let name = format!("dc{number}");
        let before = secrets(&work.join("dc1"))?;
        let line =
            format!("-primary dc1 -dc {name} -server @12 -add-gateway gateway=@13 -replicate a/ {name}");
        if let Some(file) = step {
            fail_at(work, &file.replace("NEW", &name), &line)?;
        } else {
            let denied = printed(&secure(work, &format!("-token {reader} {line}"))?);
            ensure!(denied.contains("Failed to create the policy"), "{denied}");
        }
        generate(work, &line).with_context(|| format!("after {step:?}"))?;
        let (again, _) = generate(work, &line)?;
        ensure!(again.contains("nothing to do"), "after {step:?}: {again}");

        // The tokens of two agents, the gateway and replication exist once, and are those in the files.
        let mut created = secrets(&work.join("dc1"))?;
        created.retain(|secret| !before.contains(secret));
        let read = |file: &str| fs::read_to_string(work.join(&name).join(file));
        let used =
            read("server-1/agent.hcl")? + &read("gateway/agent.hcl")? + &read("gateway/gateway.token")?;
        ensure!(created.len() == 4 && created.iter().all(|secret| used.contains(secret)), "after {step:?}");
        ensure!(read("gateway/tls/ca.pem")? == fs::read_to_string(work.join("dc1/ca.pem"))?);
        ensure!(read("server-1/federation.hcl")?.contains(&format!("{}:8443", address(11))));
        ensure!(work.join("dc1/server-1/federation.hcl").exists(), "after {step:?}");
        let primary = fs::read_to_string(work.join("dc1/datacenter.json"))?;
        ensure!(primary.matches(&format!("\"{name}\"")).count() == 1, "after {step:?}");
    }
    Ok(())
}

#[test]
fn secondaries_get_a_gateway_that_is_added_to_the_primary() -> Result<()> {
    let scratch = harness::scratch("test-")?;
    let work = scratch.path();
    let _server = start_primary(work, 20)?;
    generate(work, "-add-gateway g1=@21 dc1")?;
    for name in ["dc2", "dc3"] {
        generate(
            work,
            &format!("-primary dc1 -dc {name} -server @22 -server @23 -add-gateway g=@24 {name}"),
        )?;
    }
    let setting = |lasts: &[u8]| {
        let addresses = Vec::from_iter(lasts.iter().map(|last| format!("{}:8443", address(*last))));
        format!("primary_gateways = {}", Value::from(addresses))
    };
    let has = |server: &str, lasts: &[u8]| -> Result<()> {
        let text = fs::read_to_string(work.join(server).join("federation.hcl"))?;
        ensure!(text.starts_with(&setting(lasts)) && text.contains("wan_federation"), "{server}: {text}");
        Ok(())
    };

    fs::rename(work.join("dc3"), work.join("moved"))?;
    let (said, warned) = generate(work, "-add-gateway g2=@25,@26 dc1")?;
    ensure!(said.contains("dc2/server-2/federation.hcl"), "{said}");
    has("dc2/server-1", &[21, 26])?;
    has("dc2/server-2", &[21, 26])?;
    has("moved/server-1", &[21])?;
    ensure!(warned.contains("primary_gateways of dc3") && !warned.contains("dc2"), "{warned}");
    let (said, reminded) = generate(work, "dc1")?;
    ensure!(reminded == warned && said.is_empty(), "{said}{reminded}");

    let (_, advised) = warned.split_once("praetor secure").context("no command")?;
    let advised = advised.replace('\'', "").replace("DIRECTORY", "moved");
    fail_at(work, "moved/server-2/federation.hcl", &advised)?;
    generate(work, &advised)?;
    has("moved/server-1", &[21, 26])?;
    has("moved/server-2", &[21, 26])?;
    let (said, warned) = generate(work, "dc1")?;
    ensure!(said.contains("nothing to do") && warned.is_empty(), "{said}{warned}");

    // The new place is remembered, a shared WAN address is listed once, and an edited file is kept.
    let edited = work.join("dc2/server-2/federation.hcl");
    fs::write(&edited, "# mine\n")?;
    let (_, warned) = generate(work, "-add-gateway g3=@27,@26 -add-gateway g4=@28 dc1")?;
    has("moved/server-1", &[21, 26, 28])?;
    ensure!(fs::read_to_string(&edited)? == "# mine\n");
    ensure!(warned.contains("was edited") && warned.contains(&setting(&[21, 26, 28])), "{warned}");
    fs::remove_file(&edited)?;
    generate(work, "dc2")?;
    has("dc2/server-2", &[21, 26, 28])
}

#[test]
fn a_direct_federation_is_made_and_grows() -> Result<()> {
    let scratch = harness::scratch("test-")?;
    let work = scratch.path();
    let (dc1, dc2) = (work.join("dc1"), work.join("dc2"));
    let _primary = start_primary(work, 30)?;
    generate(work, "-primary dc1 -dc dc2 -server @31 -replicate first/ dc2")?;
    ensure!(!dc1.join("server-1/federation.hcl").exists(), "the primary needs no restart");
    let _secondary = start(&dc2.join("server-1"))?;
    eventually(&dc1, "kv put -datacenter dc2 from dc1", "Success")?;
    eventually(&dc2, "kv put -datacenter dc1 first/key one", "Success")?;

    // The client registers itself in the secondary, with a token that was created in the primary.
    generate(work, "-add-client web=@32 dc2")?;
    let _client = start(&dc2.join("web"))?;
    eventually(&dc2, "catalog nodes -detailed -filter 'Node == web'", &format!("lan={}", address(32)))?;
    eventually(&dc1, "doctor", "dc2 (servers: 1, agents: 2)")?;

    eventually(&dc1, "kv put later/key two", "Success")?;
    eventually(&dc2, "kv replication enable later/", "Success")?;
    eventually(&dc2, "kv replication prefixes", "needs a key_prefix rule")?;
    let (said, _) = generate(work, "-replicate /later/ -replicate later/ dc2")?;
    ensure!(said.contains(r#"["first/","later/"]"#) && !said.contains("nothing to do"), "{said}");
    eventually(&dc2, "kv replication enable first/", "Success")?;
    eventually(&dc2, "kv get first/key", "one")?;
    eventually(&dc2, "kv get later/key", "two")?;
    ensure!(generate(work, "-replicate later/ dc2")?.0.contains("nothing to do"));

    // A server of the primary becomes a join address. A gateway does not, and changes no later secondary.
    let (_, warned) = generate(work, "-add-server @33 -add-gateway gateway=@34 dc1")?;
    ensure!(warned.contains("reach each other directly"), "{warned}");
    generate(work, "-primary dc1 -dc dc3 -server @35 dc3")?;
    for name in ["dc2", "dc3"] {
        let text = fs::read_to_string(work.join(name).join("server-1/federation.hcl"))?;
        ensure!(text == format!("retry_join_wan = [\"{}\",\"{}\"]\n", address(30), address(33)), "{text}");
    }
    Ok(())
}

#[test]
fn every_refusal_gives_its_reason_and_changes_nothing() -> Result<()> {
    let scratch = harness::scratch("test-")?;
    let work = scratch.path();
    let _server = start_primary(work, 40)?;
    generate(work, "-add-client web=@41 -add-gateway gateway=@42 dc1")?;
    copy(work, "dc1", "older")?;
    fail_at(work, "unfinished/ca.pem", "-primary dc1 -dc dc2 -server @43 -add-gateway g=@44 unfinished")?;
    generate(work, "-primary dc1 -dc dc2 -server @43 -add-gateway g=@44 dc2")?;
    // Another primary that is also named dc1.
    generate(work, "-server @45 stopped")?;
    for (from, to, lost) in [
        ("dc1", "keyless", "ca-key.pem"),
        ("dc1", "certless", "ca.pem"),
        ("stopped", "foreign", "datacenter.json"),
    ] {
        copy(work, from, to)?;
        fs::remove_file(work.join(to).join(lost))?;
    }
    fs::create_dir(work.join("damaged"))?;
    fs::write(work.join("damaged/datacenter.json"), "{\n!")?;

    for (line, text) in [
        ("", "Missing DIRECTORY argument"),
        ("one two", "Too many arguments"),
        // A new datacenter.
        ("new", "Must name the servers"),
        ("-server @50:8300 new", "is not a valid address"),
        ("-server a_b=@50 new", "is not a valid node name"),
        ("-server @50 -client env new", "cannot be named env"),
        ("-server @50 -server @50 new", "Two agents have the address"),
        ("-server @50 -client a -client A new", "Two agents are named A"),
        ("-server @50 -dc a.b new", "-dc: \"a.b\" is not a valid name"),
        ("-server @50 -domain a/b new", "-domain: \"a/b\" is not a valid name"),
        ("-server @50 -replicate a/ new", "are for a secondary datacenter"),
        ("-add-client web new", "There is no datacenter.json"),
        ("-add-server @50 new", "There is no datacenter.json"),
        ("-server @50 -add-gateway g=@51 new", "There is no datacenter.json"),
        // An existing one.
        ("damaged", "is damaged (line 2)"),
        ("keyless", "ca-key.pem is missing"),
        ("certless", "ca.pem is missing"),
        ("-server @50 dc1", "other agents"),
        ("-server @40 -client other dc1", "other agents"),
        ("-replicate a/ dc1", "are for a secondary datacenter"),
        ("-primary dc1 stopped", "are for a secondary datacenter"),
        ("-ui -add-client web=@50 dc1", "Another agent is already named web"),
        ("-add-client fine -add-client other=@41 dc1", "web already has the address"),
        ("-add-server @41 dc1", "web already has the address"),
        ("-add-gateway @50 dc1", "write NAME=ADDRESS"),
        ("-add-gateway g=@50,@51:443 dc1", "is not a valid address"),
        ("-add-gateway web=@41 dc1", "is a client without a gateway"),
        ("-add-gateway gateway=@42,@50 dc1", "already has the WAN address"),
        ("-add-client web stopped", "Failed to create the token of web"),
        // A new secondary.
        ("-primary nowhere -dc dc3 -server @50 new", "it has no datacenter.json"),
        ("-primary damaged -dc dc3 -server @50 new", "is damaged"),
        ("-primary dc2 -dc dc3 -server @50 new", "it is a secondary datacenter"),
        ("-primary dc1 -server @50 new", "already has a datacenter dc1"),
        ("-primary dc1 -dc dc2 -server @50 new", "already has a datacenter dc2"),
        ("-primary dc1 -dc dc3 -domain other -server @50 new", "its domain is consul"),
        ("-primary dc1 -dc dc3 -server @50 new", "needs -add-gateway"),
        ("-primary dc1 -dc dc3 -server @50 -add-gateway g=@50 new", "server-1 already has the address"),
        ("-primary dc1 -dc dc3 -server @50 -add-gateway g=@51 foreign", "belongs to another CA"),
        ("-primary keyless -dc dc3 -server @50 -add-gateway g=@51 new", "ca-key.pem"),
        ("-primary dc1 -dc dc3 -server @50 -add-gateway g=@51 -token wrong new", "ACL not found"),
        ("-primary stopped -dc dc3 -server @50 new", "The datacenter must be running"),
        // An existing or unfinished secondary.
        ("-primary stopped dc2", "is a secondary of another primary"),
        ("-primary stopped -dc dc2 -server @43 -add-gateway g=@44 dc2", "is a secondary of another primary"),
        ("-primary stopped unfinished", "is a secondary of another primary"),
        ("-primary nowhere dc2", "it has no datacenter.json"),
        ("-primary older dc2", "not an older copy"),
        ("-primary dc1 -dc dc3 dc2", "was generated with -dc dc2"),
        ("-domain other dc2", "was generated with -domain consul"),
        ("-replicate a/ -token wrong dc2", "Failed to create the policy replication-dc2"),
        ("unfinished", "has not joined its primary yet"),
        ("-primary dc1 unfinished", "already has a datacenter dc2"),
    ] {
        refused(work, line, text)?;
    }
    let (_, warned) = generate(work, "-dc other dc1")?;
    ensure!(warned.contains("was generated with -dc dc1"), "{warned}");
    Ok(())
}

#[test]
fn a_wait_of_the_guide_ends_with_the_report_of_doctor() -> Result<()> {
    let scratch = harness::scratch("test-")?;
    let work = scratch.path();
    // The guide waits for four agents.
    let _alone = start_primary(work, 60)?;
    let guide = fs::read_to_string(harness::in_tests("../docs/how-to/production.md"))?;
    let block = guide.split("```").find_map(|block| block.strip_prefix("sh\n   wait_for() {"));
    let script = format!("praetor() {{ \"$0\" \"$@\"; }}\nwait_for() {{{}", block.context("no wait_for")?);
    let mut bash = clean_command(Path::new("/bin/bash"));
    bash.args(["-c", &script]).arg(binary()?).env("WAIT_SECONDS", "0").current_dir(work);
    let (output, _) = wait_for("the report", || {
        bash.output().ok().filter(|output| String::from_utf8_lossy(&output.stderr).contains("agents: 1)"))
    })?;
    let says_why = printed(&output).contains("Gave up waiting for: healthy agents: 4");
    ensure!(output.status.code() == Some(1) && says_why, "{}", printed(&output));
    Ok(())
}
