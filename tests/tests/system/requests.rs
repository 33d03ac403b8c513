//! Requests and redirects as clients, proxies and Terraform send and expect them.

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, wait_for},
    process::{binary, clean_command},
};
use serde_json::{Value, json};
use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    thread,
};

fn one_server() -> Result<Cluster> {
    let mut cluster = Cluster::new(1, 0)?;
    cluster.nodes[0].args = vec!["-bootstrap-expect".into(), "1".into()];
    cluster.start()?;
    cluster.wait_formed(1)?;
    Ok(cluster)
}

/// Sends one raw request, and returns the whole response.
fn raw(to: SocketAddr, bytes: &[u8]) -> Result<String> {
    let mut stream = TcpStream::connect(to)?;
    stream.write_all(bytes)?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer)?;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

/// Returns a command's stdout and stderr.
fn command(address: &str, token: &str, args: &[&str]) -> Result<String> {
    let mut command = clean_command(&binary()?);
    let out = command.env("CONSUL_HTTP_ADDR", address).env("CONSUL_HTTP_TOKEN", token).args(args).output()?;
    Ok(String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).trim().to_owned())
}

/// Starts a server that redirects `/STATUS/path` to `path` at `to`, with that status.
fn redirector(to: SocketAddr) -> Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.9:0")?;
    let own = listener.local_addr()?;
    thread::spawn(move || {
        for stream in listener.incoming() {
            let _ = stream.map(|stream| send_redirect(&stream, to));
        }
    });
    Ok(own)
}

fn send_redirect(stream: &TcpStream, to: SocketAddr) -> Result<()> {
    let mut reader = BufReader::new(stream);
    let (mut first, mut length) = (String::new(), 0);
    reader.read_line(&mut first)?;
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        if let Some(n) = line.to_lowercase().strip_prefix("content-length:") {
            length = n.trim().parse()?;
        }
        if line.trim().is_empty() {
            break;
        }
    }
    std::io::copy(&mut reader.by_ref().take(length), &mut std::io::sink())?;
    let target = first.split(' ').nth(1).context("no target")?;
    let (status, path) = target.split_at_checked(4).context("no status")?;
    let status = status.trim_start_matches('/');
    let head = format!(
        "HTTP/1.1 {status} Moved\r\nLocation: http://{to}{path}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
    );
    Ok((&*stream).write_all(head.as_bytes())?)
}

#[test]
fn commands_follow_redirects_and_escape_names() -> Result<()> {
    let cluster = one_server()?;
    let agent = cluster.nodes[0].http();
    let direct = agent.to_string();
    let run = |args: &[&str]| command(&direct, "", args);
    ensure!(run(&["kv", "put", "app//db", "one"])? == "Success! Data written to: app//db");
    ensure!(run(&["kv", "get", "-keys", "app//"])? == "app/db");
    ensure!(run(&["lock", "jobs//nightly", "echo inside"])?.contains("inside"));

    let proxy = redirector(agent)?;
    for status in [301, 302, 307, 308] {
        let moved = format!("http://{proxy}/{status}");
        let value = format!("by {status}");
        let put = command(&moved, "", &["kv", "put", "moved", &value])?;
        ensure!(put == "Success! Data written to: moved", "{status}: {put}");
        let got = command(&moved, "", &["kv", "get", "moved"])?;
        ensure!(got == value, "{status}: {got}");
        let refused = command(&moved, "secret-token", &["kv", "put", "moved", "no"])?;
        ensure!(
            refused.contains("the token is for another address") && !refused.contains("secret-token"),
            "{refused}"
        );
        ensure!(run(&["kv", "get", "moved"])? == value, "it was written without a token");
    }
    // Following a 303 would turn the write into a GET, so the CLI reports it as an error.
    let other = command(&format!("http://{proxy}/303"), "", &["kv", "put", "moved", "no"])?;
    ensure!(other.contains("Unexpected response code: 303"), "{other}");

    for id in [
        "http://127.0.0.1:21000/api",
        "app#127.0.0.1#3000",
        "/dubbo/com.example.Foo",
        "a b",
        "x%2Fy",
        "q?z",
        "..",
    ] {
        let body = json!({ "ID": id, "Name": "s", "Port": 1 }).to_string();
        ensure!(cluster.nodes[0].call("PUT", "/v1/agent/service/register", &body).status == 200);
        let maint = run(&["maint", "-enable", &format!("-service={id}")])?;
        ensure!(maint.contains("is now enabled"), "{id}: {maint}");
        let gone = run(&["services", "deregister", &format!("-id={id}")])?;
        ensure!(gone.contains("Deregistered"), "{id}: {gone}");
    }
    ensure!(cluster.nodes[0].get("/v1/agent/services") == Some(json!({})));
    Ok(())
}

