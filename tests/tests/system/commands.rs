//! Long-running commands against a real agent: locks are exclusive and get released, and watches run their handlers.

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, WAIT_TIMEOUT, wait_for},
    process::{Child, binary, clean_command},
};
use rustix::process::Signal;
use std::{path::Path, process::Command};

fn command(cluster: &Cluster, args: &[&str]) -> Result<Command> {
    let mut command = clean_command(&binary()?);
    command
        .env("CONSUL_HTTP_ADDR", cluster.nodes[0].http().to_string())
        .args(args)
        .current_dir(cluster.dir());
    Ok(command)
}

fn one_server() -> Result<Cluster> {
    let mut cluster = Cluster::new(1, 0)?;
    cluster.nodes[0].args = vec!["-bootstrap-expect".into(), "1".into()];
    cluster.start()?;
    cluster.wait_formed(1)?;
    Ok(cluster)
}

fn text(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

fn lines(path: &Path) -> usize {
    text(path).lines().count()
}

#[test]
fn a_lock_is_exclusive_and_is_released() -> Result<()> {
    let cluster = one_server()?;
    let out = cluster.dir().join("order");
    // Each child logs its start and end, and these pairs must not interleave.
    let script = "echo begin >> order; sleep 0.3; echo end >> order";
    let mut all = Vec::new();
    for _ in 0..3 {
        all.push(Child::start(&mut command(&cluster, &["lock", "mutex", script])?)?);
    }
    for child in &mut all {
        let ended = child.wait_end(*WAIT_TIMEOUT).context("a lock was never given back")?;
        ensure!(ended.success(), "{ended}");
    }
    ensure!(text(&out) == "begin\nend\n".repeat(3), "children overlapped: {}", text(&out));
    let left = cluster.nodes[0].call("GET", "/v1/kv/mutex/.lock", "");
    ensure!(left.status == 404, "the key stayed: {}", left.body);
    Ok(())
}

#[test]
fn a_lock_ends_with_a_signal_and_its_child_with_it() -> Result<()> {
    let cluster = one_server()?;
    let started = cluster.dir().join("started");
    let script = "trap 'echo told > told; exit 3' TERM; echo x > started; while :; do sleep 0.1; done";
    let mut holder = Child::start(&mut command(&cluster, &["lock", "-child-exit-code", "held", script])?)?;
    holder.wait_until(*WAIT_TIMEOUT, || started.exists().then_some(())).context("the child never started")?;
    // A second contender cannot acquire the held lock.
    let other = command(&cluster, &["lock", "-timeout", "500ms", "held", "echo x > stolen"])?.output()?;
    let err = String::from_utf8_lossy(&other.stderr).into_owned();
    ensure!(other.status.code() == Some(1) && err.contains("timeout during lock acquisition"), "{err}");
    ensure!(!cluster.dir().join("stolen").exists(), "two held it");
    holder.signal(Signal::TERM)?;
    let ended = holder.wait_end(*WAIT_TIMEOUT).context("the holder does not end")?;
    ensure!(ended.code() == Some(2), "{ended}");
    ensure!(text(&cluster.dir().join("told")) == "told\n", "the child was not asked to end");
    let next = command(&cluster, &["lock", "-timeout", "30s", "held", "true"])?.output()?;
    ensure!(next.status.success(), "{}", String::from_utf8_lossy(&next.stderr));
    Ok(())
}

#[test]
fn a_child_ends_when_its_lock_is_taken_away() -> Result<()> {
    let cluster = one_server()?;
    let started = cluster.dir().join("started");
    let script = "echo x > started; while :; do sleep 0.1; done";
    let mut holder = Child::start(&mut command(&cluster, &["lock", "lost", script])?)?;
    holder.wait_until(*WAIT_TIMEOUT, || started.exists().then_some(())).context("the child never started")?;
    let sessions = cluster.nodes[0].get("/v1/session/list").context("no sessions")?;
    let id = sessions[0]["ID"].as_str().context("no session")?.to_owned();
    ensure!(cluster.nodes[0].call("PUT", &format!("/v1/session/destroy/{id}"), "").status == 200);
    let ended = holder.wait_end(*WAIT_TIMEOUT).context("it goes on without the lock")?;
    ensure!(ended.success(), "{ended}");
    Ok(())
}

#[test]
fn a_semaphore_enforces_its_limit() -> Result<()> {
    let cluster = one_server()?;
    let (begun, go) = (cluster.dir().join("begun"), cluster.dir().join("go"));
    let script = "echo x >> begun; while [ ! -e go ]; do sleep 0.05; done; echo x >> done";
    let mut all = Vec::new();
    for _ in 0..3 {
        all.push(Child::start(&mut command(&cluster, &["lock", "-n", "2", "places", script])?)?);
    }
    wait_for("two holders", || (lines(&begun) == 2).then_some(()))?;
    let contenders = || {
        let keys = cluster.nodes[0].get("/v1/kv/places/?keys")?;
        (keys.as_array()?.len() == 4).then_some(())
    };
    wait_for("the third contender", contenders)?;
    ensure!(lines(&begun) == 2, "a third got a place");
    std::fs::write(&go, "")?;
    for child in &mut all {
        ensure!(child.wait_end(*WAIT_TIMEOUT).context("a place was never given back")?.success());
    }
    ensure!(lines(&cluster.dir().join("done")) == 3, "not all had their turn");
    Ok(())
}

#[test]
fn a_watch_calls_its_child_on_every_change() -> Result<()> {
    let cluster = one_server()?;
    let (seen, called) = (cluster.dir().join("seen"), cluster.dir().join("indexes"));
    let script = "cat >> seen; echo $CONSUL_INDEX >> indexes";
    let mut watch = Child::start(&mut command(&cluster, &["watch", "-type", "key", "-key", "w", script])?)?;
    watch
        .wait_until(*WAIT_TIMEOUT, || text(&seen).contains("null").then_some(()))
        .context("the first call")?;
    for (n, value) in [(2, "one"), (3, "two")] {
        ensure!(cluster.nodes[0].call("PUT", "/v1/kv/w", value).status == 200);
        watch
            .wait_until(*WAIT_TIMEOUT, || (lines(&called) == n).then_some(()))
            .context("a call for a change")?;
    }
    ensure!(text(&seen).lines().last().is_some_and(|l| l.contains(r#""Value":"dHdv""#)), "{}", text(&seen));
    watch.signal(Signal::INT)?;
    ensure!(watch.wait_end(*WAIT_TIMEOUT).context("it does not end")?.success());
    let indexes: Vec<u64> = text(&called).lines().filter_map(|l| l.parse().ok()).collect();
    ensure!(indexes.len() == 3 && indexes.is_sorted(), "{indexes:?}");
    Ok(())
}

#[test]
fn a_signal_ends_a_watch_and_the_child_that_runs_without_an_error() -> Result<()> {
    let cluster = one_server()?;
    let started = cluster.dir().join("started");
    let script = "echo x > started; while :; do sleep 0.1; done";
    let mut watch = Child::start(&mut command(&cluster, &["watch", "-type", "key", "-key", "w", script])?)?;
    watch.wait_until(*WAIT_TIMEOUT, || started.exists().then_some(())).context("the child never started")?;
    watch.signal(Signal::INT)?;
    let ended = watch.wait_end(*WAIT_TIMEOUT).context("it does not end")?;
    ensure!(ended.success(), "{ended}");
    Ok(())
}

#[test]
fn watches_of_the_configuration_start_and_end_with_a_reload() -> Result<()> {
    let mut cluster = Cluster::new(1, 0)?;
    let file = cluster.dir().join("watches.hcl");
    let of = |key: &str| {
        let args = format!("[\"/bin/sh\", \"-c\", \"cat >> seen-{key}\"]");
        format!("watches = [{{ type = \"key\", key = \"{key}\", args = {args} }}]\n")
    };
    std::fs::write(&file, of("a"))?;
    let name = file.to_string_lossy().into_owned();
    cluster.nodes[0].args = ["-bootstrap-expect", "1", "-config-file", &name].map(str::to_owned).into();
    cluster.start()?;
    cluster.wait_formed(1)?;
    let seen = |key: &str| text(&cluster.dir().join(format!("seen-{key}")));
    wait_for("the first call", || seen("a").contains("null").then_some(()))?;
    ensure!(cluster.nodes[0].call("PUT", "/v1/kv/a", "x").status == 200);
    wait_for("a call for a change", || (seen("a").lines().count() == 2).then_some(()))?;
    std::fs::write(&file, of("b"))?;
    ensure!(cluster.nodes[0].call("PUT", "/v1/agent/reload", "").status == 200);
    wait_for("the new watch", || seen("b").contains("null").then_some(()))?;
    ensure!(cluster.nodes[0].call("PUT", "/v1/kv/a", "y").status == 200);
    ensure!(cluster.nodes[0].call("PUT", "/v1/kv/b", "y").status == 200);
    wait_for("a call of the new one", || (seen("b").lines().count() == 2).then_some(()))?;
    ensure!(seen("a").lines().count() == 2, "the old one still runs");
    Ok(())
}

#[test]
fn exec_runs_where_it_is_permitted() -> Result<()> {
    let mut cluster = Cluster::new(1, 2)?;
    let file = cluster.dir().join("exec.hcl");
    std::fs::write(&file, "disable_remote_exec = false\n")?;
    cluster.nodes[0].args = vec!["-bootstrap-expect".into(), "1".into()];
    // Enable remote exec on the clients only.
    for client in &mut cluster.nodes[1..] {
        client.args.extend(["-config-file".to_owned(), file.to_string_lossy().into_owned()]);
    }
    cluster.start()?;
    cluster.wait_formed(3)?;
    let run = |args: &[&str]| -> Result<(Option<i32>, String)> {
        let out = command(&cluster, &[&["exec", "-wait", "5s"], args].concat())?.output()?;
        Ok((out.status.code(), String::from_utf8_lossy(&out.stdout).into_owned()))
    };
    let (code, printed) = run(&["echo on $((1 + 1)); echo two >&2"])?;
    for node in ["client1", "client2"] {
        for line in ["on 2", "two"] {
            ensure!(printed.contains(&format!("    {node}: {line}\n")), "{printed}");
        }
        ensure!(printed.contains(&format!("==> {node}: finished with exit code 0")), "{printed}");
    }
    ensure!(
        code == Some(0) && printed.contains("2 / 2 node(s) completed / acknowledged"),
        "{code:?} {printed}"
    );

    let (code, printed) = run(&["-node", "client2", "-shell=false", "/bin/sh", "-c", "exit 7"])?;
    ensure!(
        code == Some(2) && printed.contains("==> client2: finished with exit code 7"),
        "{code:?} {printed}"
    );
    ensure!(!printed.contains("client1"), "{printed}");
    let (code, printed) = run(&["-node", "client1", "-shell=false", "/no/such/program"])?;
    ensure!(code == Some(2) && printed.contains("cannot start /no/such/program"), "{code:?} {printed}");
    // Output that spans several KV entries arrives in order. A line may be split where one entry ends.
    let (_, printed) = run(&["-node", "client1", "seq 1 20000"])?;
    let digits: String = printed.lines().filter_map(|l| l.strip_prefix("    client1: ")).collect();
    let expected: String = (1..=20_000).map(|n: u32| n.to_string()).collect();
    ensure!(digits == expected, "{} digits of {}", digits.len(), expected.len());
    ensure!(
        cluster.nodes[0].call("GET", "/v1/kv/_rexec/?keys", "").status == 404,
        "something was left behind"
    );
    Ok(())
}

#[test]
fn bad_arguments_are_reported_up_front() -> Result<()> {
    for (args, expected) in [
        (&["lock", "x"][..], "Key prefix and child command must be specified"),
        (&["lock", "-n", "0", "x", "y"], "Lock holder limit must be positive"),
        (&["lock", "-timeout", "-1s", "x", "y"], "Timeout must be positive"),
        (&["watch"], "Watch type must be specified"),
        (&["watch", "-type", "connect_roots"], "Type connect_roots is not supported in the CLI tool"),
        (&["exec"], "Must specify a command to execute"),
        (&["event"], "Event name must be specified"),
        (&["snapshot", "inspect", "nothing.snap"], "Error opening snapshot file: open nothing.snap"),
        (&["operator", "recover"], "Must specify the -data-dir"),
        (&["operator", "recover", "-data-dir", "/nonexistent"], "is not the data directory of a server"),
    ] {
        let out = clean_command(&binary()?).args(args).output()?;
        let err = String::from_utf8_lossy(&out.stderr).into_owned();
        ensure!(out.status.code() == Some(1) && err.contains(expected), "{args:?}: {err}");
    }
    Ok(())
}

#[test]
fn namespaces_and_partitions_are_managed_by_commands() -> Result<()> {
    let cluster = one_server()?;
    let run = |words: &str| -> Result<(i32, String)> {
        let args: Vec<&str> = words.split(' ').collect();
        let out = command(&cluster, &args)?.output()?;
        let all = [out.stdout, out.stderr].map(|text| String::from_utf8_lossy(&text).into_owned()).concat();
        Ok((out.status.code().unwrap_or(-1), all))
    };
    for (words, code, shown) in [
        (
            "namespace create -name team -description First -meta a=1",
            0,
            "Name: team\nDescription:\n   First\nMeta:\n   a: 1\n",
        ),
        ("namespace create -name team", 1, "Namespace \"team\" exists already"),
        ("namespace update -name team -meta b=2 -merge-meta", 0, "   First\nMeta:\n   a: 1\n   b: 2\n"),
        ("namespace update -name team -meta c=3", 0, "   First\nMeta:\n   c: 3\n"),
        ("namespace update -name ghost", 1, "Namespace not found: ghost"),
        ("partition create -name other", 0, "Name: other\n"),
        ("namespace create -partition other -name inner", 0, "Name: inner\n"),
        ("namespace list -partition other", 0, "inner:\n   Description:\n"),
        ("partition delete other", 1, "is not empty"),
        ("namespace delete -partition other inner", 0, "Namespace \"inner\" deleted"),
        ("partition delete other", 0, "Partition \"other\" deleted"),
        ("namespace read team ghost", 1, "Must provide exactly one argument"),
    ] {
        let (ended, text) = run(words)?;
        ensure!(ended == code && text.contains(shown), "{words}: {ended} {text}");
    }
    let file = cluster.dir().join("namespace.hcl");
    std::fs::write(&file, "Name = \"written\"\nMeta {\n  owner = \"me\"\n}\n")?;
    let out =
        command(&cluster, &["namespace", "write", "-format=json", &file.to_string_lossy()])?.output()?;
    let stored: serde_json::Value = serde_json::from_slice(&out.stdout)?;
    ensure!(stored["Name"] == "written" && stored["Meta"]["owner"] == "me", "{stored}");

    // The tenancy in an entry's file takes precedence over flags.
    let file = cluster.dir().join("entry.hcl");
    std::fs::write(&file, "Kind = \"service-defaults\"\nName = \"web\"\nNamespace = \"written\"\n")?;
    let file = file.to_string_lossy();
    for (words, code, shown) in [
        (
            &*format!("config write -namespace default {file}"),
            0,
            "Config entry written: service-defaults/web",
        ),
        ("config read -kind service-defaults -name web", 1, "Config entry not found"),
        ("config read -namespace written -kind service-defaults -name web", 0, "\"Namespace\": \"written\""),
        (&format!("config delete -filename {file}"), 0, "Config entry deleted: service-defaults/web"),
        ("config read -namespace written -kind service-defaults -name web", 1, "Config entry not found"),
    ] {
        let (ended, text) = run(words)?;
        ensure!(ended == code && text.contains(shown), "{words}: {ended} {text}");
    }
    Ok(())
}

#[test]
fn k8s_becomes_its_program() -> Result<()> {
    use std::os::unix::fs::symlink;
    // Link the binary into a separate directory, so that it runs the stub `praetor-k8s` instead of the real one in the build directory.
    let built = binary()?;
    let dir = tempfile::tempdir_in(built.parent().context("no directory")?)?;
    let praetor = dir.path().join("praetor");
    std::fs::hard_link(&built, &praetor)?;
    symlink("/bin/sh", dir.path().join("praetor-k8s"))?;
    let mut command = clean_command(&praetor);
    command.args(["k8s", "-c", r#"echo "$$ $1"; exit 7"#, "sh", "--flag with spaces"]);
    let child = command.stdout(std::process::Stdio::piped()).spawn()?;
    let (pid, output) = (child.id(), child.wait_with_output()?);
    ensure!(output.status.code() == Some(7), "{output:?}");
    ensure!(output.stdout == format!("{pid} --flag with spaces\n").as_bytes(), "{output:?}");
    Ok(())
}
