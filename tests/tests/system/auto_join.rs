//! Cloud auto-join against mock APIs, in a network namespace without a route out and with a cleared environment.

mod cloud;

use anyhow::{Context as _, Result};
use harness::process::{Child, binary, call};
use serde_json::{Value, json};
use std::{
    fs::{self, File},
    net::{SocketAddr, TcpListener},
    path::Path,
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

const MOCK: &str = "127.0.0.1:8001";
const URL: &str = "http://127.0.0.1:8001";
/// The address of a mock that accepts connections and never responds.
const SILENT: &str = "127.0.0.1:8002";
const SECRET: &str = "xyzzy";

#[test]
fn each_provider_finds_the_server() -> Result<()> {
    harness::needs::ensure_own_network()?;
    let dir = harness::scratch("test-")?;
    let (listener, _silent) = (TcpListener::bind(MOCK)?, TcpListener::bind(SILENT)?);
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| cloud::serve(&listener, &done));
        let outcome = scope.spawn(|| scenario(dir.path())).join();
        done.store(true, Ordering::SeqCst);
        std::net::TcpStream::connect(MOCK)?;
        outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn scenario(dir: &Path) -> Result<()> {
    let plugin = json!({"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": {"token": SECRET}});
    let exec =
        json!({"apiVersion": plugin["apiVersion"], "command": "/bin/echo", "args": [plugin.to_string()]});
    let kubeconfig = |exec: &Value| {
        let config = json!({
            "current-context": "a",
            "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
            "clusters": [{"name": "a", "cluster": {"server": URL}}],
            "users": [{"name": "a", "user": {"exec": exec}}],
        });
        config.to_string()
    };
    fs::write(dir.join("kubeconfig"), kubeconfig(&exec))?;
    let failing = json!({"command": "/bin/sh", "args": ["-c", format!("echo {SECRET}; exit 1")]});
    fs::write(dir.join("failing"), kubeconfig(&failing))?;
    fs::write(dir.join("invalid"), format!("users: [{{name: a, user: {{token: {SECRET}}}}}"))?;

    let aws = "provider=aws tag_key=role tag_value=server";
    let unusable = [
        format!("{aws} region=a access_key_id=AKID secret_access_key={SECRET} endpoint=http://{SILENT}"),
        format!("provider=azure secret_access_key='{SECRET}='"),
        format!("provider=linode api_token={SECRET}"),
        "provider=k8s kubeconfig=failing".to_owned(),
        "provider=k8s kubeconfig=invalid".to_owned(),
    ];
    let k8s = r#"provider=k8s kubeconfig=kubeconfig namespace=mesh label_selector="role=server""#;
    let agents = [
        json!({"retry_join": unusable.iter().map(String::as_str).chain([k8s]).collect::<Vec<_>>()}),
        json!({"retry_join": [aws]}),
        json!({"retry_join": ["provider=gce tag_value=server"]}),
        json!({"server": true, "datacenter": "dc2", "retry_join_wan": ["provider=azure tag_name=role tag_value=server"]}),
    ];
    let _others = (2..).zip(agents).map(|(n, config)| start(dir, n, config)).collect::<Result<Vec<_>>>()?;
    let mut server = start(dir, 1, json!({"server": true, "bootstrap": true}))?;
    let get = |n: u8, path: &str| call(SocketAddr::from(([127, 0, 0, n], 8500)), "GET", path, "", "").body;
    let count = |path| serde_json::from_str::<Vec<Value>>(&get(1, path)).map_or(0, |members| members.len());
    let log = |n: u8| fs::read_to_string(dir.join(format!("{n}.log"))).unwrap_or_default();
    let joined = server.wait_until(Duration::from_secs(60), || {
        let failures = log(2).matches("Cannot discover address").count();
        (count("/v1/agent/members") == 4 && count("/v1/agent/members?wan=1") == 2 && failures >= 4)
            .then_some(())
    });
    joined.with_context(|| (2..=5).map(log).collect::<String>())?;

    let validate = command(dir)?.args(["validate", "2.json"]).output()?;
    let problems = String::from_utf8(validate.stderr)?;
    assert!(validate.status.success(), "{problems}");
    assert!(
        problems.contains("\"linode\" is not supported") && problems.contains("secret_access_key"),
        "{problems}"
    );
    let (own, second) = (get(2, "/v1/agent/self"), log(2));
    assert!(own.contains("secret_access_key=hidden"), "{own}");
    assert!(
        second.contains("exec plugin /bin/sh failed") && second.contains("invalid kubeconfig"),
        "{second}"
    );
    for text in (2..=5).map(log).chain([own, problems]) {
        assert!(!text.contains(SECRET), "{text}");
    }
    Ok(())
}

fn command(dir: &Path) -> Result<Command> {
    let mut command = Command::new(binary()?);
    command
        .current_dir(dir)
        .env_clear()
        .env("HOME", dir)
        .env("ARM_SUBSCRIPTION_ID", "shop")
        .env("GCE_METADATA_HOST", MOCK);
    // Set an HTTP proxy that never responds, to detect metadata requests that wrongly go through it. By default, Google's library uses the
    // proxy even for loopback.
    command.env("HTTP_PROXY", format!("http://{SILENT}"));
    for variable in [
        "AWS_ENDPOINT_URL",
        "AWS_EC2_METADATA_SERVICE_ENDPOINT",
        "CLOUDSDK_API_ENDPOINT_OVERRIDES_COMPUTE",
        "ARM_RESOURCE_MANAGER_ENDPOINT",
        "AZURE_AUTHORITY_HOST",
        "AZURE_POD_IDENTITY_AUTHORITY_HOST",
    ] {
        command.env(variable, URL);
    }
    Ok(command)
}

/// Starts an agent at `127.0.0.n`.
fn start(dir: &Path, n: u8, mut config: Value) -> Result<Child> {
    let ip = format!("127.0.0.{n}");
    for (key, value) in [
        ("node_name", format!("n{n}")),
        ("data_dir", n.to_string()),
        ("bind_addr", ip.clone()),
        ("client_addr", ip),
        ("log_level", "trace".to_owned()),
        ("retry_interval", "200ms".to_owned()),
        ("retry_interval_wan", "200ms".to_owned()),
    ] {
        config[key] = value.into();
    }
    let file = format!("{n}.json");
    fs::write(dir.join(&file), config.to_string())?;
    let log = File::create(dir.join(format!("{n}.log")))?;
    let child =
        command(dir)?.args(["agent", "-config-file", &file]).stdout(log.try_clone()?).stderr(log).spawn()?;
    Ok(child.into())
}

#[test]
fn a_command_finds_the_server() -> Result<()> {
    let mut cluster = harness::cluster::Cluster::new(1, 0)?;
    crate::secured::configure(&mut cluster.nodes[0], "bootstrap_expect = 1");
    cluster.start()?;
    // Take the client from a second test cluster. Its ports differ, so its default join addresses cannot reach the server.
    let mut other = harness::cluster::Cluster::new(0, 1)?;
    let client = &mut other.nodes[0];
    client.args.push(format!("-retry-join=exec=env TOKEN={SECRET} echo {}", cluster.nodes[0].gossip()));
    client.args.push("-retry-join=exec=false".into());
    crate::secured::configure(client, crate::secured::PROMETHEUS);
    client.start()?;
    cluster.wait_formed(2).with_context(|| client.log())?;
    let counted = |name| crate::secured::metric(client, name);
    harness::cluster::wait_for("the metrics of both commands", || {
        (counted("auto_join_lookups")? >= 2.0 && counted("auto_join_failures")? >= 1.0).then_some(())
    })?;

    let ran = cluster.dir().join("ran");
    let join = client.call("PUT", &format!("/v1/agent/join/exec=touch%20{}", ran.display()), "");
    anyhow::ensure!(join.status != 200 && !ran.exists(), "{join:?}");
    for shown in [client.log(), client.call("GET", "/v1/agent/self", "").body] {
        anyhow::ensure!(shown.contains("exec=env hidden") && !shown.contains(SECRET), "{shown}");
    }
    Ok(())
}