#[test]
fn unusual_requests_are_answered() -> Result<()> {
    let cluster = one_server()?;
    let node = &cluster.nodes[0];
    let agent = node.http();
    let web = json!({ "Name": "web", "Port": 1 }).to_string();
    ensure!(node.call("PUT", "/v1/agent/service/register", &web).status == 200);
    let headers = "X-Filler: 1\r\n".repeat(150);
    let long = "a".repeat(70_000);
    let filter = "Service%20==%20%22other%22%20or%20".repeat(700);
    for (what, head, status, part) in [
        ("quotes", "GET /v1/agent/services?filter=Service==\"web\" HTTP/1.1".to_owned(), 200, "\"web\""),
        ("angles", "GET /v1/status/leader?x=<a> HTTP/1.1".to_owned(), 200, "\""),
        ("headers", format!("GET /v1/status/leader HTTP/1.1\r\n{headers}X: y"), 200, "\""),
        ("a long address", format!("GET /v1/status/leader?x={long} HTTP/1.1"), 200, "\""),
        (
            "a long filter",
            format!("GET /v1/agent/services?filter={filter}Service==web HTTP/1.1"),
            200,
            "\"web\"",
        ),
        ("a whole address", "GET http://consul.example/v1/status/leader HTTP/1.1".to_owned(), 200, "\""),
        ("no host", "GET /v1/status/leader HTTP/1.0\r\nX: y".to_owned(), 200, "\""),
        (
            "odd case",
            "GET /v1/agent/services HTTP/1.1\r\naCCept-eNCODING: identity".to_owned(),
            200,
            "\"web\"",
        ),
        ("OPTIONS", "OPTIONS /v1/kv/x HTTP/1.1".to_owned(), 200, "OPTIONS,GET,PUT,DELETE"),
        ("HEAD", "HEAD /v1/kv/x HTTP/1.1".to_owned(), 405, "OPTIONS,GET,PUT,DELETE"),
        ("a blank", "GET /v1/kv/a b HTTP/1.1".to_owned(), 400, ""),
    ] {
        let answer = raw(agent, format!("{head}\r\nConnection: close\r\n\r\n").as_bytes())?;
        let first = answer.lines().next().unwrap_or_default();
        ensure!(
            first.split(' ').nth(1) == Some(&status.to_string()) && answer.contains(part),
            "{what}: {answer:.300}"
        );
    }
    // Just enough of a TLS handshake to be recognized as one.
    let greeted = raw(agent, b"\x16\x03\x01\x00\x05hello")?;
    ensure!(greeted.starts_with("HTTP/1.0 400 ") && greeted.contains("HTTPS request"), "{greeted}");
    Ok(())
}

