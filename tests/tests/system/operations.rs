//! Day-to-day operation of an agent: signals, logs, connections and keyrings.

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, Node, WAIT_TIMEOUT, wait_for},
    process::{Child, binary, call, clean_command},
};
use rustix::process::Signal;
use std::{
    fs::{self, File},
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    os::unix::fs::MetadataExt,
    path::Path,
    process::{Command, Stdio},
};

const MANAGEMENT: &str = "e0000000-0000-4000-8000-00000000000e";

/// One server that accepts writes.
fn server(settings: &str) -> Result<Cluster> {
    let mut cluster = Cluster::new(1, 0)?;
    cluster.nodes[0].args = vec!["-hcl".into(), format!("bootstrap_expect = 1\n{settings}")];
    cluster.start()?;
    let http = cluster.nodes[0].http();
    until("a first write", || call(http, "PUT", "/v1/kv/a", "x", MANAGEMENT).status == 200)
        .with_context(|| cluster.logs())?;
    Ok(cluster)
}

fn until(what: &str, mut condition: impl FnMut() -> bool) -> Result<()> {
    wait_for(what, || condition().then_some(())).map(drop)
}

fn text(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// Builds a CLI command against `node`, run through env(1) with the arguments in `env`.
fn cli(node: &Node, env: &[&str], args: &[&str]) -> Result<Command> {
    let mut command = clean_command(Path::new("env"));
    command.args(env).arg(binary()?).args(args).stdin(Stdio::null());
    command.env("CONSUL_HTTP_ADDR", node.http().to_string()).env("SHELL", "/bin/sh");
    Ok(command)
}

#[test]
fn requests_are_logged_without_secrets() -> Result<()> {
    let cluster = server(&format!(
        r#"log_level = "debug"
acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{MANAGEMENT}" }} }}"#
    ))?;
    let node = &cluster.nodes[0];
    ensure!(node.call("GET", "/v1/kv/billing?dc=dc1", "").status == 403);
    ensure!(node.call("GET", &format!("/v1/kv/missing?token={MANAGEMENT}"), "").status == 404);
    ensure!(node.call("GET", &format!("/v1/kv/typo&token={MANAGEMENT}"), "").status == 403);
    ensure!(node.call("DELETE", "/v1/kv/a%0Aforged", "").status == 403);
    node.call("GET", "/v1/status/peers", "");
    until("the last request in the log", || {
        node.log().contains("Request finished: method=GET url=/v1/status/peers from=127.0.0.1 status=200")
    })?;
    let log = node.log();
    let denied = r#"Request error: method=GET url="/v1/kv/billing?dc=dc1" from=127.0.0.1 status=403 error="Permission denied"#;
    ensure!(log.contains(denied), "{log}");
    ensure!(!log.contains(MANAGEMENT) && !log.contains("\nforged"), "{log}");
    ensure!(!log.lines().any(|line| line.contains("Request error") && line.contains("kv/missing")), "{log}");

    let long = node.call("GET", &format!("/v1/kv/{}", "k".repeat(400_000)), "");
    ensure!(long.status == 403 && long.head.len() + long.body.len() < 2000, "an error repeats its input");
    Ok(())
}

/// Reads a response and returns its head.
fn response(connection: &mut BufReader<TcpStream>) -> Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        ensure!(connection.read_line(&mut head)? > 0, "the connection was closed without notice");
    }
    let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: ")).context("no length")?;
    connection.read_exact(&mut vec![0; length.parse()?])?;
    Ok(head)
}

#[test]
fn a_connection_survives_an_unread_body_or_announces_its_end() -> Result<()> {
    let cluster = server("")?;
    let sized = |bytes: usize| format!("Content-Length: {bytes}\r\n\r\n{}", "x".repeat(bytes));
    let chunked = "Transfer-Encoding: chunked\r\n\r\n1\r\nx\r\n1\r\ny\r\n0\r\n\r\n".to_owned();
    for (path, rest, status, closes) in [
        ("acl/policy", sized(100_000), 401, false),
        ("nothing", chunked.clone(), 404, false),
        ("kv/chunked", chunked, 200, false),
        ("kv//redirected", sized(100_000), 307, false),
        ("kv/big", sized(600_000), 413, false),
        ("kv/big", sized(6_000_000), 413, true),
        ("nothing", "Content-Length: 5\r\nExpect: 100-continue\r\n\r\n".to_owned(), 404, true),
        ("nothing", "Content-Length: 5\r\n\r\nx".to_owned(), 404, true),
    ] {
        let mut stream = TcpStream::connect(cluster.nodes[0].http())?;
        stream.set_read_timeout(Some(*WAIT_TIMEOUT))?;
        let mut reader = BufReader::new(stream.try_clone()?);
        stream.write_all(format!("PUT /v1/{path} HTTP/1.1\r\nHost: a\r\n{rest}").as_bytes())?;
        let head = response(&mut reader)?;
        ensure!(head.starts_with(&format!("HTTP/1.1 {status}")), "{path}: {head}");
        ensure!(head.contains("Connection: close") == closes, "{path}: {head}");
        if !closes {
            stream.write_all(b"GET /v1/kv/a HTTP/1.1\r\nHost: a\r\n\r\n")?;
            ensure!(response(&mut reader).context(path)?.starts_with("HTTP/1.1 200"), "{path}");
        }
    }
    Ok(())
}

