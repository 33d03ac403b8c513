//! `praetor demo`, as the README starts it and as an installed binary does.

use anyhow::{Context, Result, ensure};
use harness::{
    check_latency,
    cluster::{query_dns, wait_for},
    needs::ensure_own_network,
    process::{Child, HttpResponse, binary, call, cargo_free_command, clean_command, now},
    tools::program,
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::{Command, ExitStatus, Stdio},
    time::Duration,
};
use tempfile::TempDir;
use tokio::signal::unix::{SignalKind, signal};

const READY: &str = "Ready after";
const AGENT: &str = "127.0.0.1:8500";
const CONTROL: &str = "127.0.1.7:19091";
const SHOP: &str = "127.0.1.11:19080";
const FRONTPAGE_TO_DETAILS: &str = "127.0.1.12:19081";
const DETAILS_TO_REVIEWS: &str = "127.0.2.11:19082";

/// A working directory for demos, with their output.
struct Place {
    root: PathBuf,
    _temporary: TempDir,
}

impl Place {
    fn new() -> Result<Self> {
        ensure_own_network()?;
        // Under nohup, the demo would inherit an ignored SIGHUP. It does not inherit a handler.
        tokio::runtime::Runtime::new()?.block_on(async { signal(SignalKind::hangup()).map(drop) })?;
        // The printed commands must quote this name.
        let temporary = harness::scratch("the demo's $place")?;
        Ok(Self { root: temporary.path().canonicalize()?, _temporary: temporary })
    }

    fn file(&self, name: &str) -> PathBuf {
        self.root.join("praetor-demo").join(name)
    }

    /// `praetor demo` from a copy of the binary, without tools and with variables that point elsewhere.
    fn installed_demo(&self) -> Result<Command> {
        let program = self.root.join("installed");
        if !program.exists() && fs::hard_link(binary()?, &program).is_err() {
            // A file that this process wrote could still be open in the child of another test, and would then not run.
            ensure!(Command::new("cp").arg(binary()?).arg(&program).status()?.success());
        }
        let mut command = Command::new(program);
        command.arg("demo").current_dir(&self.root).env_clear().env("PATH", "").envs(misleading_variables());
        Ok(command)
    }

    fn start(&self, command: &mut Command) -> Result<Child> {
        let output = File::create(self.root.join("output"))?;
        Child::start(command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output))
    }

    fn output(&self) -> String {
        fs::read_to_string(self.root.join("output")).unwrap_or_default()
    }

    /// Waits until the demo has printed `text` after the last occurrence of `earlier`.
    fn await_output(&self, demo: &mut Child, earlier: &str, text: &str) -> Result<()> {
        let is_printed = || {
            let output = self.output();
            let later = if earlier.is_empty() {
                Some(&*output)
            } else {
                output.rsplit_once(earlier).map(|parts| parts.1)
            };
            later.is_some_and(|later| later.contains(text))
        };
        let waited = wait_for(text, || (is_printed() || demo.ended().is_some()).then_some(()));
        ensure!(waited.is_ok() && is_printed(), "the demo has not printed {text:?}:\n{}", self.output());
        Ok(())
    }

    /// The token with which the demo says to log in.
    fn token(&self) -> Result<String> {
        let output = self.output();
        let line = output.lines().find(|line| line.starts_with("Log in")).context("no login")?;
        line.rsplit(' ').next().map(str::to_owned).context("no token")
    }

    /// Runs the first printed command that contains `words`, as in a second terminal. Returns its output.
    fn paste(&self, words: &str) -> Result<String> {
        let output = self.output();
        let line = output
            .lines()
            .find(|line| line.contains(words))
            .with_context(|| format!("no {words} in {output}"))?;
        let line = line.strip_prefix("CLI").unwrap_or(line);
        let done = clean_command("sh".as_ref())
            .args(["-c", line])
            .current_dir("/")
            .envs(misleading_variables())
            .output()?;
        ensure!(done.status.success(), "{line}: {}", String::from_utf8_lossy(&done.stderr));
        Ok(String::from_utf8(done.stdout)?)
    }

    fn pid(&self, name: &str) -> Option<Pid> {
        Pid::from_raw(fs::read_to_string(self.file(name).join("pid")).ok()?.strip_suffix('\n')?.parse().ok()?)
    }

    /// The directories in `/proc` of the processes that work in this place.
    fn processes(&self) -> Vec<PathBuf> {
        let all = fs::read_dir("/proc").into_iter().flatten().flatten().map(|entry| entry.path());
        all.filter(|process| process.join("cwd").read_link().is_ok_and(|cwd| cwd.starts_with(&self.root)))
            .collect()
    }

    /// Waits for the demo's exit, and checks that it leaves no process.
    fn await_end(&self, demo: &mut Child) -> Result<ExitStatus> {
        let (status, _) = wait_for("the demo's exit", || demo.ended()).with_context(|| self.output())?;
        if status.code().is_none() {
            // The children of a killed demo end after it.
            wait_for("the children's exit", || self.processes().is_empty().then_some(()))?;
        }
        assert_eq!(self.processes(), [] as [PathBuf; 0]);
        Ok(status)
    }

    /// The addresses on which the processes listen, by protocol.
    fn listeners(&self) -> Result<BTreeSet<(&'static str, SocketAddr)>> {
        let descriptors =
            self.processes().into_iter().flat_map(|process| process.join("fd").read_dir()).flatten();
        let sockets: BTreeSet<_> =
            descriptors.filter_map(|entry| entry.ok()?.path().read_link().ok()).collect();
        let mut found = BTreeSet::new();
        for (protocol, listening) in [("TCP", "0A"), ("UDP", "07")] {
            for line in fs::read_to_string(format!("/proc/net/{}", protocol.to_lowercase()))?.lines() {
                let fields: Vec<_> = line.split_whitespace().collect();
                if fields[3] == listening && sockets.contains(Path::new(&format!("socket:[{}]", fields[9]))) {
                    let (ip, port) = fields[1].split_once(':').context("no port")?;
                    let ip = Ipv4Addr::from(u32::from_str_radix(ip, 16)?.to_ne_bytes());
                    found.insert((protocol, (ip, u16::from_str_radix(port, 16)?).into()));
                }
            }
        }
        Ok(found)
    }
}