#[test]
fn text_is_stored_as_it_was_sent_or_refused() -> Result<()> {
    let cluster = one_server()?;
    let agent = cluster.nodes[0].http();
    let put = |path: &str, body: &[u8]| {
        let head = format!(
            "PUT {path} HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
            body.len()
        );
        raw(agent, &[head.as_bytes(), body].concat())
    };
    let refused = put("/v1/agent/service/register", b"{\"Name\":\"web\",\n\"Meta\":{\"town\":\"K\xf6ln\"}}")?;
    ensure!(refused.starts_with("HTTP/1.1 400 "), "{refused}");
    ensure!(refused.contains("\"town\"") && refused.contains("line 2"), "{refused}");
    ensure!(cluster.nodes[0].get("/v1/agent/services") == Some(json!({})));
    // Values may be any bytes, and distinct Latin-1 keys stay distinct.
    for (key, value) in [("caf%E9", &b"\xe9"[..]), ("caf%E8", b"\xe8")] {
        ensure!(put(&format!("/v1/kv/{key}"), value)?.ends_with("true"));
    }
    let values = cluster.nodes[0].get("/v1/kv/caf?recurse").context("no keys")?;
    let rows: Vec<_> =
        values.as_array().into_iter().flatten().map(|v| (v["Key"].as_str(), v["Value"].as_str())).collect();
    ensure!(rows == [(Some("cafè"), Some("6A==")), (Some("café"), Some("6Q=="))], "{rows:?}");
    // A check update is accepted regardless of its output's encoding.
    let check = json!({ "Name": "c", "TTL": "1h" }).to_string();
    ensure!(cluster.nodes[0].call("PUT", "/v1/agent/check/register", &check).status == 200);
    ensure!(
        put("/v1/agent/check/update/c", b"{\"Status\":\"passing\",\"Output\":\"\xe9\"}")?
            .starts_with("HTTP/1.1 200 ")
    );
    let checks = cluster.nodes[0].get("/v1/agent/checks").context("no checks")?;
    ensure!(checks["c"]["Status"] == "passing", "{checks}");
    Ok(())
}

/// Whether `written` is a subset of `read`. Entries and settings gain keys when they are stored.
fn holds(read: &Value, written: &Value) -> bool {
    match (read, written) {
        (Value::Object(read), Value::Object(written)) => {
            written.iter().all(|(k, v)| read.get(k).is_some_and(|r| holds(r, v)))
        }
        _ => read == written,
    }
}

#[test]
fn what_tools_write_is_read_back() -> Result<()> {
    let cluster = one_server()?;
    let node = &cluster.nodes[0];
    let settings = json!({ "Provider": "consul", "Config": { "LeafCertTTL": "48h" } });
    let set = || {
        (node.call("PUT", "/v1/connect/ca/configuration", &settings.to_string()).status == 200).then_some(())
    };
    wait_for("an authority", set)?;
    let read = node.get("/v1/connect/ca/configuration").context("no configuration")?;
    ensure!(read["Config"] == settings["Config"], "{read}");

    for entry in [
        json!({ "Kind": "service-defaults", "Name": "web", "Protocol": "http", "Mode": "bogus" }),
        json!({ "Kind": "service-defaults", "Name": "web", "MeshGateway": { "Mode": "bogus" } }),
    ] {
        let written = node.call("PUT", "/v1/config", &entry.to_string());
        ensure!(written.status == 200, "{entry}: {}", written.body);
        let read = node.get("/v1/config/service-defaults/web").context("no entry")?;
        ensure!(holds(&read, &entry), "{entry} became {read}");
    }
    ensure!(node.log().contains("\"bogus\""), "nobody was warned");

    ensure!(
        node.call("PUT", "/v1/catalog/register", r#"{"Node":"printer","Address":"127.0.0.55"}"#).status
            == 200
    );
    let definition =
        json!({ "HTTP": "http://printer.example/", "IntervalDuration": "30s", "TimeoutDuration": "5s" });
    let check = json!({ "Node": "printer", "CheckID": "web", "Name": "web", "Status": "passing", "Definition": definition });
    let txn = json!([{ "Check": { "Verb": "set", "Check": check } }]).to_string();
    ensure!(node.call("PUT", "/v1/txn", &txn).status == 200);
    let read = node.get("/v1/health/node/printer").context("no checks")?;
    let kept = &read[0]["Definition"];
    ensure!(kept["Interval"] == "30s" && kept["Timeout"] == "5s", "{read}");
    Ok(())
}
