//! Health checks and HTTP watch handlers against real web servers.

use anyhow::{Result, ensure};
use harness::cluster::{Cluster, wait_for};
use std::{
    io::{BufReader, Write as _},
    net::{TcpListener, TcpStream},
    sync::{Arc, Mutex, PoisonError},
    thread,
};

/// The Basic credentials `ops:s3cr t`. The agent must send this header, but never display the password.
const AUTHORIZATION: &str = "Basic b3BzOnMzY3IgdA==";
const PASSWORD: &str = "s3cr";

/// A web server that requires authorization, and records each request's path and `Authorization` header. It runs until the process
/// exits.
struct Web {
    port: u16,
    requests: Arc<Mutex<Vec<(String, String)>>>,
}

impl Web {
    fn start() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let (port, requests) = (listener.local_addr()?.port(), Arc::default());
        let log = Arc::clone(&requests);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // Ignore clients that disconnect.
                let _ = answer(stream, &log);
            }
        });
        Ok(Self { port, requests })
    }

    fn url(&self, path: &str) -> String {
        format!("http://ops:{PASSWORD}%20t@127.0.0.1:{}{path}", self.port)
    }

    /// Returns the last `Authorization` header received for `path`.
    fn sent(&self, path: &str) -> Option<String> {
        let requests = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        requests.iter().rev().find(|(p, _)| p == path).map(|(_, sent)| sent.clone())
    }
}

fn answer(mut stream: TcpStream, log: &Mutex<Vec<(String, String)>>) -> Result<()> {
    let (mut path, mut sent, mut length) = (String::new(), String::new(), 0);
    let mut reader = BufReader::new(stream.try_clone()?);
    for line in std::io::BufRead::lines(&mut reader) {
        let line = line?;
        match line.split_once(": ") {
            _ if line.is_empty() => break,
            Some(("Authorization", value)) => sent = value.to_owned(),
            Some(("Content-Length", value)) => length = value.parse()?,
            None => path = line.split(' ').nth(1).unwrap_or_default().to_owned(),
            Some(_) => {}
        }
    }
    std::io::copy(&mut std::io::Read::take(reader, length), &mut std::io::sink())?;
    let status = if sent.is_empty() { "401 Unauthorized" } else { "200 OK" };
    log.lock().unwrap_or_else(PoisonError::into_inner).push((path, sent));
    Ok(write!(stream, "HTTP/1.1 {status}\r\nContent-Length: 2\r\n\r\nok")?)
}

#[test]
fn passwords_of_urls_are_sent_and_shown_nowhere() -> Result<()> {
    let web = Web::start()?;
    let mut cluster = Cluster::new(1, 0)?;
    let file = cluster.dir().join("checks.json");
    // Nothing listens on port 1, which produces errors that include the URL.
    let (url, closed) = (web.url("/file"), web.url("/closed").replace(&web.port.to_string(), "1"));
    let watch = |path: &str| {
        serde_json::json!({
            "type": "key", "key": "k", "handler_type": "http", "http_handler_config": { "path": path },
        })
    };
    let config = serde_json::json!({
        "log_level": "TRACE",
        "checks": [
            { "id": "file", "name": "file", "http": url, "interval": "1s" },
            { "id": "closed", "name": "closed", "http": closed, "interval": "1s" },
        ],
        "watches": [watch(&web.url("/watch")), watch(&closed)],
    });
    std::fs::write(&file, config.to_string())?;
    let node = cluster.node_mut("server1")?;
    node.args = ["-bootstrap-expect=1", "-config-file", &file.display().to_string()].map(String::from).into();
    cluster.start()?;
    cluster.wait_formed(1)?;
    let node = cluster.node("server1")?;
    ensure!(node.call("PUT", "/v1/kv/k", "x").status == 200);
    let check = serde_json::json!({ "Name": "api", "HTTP": web.url("/api"), "Interval": "1s" });
    ensure!(node.call("PUT", "/v1/agent/check/register", &check.to_string()).status == 200);

    let outputs = || {
        let checks = node.get("/v1/agent/checks")?;
        let output = |id: &str| Some((checks[id]["Status"].as_str()?, checks[id]["Output"].as_str()?));
        let all = [output("file")?, output("api")?, output("closed")?];
        let done = all[0].0 == "passing" && all[1].0 == "passing" && !all[2].1.is_empty();
        done.then(|| all.map(|(_, output)| output.to_owned()))
    };
    let (outputs, _) = wait_for("passing checks", outputs)?;
    for path in ["/file", "/api", "/watch"] {
        let (sent, _) = wait_for(path, || web.sent(path))?;
        ensure!(sent == AUTHORIZATION, "{path}: {sent:?}");
    }
    wait_for("a failed handler", || node.log().contains("a watch handler failed").then_some(()))?;
    ensure!(outputs[2].contains("http://ops:***@127.0.0.1:1/closed"), "{outputs:?}");
    let texts = [outputs.concat(), node.log(), node.call("GET", "/v1/agent/self", "").body];
    for text in texts {
        let shown = text.lines().find(|line| line.contains(PASSWORD));
        ensure!(shown.is_none(), "{shown:?}");
    }
    Ok(())
}
