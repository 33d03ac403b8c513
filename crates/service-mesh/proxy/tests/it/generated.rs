//! Fuzz tests with generated and corrupted HTTP/1 byte streams. Whatever a client sends, the application must receive only unambiguously
//! framed requests that the access rules allow. `PRAETOR_PROXY_STREAMS` sets the number of streams, and `PRAETOR_SEED` the seed.

use crate::rig::{Rig, TIMEOUT, forwarding};
use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};
use serde_json::json;
use std::sync::Arc;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::UnixStream,
    task::JoinSet,
    time::timeout,
};

const HIDDEN: &str = "GET /admin HTTP/1.1\r\nHost: a\r\n\r\n";
const SEGMENTS: [&str; 14] =
    ["/", "/", "/a", "admin", "/admin", "%61dmin", "/..", "/%2e%2E", "\\", "/.", "%", "?", "#", "%2f"];
const HEADERS: [&str; 18] = [
    "Host: b",
    "Content-Length: 0",
    "Content-Length: 5",
    "Content-Length : 5",
    "Content-Length: 5, 5",
    "Transfer-Encoding: chunked",
    "Transfer-Encoding: xchunked",
    "Transfer-Encoding:\tchunked\r\n ",
    "Transfer-Encoding: identity, chunked",
    "Connection: content-length, transfer-encoding, host",
    "Connection: upgrade\r\nUpgrade: websocket",
    "Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AA",
    "Expect: 100-continue",
    "Trailer: x-forwarded-client-cert",
    "X-Forwarded-Client-Cert: forged",
    "X: a\nX-Forwarded-Client-Cert: forged",
    "X: a\rb",
    "TE: trailers",
];

fn generate(rng: &mut SmallRng) -> Vec<u8> {
    let mut out = String::new();
    for _ in 0..rng.random_range(1..4) {
        let (segments, headers) = (rng.random_range(0..5), rng.random_range(0..3));
        let path: String = (0..segments).map(|_| *SEGMENTS.choose(rng).unwrap()).collect();
        let start =
            ["GET /", "POST /", "POST /", "HEAD /", "GET http://a/", "GET http://a"].choose(rng).unwrap();
        let (framing, body) = match rng.random_range(0..4) {
            0 => (format!("Content-Length: {}\r\n", HIDDEN.len()), HIDDEN.to_owned()),
            1 => {
                let end = ["\r\n", "X-Forwarded-Client-Cert: forged\r\n\r\n"].choose(rng).unwrap();
                (
                    "Transfer-Encoding: chunked\r\n".to_owned(),
                    format!("{:x};x\r\n{HIDDEN}\r\n0\r\n{end}", HIDDEN.len()),
                )
            }
            2 => (String::new(), HIDDEN.to_owned()),
            _ => Default::default(),
        };
        let headers: String = (0..headers).flat_map(|_| [HEADERS.choose(rng).unwrap(), "\r\n"]).collect();
        out += &format!("{start}{path} HTTP/1.1\r\nHost: a\r\n{headers}{framing}\r\n{body}");
    }
    let mut bytes = out.into_bytes();
    for _ in 0..rng.random_range(0..6_u8).saturating_sub(3) {
        let at = rng.random_range(0..bytes.len());
        bytes.splice(at..=at, b"\r\n \0:;,0\xff\t".sample(rng, at % 3).copied());
    }
    bytes
}

async fn line(stream: &mut BufReader<UnixStream>) -> Option<String> {
    let mut bytes = Vec::new();
    stream.read_until(b'\n', &mut bytes).await.ok()?;
    bytes.ends_with(b"\n").then(|| String::from_utf8_lossy(&bytes).to_lowercase())
}