/// A field of `/proc/PID/status`.
fn process_field(pid: &str, name: &str) -> Option<String> {
    text(format!("/proc/{pid}/status"))
        .lines()
        .find_map(|line| Some(line.strip_prefix(name)?.trim().to_owned()))
}

fn is_running(pid: &str) -> bool {
    process_field(pid, "State:").is_some_and(|state| !state.starts_with(['Z', 'X']))
}

fn child_count(pid: &str) -> usize {
    let all = fs::read_dir("/proc").into_iter().flatten().flatten();
    all.filter_map(|entry| process_field(entry.file_name().to_str()?, "PPid:"))
        .filter(|parent| parent == pid)
        .count()
}

/// Starts a command whose child prints a PID. Returns the running command, the command's PID and the printed PID.
fn start_job(mut command: Command) -> Result<(Child, String, String)> {
    let mut process = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let (id, stdout) = (process.id().to_string(), process.stdout.take().context("no stdout")?);
    let process = Child::from(process);
    Ok((process, id, BufReader::new(stdout).lines().next().context("the job did not start")??))
}

#[test]
fn children_end_with_the_command_that_started_them() -> Result<()> {
    /// A grandchild that needs a moment to shut down, and so outlives its shell.
    const JOB: &str =
        r#"sh -c 'trap "sleep 0.2; exit" TERM; echo $$; for i in $(seq 1200); do sleep 0.1; done' & wait"#;
    let cluster = server("")?;
    cluster.wait_formed(1)?;
    let node = &cluster.nodes[0];
    let start = |args: &[&str]| start_job(cli(node, &["--default-signal"], args)?);
    for signal in [Signal::TERM, Signal::HUP, Signal::QUIT] {
        let (mut lock, _, job) = start(&["lock", "job", JOB])?;
        lock.signal(signal)?;
        lock.wait_end(*WAIT_TIMEOUT).context("lock does not exit")?;
        ensure!(!is_running(&job), "{signal:?}: the job outlives the lock");
        ensure!(node.call("GET", "/v1/kv/job/.lock", "").status == 404, "{signal:?}: the lock is still held");

        let (mut watch, _, job) = start(&["watch", "-type=key", "-key=a", JOB])?;
        watch.signal(signal)?;
        until("the end of the watch handler", || !is_running(&job))?;
    }

    let (mut lock, id, job) = start_job(cli(node, &["--ignore-signal=HUP"], &["lock", "job", JOB])?)?;
    let ignored = u64::from_str_radix(&process_field(&id, "SigIgn:").context("no signal mask")?, 16)?;
    ensure!(ignored & 1 == 1, "nohup has no effect");
    until("the watchdog", || child_count(&id) == 2)?;
    lock.signal(Signal::KILL)?;
    until("the end of the job after SIGKILL", || !is_running(&job))
}

#[test]
fn sighup_reopens_moved_log_files() -> Result<()> {
    let mut cluster = server(
        r#"log_file = "./agent.log"
audit { enabled = true sink "all" { type = "file" format = "json" path = "./audit.json" } }"#,
    )?;
    let files = ["agent.log", "audit.json"].map(|name| cluster.dir().join(name));
    for file in &files {
        fs::rename(file, file.with_extension("1"))?;
    }
    cluster.nodes[0].signal(Signal::HUP)?;
    until("a new log file", || text(&files[0]).contains("configuration reloaded"))?;
    cluster.nodes[0].call("GET", "/v1/kv/rotated", "");
    until("a new audit log", || text(&files[1]).contains("/v1/kv/rotated"))
}

#[test]
fn lines_for_the_journal_carry_a_priority() -> Result<()> {
    let dir = harness::scratch("test-")?;
    let path = dir.path().join("output");
    // Both flags make the agent exit with an error: the first before logging is set up, and the second afterwards.
    for (flag, message) in [("-log-level=loud", "==> "), ("-pid-file=.", "[ERROR]")] {
        for connected in [true, false] {
            let output = File::create(&path)?;
            let journal = fs::metadata(if connected { &path } else { dir.path() })?;
            let mut agent = clean_command(&binary()?);
            agent
                .args(["agent", "-dev", flag])
                .env("JOURNAL_STREAM", format!("{}:{}", journal.dev(), journal.ino()));
            Child::start(agent.stdout(output.try_clone()?).stderr(output))?
                .wait_end(*WAIT_TIMEOUT)
                .context("it started")?;
            let output = text(&path);
            let line = output.lines().find(|line| line.contains(message)).context("no error")?;
            ensure!(line.starts_with("<3>") == connected, "{output}");
        }
    }
    Ok(())
}

