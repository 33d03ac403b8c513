//! HTTP checks against servers that respond early, bend the protocol or sit behind proxies.

use super::{config, servers};
use crate::{Environment, probe::Prober};
use local::ProbeKind;
use outbound::{Client, Request};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use types::definition::CheckDefinition;

async fn run(environment: &Environment, c: &CheckDefinition) -> (&'static str, String) {
    let found = Prober::new(&config(), environment.clone()).probe(ProbeKind::Http, c, 4096).await;
    (found.status, found.output)
}

fn http(url: String) -> CheckDefinition {
    CheckDefinition { http: url.into(), timeout: Duration::from_secs(20), ..Default::default() }
}

async fn check_result(answer: &'static [u8], hasty: bool) -> (&'static str, String) {
    let t = servers::raw(answer, hasty, false).await;
    run(&Environment::default(), &http(format!("http://127.0.0.1:{}/", t.port))).await
}

#[tokio::test]
async fn the_status_decides_regardless_of_response_framing() {
    for answer in [
        &b"HTTP/1.0 200 OK\r\n\r\nok"[..],
        b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nok",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\nzz\r\n",
        b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.1 200 OK\r\n\r\nok",
        b"HTTP/1.1 200 OK\r\nX-A: a\r\n b\r\nx-b : 1\r\nno header\r\ncontent-length: 2\r\n\r\nok",
        b"HTTP/1.1 200 OK\nContent-Length: 2\n\nok",
    ] {
        let (status, output) = check_result(answer, false).await;
        let sent = String::from_utf8_lossy(answer);
        assert!(status == "passing" && output.ends_with("200 OK Output: ok"), "{sent:?}: {output}");
        assert_eq!(check_result(answer, true).await.0, "passing", "before it is asked: {sent:?}");
    }
    assert_eq!(check_result(b"HTTP/1.1 503 Busy\r\nContent-Length: 9\r\n\r\nno", false).await.0, "critical");
    assert_eq!(check_result(b"", false).await.0, "critical");
    assert_eq!(check_result(b"SSH-2.0-x\r\n", true).await.0, "critical");
}

#[tokio::test]
async fn long_heads_are_read() {
    let mut many = "HTTP/1.1 200 ".to_owned() + &"very ".repeat(4000) + "OK\r\n";
    (0..900).for_each(|i| many += &format!("X-{i}: 1\r\n"));
    let (status, output) = check_result((many + "\r\nok").leak().as_bytes(), false).await;
    assert!(status == "passing" && output.ends_with("OK Output: ok"), "{status}");
}

#[tokio::test]
async fn an_endless_body_is_truncated() {
    let t = servers::raw(b"HTTP/1.1 200 OK\r\n\r\ndata: 1\n", false, true).await;
    let c = http(format!("http://127.0.0.1:{}/", t.port));
    let c = CheckDefinition { timeout: Duration::from_secs(2), ..c };
    let (status, output) = run(&Environment::default(), &c).await;
    assert!(status == "passing" && output.ends_with("data: 1\n"), "{output}");
}

#[tokio::test]
async fn a_full_response_is_read_verbatim_or_rejected() {
    let (t, client) = (servers::web().await, Client::new(&Environment::default()));
    let get = |url: String| Request { url: url.into(), ..Request::default() };
    let url = |path: &str| get(format!("http://127.0.0.1:{}{path}", t.port));
    let found = client.fetch(&url("/long"), 10).await.unwrap();
    assert_eq!((found.status, &*found.content_type, &*found.body), (200, "", "0123456789"));
    assert_eq!(client.fetch(&url("/moved"), 10).await.unwrap().status, 302, "nobody else is asked");
    let why = |e: &str| format!("Get \"http://127.0.0.1:{}{e}", t.port);
    assert_eq!(
        client.fetch(&url("/long"), 9).await.unwrap_err().to_string(),
        why("/long\": the response is longer than 9 bytes")
    );
    let slow = Request { timeout: Duration::from_millis(20), ..url("/hang") };
    assert_eq!(
        client.fetch(&slow, 9).await.unwrap_err().to_string(),
        why("/hang\": context deadline exceeded")
    );
    for (sent, wanted) in [
        (&b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nok"[..], "the response is truncated"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n\xff", "not valid UTF-8"),
    ] {
        let t = servers::raw(sent, false, false).await;
        let why =
            client.fetch(&get(format!("http://127.0.0.1:{}/", t.port)), 100).await.unwrap_err().to_string();
        assert!(why.contains(wanted), "{why}");
    }
}