fn misleading_variables() -> [(&'static str, &'static str); 5] {
    [
        ("CONSUL_HTTP_ADDR", "127.0.0.1:1"),
        ("CONSUL_HTTP_SSL", "true"),
        ("CONSUL_HTTP_TOKEN_FILE", "/nonexistent"),
        ("CONSUL_NAMESPACE", "other"),
        ("http_proxy", "http://127.0.0.1:1"),
    ]
}

fn get(address: &str, path: &str, token: &str) -> HttpResponse {
    call(address.parse().expect("a constant"), "GET", path, "", token)
}

/// A request through a proxy, which refuses the HTTP/1.0 of [`get`].
fn get_in_mesh(address: &str) -> Result<String> {
    let mut stream = TcpStream::connect(address)?;
    write!(stream, "GET / HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

fn get_json(path: &str, token: &str) -> Result<Value> {
    let response = get(AGENT, path, token);
    ensure!(response.status == 200, "{path}: {response:?}");
    Ok(serde_json::from_str(&response.body)?)
}

fn await_page(text: &str) -> Result<()> {
    let has_text =
        || get_in_mesh(SHOP).ok().filter(|page| page.contains(text) && page.contains("Served by reviews"));
    wait_for(text, has_text).map(drop)
}

/// Waits until a query of the kind that the web UI sends has a positive value for exactly these values of its last label.
fn await_metrics(query: &str, label: &str, expected: &[&str], token: &str) -> Result<()> {
    let query = format!("{query} by ({label})");
    let path = format!(
        "/v1/internal/ui/metrics-proxy/api/v1/query?query={}",
        utf8_percent_encode(&query, NON_ALPHANUMERIC)
    );
    let is_complete = || {
        let answer = get_json(&path, token).ok()?;
        let samples = answer["data"]["result"].as_array()?.iter().filter(|sample| sample["value"][1] != "0");
        samples
            .filter_map(|sample| sample["metric"][label].as_str())
            .eq(expected.iter().copied())
            .then_some(())
    };
    wait_for(&query, is_complete).map(drop).with_context(|| get(AGENT, &path, token).body)
}

#[test]
fn the_first_command_of_the_readme_runs_a_federation() -> Result<()> {
    let checkout = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let readme = fs::read_to_string(checkout.join("README.md"))?;
    let line =
        readme.split_once("```sh\n").and_then(|(_, block)| block.lines().next()).context("no command")?;
    let place = Place::new()?;
    let mut command = cargo_free_command("sh".as_ref());
    // The variable leaves the files of a developer's own demo alone.
    command
        .args(["-c", &format!("exec {line}")])
        .current_dir(checkout)
        .env("PRAETOR_DEMO_DIR", place.file(""));
    let mut demo = place.start(&mut command)?;
    // Only the test runner limits the time of the build.
    while wait_for("the build", || (place.file("").exists() || demo.ended().is_some()).then_some(())).is_err()
    {
    }
    place.await_output(&mut demo, "", READY)?;
    let token = place.token()?;

    assert_eq!(get_json("/v1/catalog/datacenters", &token)?.as_array().map(Vec::len), Some(3));
    let details = "/v1/health/service/details?dc=dc2&passing";
    assert_eq!(get_json(details, &token)?[0]["Service"]["Address"], "127.0.2.11");
    assert_eq!(get_json(details, "")?, Value::Array(Vec::new()), "ACLs hide the service");
    assert_eq!(
        get_json("/v1/health/service/details", &token)?,
        Value::Array(Vec::new()),
        "it runs only in dc2"
    );
    let records = query_dns("127.0.0.1:8600".parse()?, "details.service.dc2.consul")?;
    ensure!(matches!(&records[..], [record] if record.ends_with(" A 127.0.2.11")), "{records:?}");

    let (allowed, denied) = (get_in_mesh(FRONTPAGE_TO_DETAILS)?, get_in_mesh(DETAILS_TO_REVIEWS)?);
    ensure!(allowed.starts_with("HTTP/1.1 200") && allowed.contains("The Time Machine"), "{allowed}");
    ensure!(denied.starts_with("HTTP/1.1 403"), "{denied}");
    for agent in ["127.0.1.1:8500", "127.0.2.1:8500", "127.0.3.8:8500"] {
        let info: Value = serde_json::from_str(&get(agent, "/v1/agent/self", &token).body)?;
        assert_eq!(info["Stats"]["serf_lan"]["encrypted"], "true");
        assert_eq!(call(agent.parse()?, "PUT", "/v1/kv/key", "", "").status, 403);
    }

    assert_eq!(get(AGENT, "/ui/dc1/mesh?window=1m", "").status, 200);
    let calls = r#"sum(rate(envoy_cluster_upstream_rq_completed{consul_source_datacenter="dc1"}[1m]))"#;
    await_metrics(
        calls,
        "consul_destination_service",
        &["details", "frontpage", "ratings", "reviews"],
        &token,
    )?;
    let requests = r#"sum(rate(envoy_http_downstream_rq_time_bucket{consul_source_service="reviews"}[1m]))"#;
    await_metrics(requests, "consul_source_version", &["v1", "v2", "v3"], &token)?;
    let errors = r#"sum(rate(envoy_http_downstream_rq_xx{envoy_response_code_class="5",consul_source_service="reviews"}[1m]))"#;
    await_metrics(errors, "consul_upstream_service", &["ratings"], &token)?;

    demo.signal(Signal::INT)?;
    ensure!(place.await_end(&mut demo)?.success(), "{}", place.output());
    Ok(())
}

#[test]
fn an_installed_binary_survives_its_failures_and_runs_twice() -> Result<()> {
    let place = Place::new()?;
    let mut demo = place.start(&mut place.installed_demo()?)?;
    let started = now();
    place.await_output(&mut demo, "", READY)?;
    check_latency("the startup", started.elapsed(), Duration::from_secs(15))?;
    let listeners = place.listeners()?;
    ensure!(listeners.iter().all(|(_, address)| address.ip().is_loopback()), "{listeners:?}");
    ensure!(listeners.contains(&("UDP", "127.0.3.1:8301".parse()?)), "{listeners:?}");

    let second = place.installed_demo()?.output()?;
    ensure!(!second.status.success() && String::from_utf8(second.stderr)?.contains("already running"));
    for secret in [
        "management.token",
        "ca/ca-key.pem",
        "dc2-s1/config/secrets.hcl",
        "dc2-c1/tls/key.pem",
        "dc1-g1/token",
    ] {
        assert_eq!(place.file(secret).metadata()?.permissions().mode() & 0o777, 0o600, "{secret}");
    }
    assert_eq!(call(CONTROL.parse()?, "POST", "/kill/leader", "", "").status, 403);
    ensure!(place.paste("operator federation")?.contains("dc3"));
    abandon_a_request(&place, &mut demo)?;
    lose_the_leader(&place, &mut demo)?;
    lose_a_gateway(&place, &mut demo)?;
    demo.signal(Signal::TERM)?;
    ensure!(place.await_end(&mut demo)?.success(), "{}", place.output());
    ensure!(place.paste("demo start").is_err_and(|error| error.to_string().contains("No demo is running")));

    for (protocol, address) in listeners {
        let _tcp = (protocol == "TCP").then(|| TcpListener::bind(address)).transpose()?;
        let _udp = (protocol == "UDP").then(|| UdpSocket::bind(address)).transpose()?;
        let mut refused = place.start(&mut place.installed_demo()?)?;
        place.await_output(
            &mut refused,
            "",
            &format!("{protocol} port {} on {}", address.port(), address.ip()),
        )?;
        ensure!(place.await_end(&mut refused)?.code() == Some(1) && !place.output().contains("Starting"));
    }

    let mut demo = place.start(&mut place.installed_demo()?)?;
    place.await_output(&mut demo, "", READY)?;
    demo.signal(Signal::KILL)?;
    place.await_end(&mut demo).map(drop)
}

#[test]
fn the_printed_checks_work_as_pasted() -> Result<()> {
    program("curl").and(program("dig"))?;
    let place = Place::new()?;
    let mut demo = place.start(&mut place.installed_demo()?)?;
    place.await_output(&mut demo, "", READY)?;
    for (command, expected) in [
        ("/v1/catalog/service/", r#""ServiceAddress": "127.0.2.11""#),
        ("dig @", "127.0.2.11"),
        (FRONTPAGE_TO_DETAILS, "200 OK"),
        (DETAILS_TO_REVIEWS, "403 Forbidden"),
    ] {
        let output = place.paste(command)?;
        ensure!(output.contains(expected), "{command}: {output}");
    }
    demo.signal(Signal::HUP)?;
    ensure!(place.await_end(&mut demo)?.success(), "{}", place.output());
    Ok(())
}

/// A `demo kill` that gives up while the demo is suspended has no effect once the demo continues.
fn abandon_a_request(place: &Place, demo: &mut Child) -> Result<()> {
    let token = place.token()?;
    demo.signal(Signal::STOP)?;
    let is_suspended = |process: &PathBuf| {
        fs::read_to_string(process.join("status")).is_ok_and(|status| status.contains("(stopped)"))
    };
    wait_for("the suspension", || place.processes().iter().any(is_suspended).then_some(()))?;
    let request = format!("POST /kill/dc2-g1 HTTP/1.1\r\nHost: demo\r\nX-Consul-Token: {token}\r\n\r\n");
    TcpStream::connect(CONTROL)?.write_all(request.as_bytes())?;
    demo.signal(Signal::CONT)?;
    assert_eq!(place.paste("demo start")?, "Every process is already running\n");
    Ok(())
}

fn lose_the_leader(place: &Place, demo: &mut Child) -> Result<()> {
    let report = place.paste("demo kill leader")?;
    let killed =
        report.strip_prefix("Killed ").and_then(|rest| rest.split(',').next()).context("no report")?;
    ensure!(place.pid(killed).is_none(), "{killed} runs");
    let token = place.token()?;
    wait_for("a write", || {
        (call(AGENT.parse().ok()?, "PUT", "/v1/kv/key", "", &token).status == 200).then_some(())
    })?;
    let has_successor = || {
        let output = place.output();
        let events = output.rsplit_once(&report)?.1;
        events.lines().any(|line| line.contains(" dc1-s") && line.ends_with("leads dc1")).then_some(())
    };
    wait_for("the report of the new leader", has_successor).with_context(|| place.output())?;
    await_page("The Time Machine")?;

    assert_eq!(place.paste("demo start")?, format!("Started {killed}\n"));
    let is_tolerant = || {
        get_json("/v1/operator/autopilot/health", &token)
            .ok()
            .filter(|health| health["FailureTolerance"] == 1)
    };
    wait_for("the server's return", is_tolerant)?;
    ensure!(demo.ended().is_none(), "{}", place.output());
    Ok(())
}

fn lose_a_gateway(place: &Place, demo: &mut Child) -> Result<()> {
    place.paste("demo kill dc2-g1")?;
    await_page("Details are unavailable")?;
    place.await_output(demo, "", "The bookshop has a problem")?;

    kill_process(place.pid("dc1-g1").context("no PID file")?, Signal::KILL)?;
    place.await_output(demo, "", "dc1-g1 has ended")?;
    assert_eq!(place.paste("demo start")?, "Started dc1-g1, dc2-g1\n");
    await_page("The Time Machine")?;
    place.await_output(demo, "The bookshop has a problem", "The bookshop has recovered")
}

#[test]
fn an_end_during_the_startup_leaves_no_process() -> Result<()> {
    let place = Place::new()?;
    let start_until = |name: &str| -> Result<(Child, Pid)> {
        // Remove the PID files that a killed demo has left.
        let _first = fs::remove_dir_all(place.file(""));
        let demo = place.start(&mut place.installed_demo()?)?;
        Ok((demo, wait_for(name, || place.pid(name)).with_context(|| place.output())?.0))
    };
    for (signal, name, code) in [
        (Signal::INT, "dc1-s1", Some(0)),
        (Signal::HUP, "frontpage", Some(0)),
        (Signal::KILL, "dc1-s1", None),
        (Signal::KILL, "frontpage", None),
    ] {
        let (mut demo, _) = start_until(name)?;
        demo.signal(signal)?;
        assert_eq!(place.await_end(&mut demo)?.code(), code, "{signal:?}");
    }

    let (mut demo, server) = start_until("dc1-s2")?;
    kill_process(server, Signal::KILL)?;
    assert_eq!(place.await_end(&mut demo)?.code(), Some(1));
    ensure!(
        place.output().contains(&format!("See {}", place.file("dc1-s2/log").display())),
        "{}",
        place.output()
    );

    let (reader, writer) = std::io::pipe()?;
    let mut demo = Child::start(place.installed_demo()?.stdout(writer))?;
    BufReader::new(reader).read_line(&mut String::new())?;
    assert_eq!(place.await_end(&mut demo)?.code(), Some(1));
    Ok(())
}

#[test]
fn a_dangling_link_is_named_with_its_target() -> Result<()> {
    let place = Place::new()?;
    std::os::unix::fs::symlink("absent", place.root.join("link"))?;
    for directory in ["link", "link/", "link/demo"] {
        let out = place.installed_demo()?.args(["-dir", directory]).output()?;
        let error = String::from_utf8_lossy(&out.stderr);
        ensure!(
            out.status.code() == Some(1) && error.contains("link is a symbolic link to absent"),
            "{out:?}"
        );
    }
    ensure!(!place.root.join("absent").exists());
    Ok(())
}

#[test]
fn control_characters_reach_no_terminal() -> Result<()> {
    let place = Place::new()?;
    let mut command = clean_command(Path::new("script"));
    command.args(["-qfc", r#"exec "$PRAETOR" demo"#, "/dev/null"]).current_dir(&place.root);
    command.env("SHELL", "/bin/sh").env("PRAETOR", binary()?).env("PRAETOR_DEMO_DIR", "x\u{202e}y");
    let mut terminal = place.start(&mut command)?;
    place.await_output(&mut terminal, "Starting three datacenters", "\n")?;
    terminal.signal(Signal::TERM)?;
    wait_for("the demo's exit", || terminal.ended().filter(|_| place.processes().is_empty()))?;
    let screen = place.output();
    ensure!(screen.contains(r"x\u{202e}y") && !screen.contains('\u{202e}'), "{screen:?}");
    Ok(())
}

#[test]
fn a_small_disk_is_refused_before_anything_starts() -> Result<()> {
    let place = Place::new()?;
    fs::create_dir(place.file(""))?;
    harness::federation::run(
        "mount",
        &["-t", "tmpfs", "-o", "size=40m", "disk", &place.file("").to_string_lossy()],
    )?;
    let out = place.installed_demo()?.output()?;
    harness::federation::run("umount", &[&place.file("").to_string_lossy()])?;
    let error = String::from_utf8_lossy(&out.stderr);
    ensure!(
        out.status.code() == Some(1) && out.stdout.is_empty() && error.contains("needs 200 MiB"),
        "{out:?}"
    );
    Ok(())
}