#[test]
fn keyring_reports_each_datacenter() -> Result<()> {
    const KEY: &str = "MTIzNDU2Nzg5MDEyMzQ1Ng==";
    let mut cluster = Cluster::new(2, 0)?;
    let wan = cluster.nodes[0].wan();
    for (node, dc) in cluster.nodes.iter_mut().zip(["dc1", "dc2"]) {
        let args = format!(
            "-datacenter={dc} -bootstrap-expect=1 -serf-wan-port={} -retry-join-wan={wan}",
            wan.port()
        );
        node.args = args.split(' ').map(String::from).collect();
    }
    cluster.start()?;
    until("federation", || cluster.nodes[0].get("/v1/catalog/nodes?dc=dc2").is_some())?;
    cluster.nodes[1].kill();
    let failing = |args: &[&str]| {
        let output = cli(&cluster.nodes[0], &[], args)?.output()?;
        ensure!(output.status.code() == Some(1), "{output:?}");
        Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
    };
    let installed = failing(&["keyring", "-install", KEY])?;
    ensure!(installed.contains("dc1 (LAN): succeeded\n\tdc2 (LAN): failed"), "{installed}");
    let listed = failing(&["keyring", "-list"])?;
    ensure!(listed.contains(&format!("{KEY} [1/1]")) && listed.contains("dc2 (LAN) error: "), "{listed}");
    ensure!(!cluster.nodes[0].log().contains(KEY));
    Ok(())
}

#[test]
fn validate_refuses_a_service_zone_without_a_region() -> Result<()> {
    let dir = harness::scratch("test-")?;
    let file = dir.path().join("web.hcl");
    for block in [r#"locality { zone = "a" }"#, r#"connect { sidecar_service { locality { zone = "a" } } }"#]
    {
        let base = format!("data_dir = {:?}\nbind_addr = \"127.0.0.1\"", dir.path());
        fs::write(&file, format!("{base}\nservice {{ name = \"web\" port = 80 {block} }}"))?;
        let output = clean_command(&binary()?).arg("validate").arg(&file).output()?;
        let error = String::from_utf8(output.stderr)?;
        ensure!(
            error.contains("service \"web\": locality is invalid: zone cannot be set without region"),
            "{error}"
        );
    }
    Ok(())
}

#[test]
fn validate_fails_only_for_what_no_flag_or_stored_state_makes_right() -> Result<()> {
    let dir = harness::scratch("test-")?;
    let file = dir.path().join("agent.hcl");
    let validate = |text: &str| -> Result<(bool, String)> {
        fs::write(&file, format!("data_dir = {:?}\nbind_addr = \"127.0.0.1\"\n{text}", dir.path()))?;
        let output = clean_command(&binary()?).arg("validate").arg(&file).output()?;
        Ok((output.status.success(), String::from_utf8(output.stderr)?))
    };
    let sidecar = |upstream_port: u16| {
        let proxy = format!(r#"upstreams {{ destination_name = "db" local_bind_port = {upstream_port} }}"#);
        format!(
            r#"service {{ name = "web" port = 80 connect {{ sidecar_service {{ port = 21000 proxy {{ {proxy} }} }} }} }}"#
        )
    };
    for (text, cause) in [
        (r#"acl { default_policy = "block" }"#, "default ACL policy"),
        (r#"service { name = "a\nb" }"#, "Failed to register service"),
        (r#"check { name = "c" os_service = "a" interval = "1s" }"#, "not supported on Linux"),
        (&sidecar(21000), "21000"),
    ] {
        let (is_valid, output) = validate(text)?;
        ensure!(!is_valid && output.contains(cause) && output.contains("agent.hcl, line 3"), "{output}");
    }
    ensure!(validate(&sidecar(9000))?.0);
    for (text, remedy) in [
        (
            r#"service { name = "db" check { args = ["true"] interval = "1s" } }"#,
            "-enable-local-script-checks",
        ),
        (r#"check { name = "disk" service_id = "web" ttl = "1m" }"#, "registered through the API"),
    ] {
        let (is_valid, output) = validate(text)?;
        ensure!(is_valid && output.contains(remedy) && output.contains("agent.hcl, line 3"), "{output}");
        let (is_valid, output) = validate(&format!("{text}\nservices {{ port = 80 }}"))?;
        ensure!(!is_valid && output.contains("agent.hcl, line 4"), "a warning hides an error: {output}");
    }
    let (is_valid, output) = validate(r#"server = true connect { ca_config { leaf_cert_ttl = "10m" } }"#)?;
    ensure!(is_valid && output.contains("no CA can be created"), "{output}");
    let (is_valid, output) = validate(
        r#"config_entries { bootstrap { kind = "service-splitter" name = "a" splits { weight = 100 } } }"#,
    )?;
    ensure!(
        is_valid && output.contains("without the stored entries: invalid service-splitter/a"),
        "{output}"
    );
    Ok(())
}