#[tokio::test]
async fn passwords_are_sent_and_not_shown() {
    let t = servers::web().await;
    let secret = |path: &str| http(format!("http://ops:pa%20ss@127.0.0.1:{}{path}", t.port));
    let (_, output) = run(&Environment::default(), &secret("/authorization")).await;
    assert!(output.ends_with("Output: Basic b3BzOnBhIHNz"), "{output}");
    assert!(output.starts_with(&format!("HTTP GET http://ops:***@127.0.0.1:{}/auth", t.port)), "{output}");
    for c in [
        secret("/loop"),
        CheckDefinition { timeout: Duration::from_millis(20), ..secret("/hang") },
        http("http://ops:pa%20ss@127.0.0.1:1/".into()),
        http("http://ops:pa%20ss@127.0.0.1:port/".into()),
        http("ftp://ops:pa%20ss@127.0.0.1/".into()),
    ] {
        let (status, output) = run(&Environment::default(), &c).await;
        assert!(status == "critical" && !output.contains("pa%20ss") && !output.contains("pa ss"), "{output}");
        let request =
            Request { url: c.http, timeout: c.timeout, follow_redirects: true, ..Request::default() };
        let error =
            Client::new(&Environment::default()).fetch_tail(&request, 4096).await.unwrap_err().to_string();
        assert!(!error.contains("pa%20ss") && !error.contains("pa ss"), "{error}");
    }
}

#[tokio::test]
async fn http2_only_servers_are_supported() {
    let (t, _) = servers::web2().await;
    let mut c = http(format!("https://localhost:{}/x?y", t.port));
    c.tls_skip_verify = true;
    let (status, output) = run(&Environment::default(), &c).await;
    assert!(status == "passing" && output.ends_with(&format!("Output: localhost:{}", t.port)), "{output}");
    c.header = [("Host".into(), vec!["app.corp".into()]), ("Connection".into(), vec!["close".into()])].into();
    let (_, output) = run(&Environment::default(), &c).await;
    assert!(output.ends_with("Output: app.corp"), "{output}");
}

#[tokio::test]
async fn requests_go_through_the_proxies_of_the_environment() {
    let log = Arc::new(Mutex::new(Vec::new()));
    let (web, (web2, pem), grpc) = (servers::web().await, servers::web2().await, servers::grpc().await);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("ca.pem");
    std::fs::write(&file, pem).unwrap();
    let with = |port: u16| {
        Environment::read(|name| match name {
            "HTTP_PROXY" | "HTTPS_PROXY" => Some(format!("http://me:you@127.0.0.1:{port}")),
            "SSL_CERT_FILE" => file.to_str().map(str::to_owned),
            _ => None,
        })
    };
    let to_web = servers::proxy(web.port, log.clone()).await;
    let (status, output) = run(&with(to_web.port), &http("http://app.invalid/echo".into())).await;
    assert!(status == "passing" && output.contains(" app.invalid "), "{output}");
    let asked = log.lock().pop().unwrap();
    assert!(asked.starts_with("GET http://app.invalid/echo HTTP/1.1\r\n"), "{asked}");
    assert!(asked.contains("Proxy-Authorization: Basic bWU6eW91\r\n"), "{asked}");

    let to_web2 = servers::proxy(web2.port, log.clone()).await;
    let c = http("https://app.invalid:8443/".into());
    // The CA from `SSL_CERT_FILE` is trusted, but the certificate is for another name.
    assert_eq!(run(&with(to_web2.port), &c).await.0, "critical");
    let c = CheckDefinition { tls_server_name: "localhost".into(), ..c };
    let (status, output) = run(&with(to_web2.port), &c).await;
    assert!(status == "passing" && output.ends_with("Output: app.invalid:8443"), "{output}");
    let asked = log.lock().pop().unwrap();
    assert!(
        asked.starts_with("CONNECT app.invalid:8443 HTTP/1.1\r\n") && asked.contains("bWU6eW91"),
        "{asked}"
    );

    let to_grpc = servers::proxy(grpc.port, log.clone()).await;
    let c = CheckDefinition { grpc: "app.invalid:50051".into(), ..Default::default() };
    let found = Prober::new(&config(), with(to_grpc.port)).probe(ProbeKind::Grpc, &c, 99).await;
    assert_eq!(found.output, "gRPC check app.invalid:50051: success");
    assert!(log.lock().pop().unwrap().starts_with("CONNECT app.invalid:50051 "));

    // Requests to the local host bypass the proxy.
    log.lock().clear();
    let here = http(format!("http://localhost:{}/ok", web.port));
    assert_eq!(run(&with(1), &here).await.0, "passing");
    assert!(log.lock().is_empty());
}