/// Reads one request more strictly than any server. `None` if the connection ends first.
async fn strict_request(stream: &mut BufReader<UnixStream>) -> Option<Result<(), String>> {
    let mut head = vec![line(stream).await?];
    while head[head.len() - 1] != "\r\n" {
        head.push(line(stream).await?);
    }
    let values = |name: &str| {
        head.iter()
            .filter_map(|l| l.strip_prefix(name)?.strip_prefix(": ")?.strip_suffix("\r\n"))
            .collect::<Vec<_>>()
    };
    let [_, target, "http/1.1\r\n"] = head[0].split(' ').collect::<Vec<_>>()[..] else {
        return Some(Err(head.concat()));
    };
    let path = target.split('?').next()?;
    let is_plain = head.iter().all(|l| {
        l.strip_suffix("\r\n").is_some_and(|l| !l.contains(['\r', '\0']) && !l.starts_with([' ', '\t']))
    }) && path.starts_with('/')
        && !["/admin", "/%61"].iter().any(|start| path.starts_with(start))
        && !["//", "\\", "%2f", "%2e", "#"].iter().any(|part| path.contains(part))
        && !path.split('/').any(|segment| segment == "..")
        && values("host").len() == 1
        && values("x-forwarded-client-cert").is_empty()
        && values("upgrade").iter().all(|protocol| *protocol == "websocket");
    let mut length = match (&values("content-length")[..], &values("transfer-encoding")[..]) {
        ([], []) if is_plain => 0,
        ([length], []) if is_plain && length.bytes().all(|b| b.is_ascii_digit()) => length.parse().unwrap(),
        ([], ["chunked"]) if is_plain => u64::MAX,
        _ => return Some(Err(head.concat())),
    };
    while length == u64::MAX {
        let size = line(stream).await?;
        let Ok(size) = usize::from_str_radix(size.trim_end(), 16) else { return Some(Err(size)) };
        let mut chunk = vec![0; size + 2];
        stream.read_exact(&mut chunk).await.ok()?;
        if !chunk.ends_with(b"\r\n") {
            return Some(Err(format!("a chunk or trailer: {chunk:?}")));
        }
        length = if size == 0 { 0 } else { length };
    }
    (tokio::io::copy(&mut stream.take(length), &mut tokio::io::sink()).await.ok()? == length)
        .then_some(Ok(()))
}

#[tokio::test]
async fn no_byte_stream_gets_a_request_past_the_rules() {
    let number = |name, default| std::env::var(name).map_or(default, |text: String| text.parse().unwrap());
    let (rig, seed, streams) = (Rig::new(), number("PRAETOR_SEED", 1), number("PRAETOR_PROXY_STREAMS", 1500));
    let admin = json!({ "when": { "Path": { "Prefix": ["/admin", true] } }, "allow": false });
    let rule = json!({ "source": "Plaintext", "decision": { "Conditional": { "permissions": [admin] } } });
    let mut chain = forwarding(json!({ "to": { "Cluster": "app" } }));
    let http = &mut chain["handler"]["Http"];
    http["routes"]["Inline"]["hosts"][0]["intentions"] =
        json!({ "rules": { "default": true, "rules": [rule] } });
    http["filters"] = json!(["Intentions"]);
    http["normalize"] =
        json!({ "path": true, "merge_slashes": true, "escaped_slashes": "UnescapeAndForward" });
    rig.apply(json!([rig.cluster("app", json!({})), rig.listener("in", json!([chain]))])).await;

    let (listener, seen) = (rig.listen("app"), Arc::new(Mutex::new(Vec::new())));
    let record = seen.clone();
    rig.tasks.spawn("application", async move {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            let (mut stream, record) = (BufReader::new(stream), record.clone());
            connections.spawn(async move {
                while let Some(request) = strict_request(&mut stream).await {
                    record.lock().push(request);
                    let _ = stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await;
                }
            });
        }
    });
    let (mut rng, mut forwarded) = (SmallRng::seed_from_u64(seed), 0);
    for _ in 0..streams {
        let (bytes, mut client) = (generate(&mut rng), rig.connect("in").await);
        // Append a request that the access rules deny. While it is in the proxy's buffer, the proxy does not treat the client's EOF as a
        // cancellation of the earlier requests.
        client.write_all(&[&bytes[..], HIDDEN.as_bytes()].concat()).await.unwrap();
        client.shutdown().await.unwrap();
        let _ = timeout(TIMEOUT, client.read_to_end(&mut Vec::new())).await.unwrap();
        for request in seen.lock().drain(..) {
            assert_eq!(request, Ok(()), "seed {seed}: {}", bytes.escape_ascii());
            forwarded += 1;
        }
    }
    // Guard against a vacuous run: about one request is forwarded for every two generated byte streams, depending on the seed.
    assert!(forwarded > streams / 3 && rig.stat("rbac.denied") > streams / 20, "{forwarded}");
    timeout(TIMEOUT, rig.proxy.idle()).await.unwrap();
    assert!(!rig.tasks.shutdown().is_triggered(), "a task panicked");
}
