//! Raw client bytes sent through the built-in proxy to an application.

use crate::fixture::{clock, from_json};
use http::{Request, Response};
use http_body_util::BodyExt as _;
use http_heads::Heads;
use hyper::{
    body::{Body as _, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use proxy::{Context, HostNetwork, Proxy};
use proxy_plan::Update;
use runtime::{RngSeed, Shutdown, Tasks};
use serde_json::json;
use std::{io, path::Path, sync::Arc};
use tokio::{
    io::AsyncWriteExt as _,
    net::{UnixListener, UnixStream},
};

/// A proxy configuration that forwards everything but `/admin` from the socket `in` to the socket `app`.
fn plan(directory: &Path) -> Update {
    let address = |name| json!({ "Unix": [directory.join(name), null] });
    let admin = json!({ "when": { "Path": { "Prefix": ["/admin", true] } }, "allow": false });
    let rule = json!({ "source": "Plaintext", "decision": { "Conditional": { "permissions": [admin] } } });
    let host = json!({
        "domains": ["*"],
        "routes": [{ "action": { "Forward": { "to": { "Cluster": "app" } } } }],
        "intentions": { "rules": { "default": true, "rules": [rule] } },
    });
    let http = json!({
        "routes": { "Inline": { "hosts": [host] } },
        "filters": ["Intentions"],
        "normalize": { "path": true, "merge_slashes": true, "escaped_slashes": "UnescapeAndForward" },
    });
    let resources = json!([
        { "Cluster": { "name": "app", "discovery": { "Static": address("app") } } },
        { "Listener": { "name": "in", "address": address("in"), "chains": [{ "handler": { "Http": http } }] } },
    ]);
    Update { changed: from_json(resources), removed: Vec::new() }
}

async fn application(request: Request<Incoming>, target: Option<Vec<u8>>) -> hyper::Result<Response<String>> {
    const IDENTITY: &str = "x-forwarded-client-cert";
    let (head, body) = request.into_parts();
    let target = target.map_or_else(|| head.uri.to_string(), |raw| String::from_utf8_lossy(&raw).into());
    assert!(target.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#'), "{target}");
    let path = target.split('?').next().unwrap_or_default().to_ascii_lowercase();
    assert!(!path.starts_with("/admin") && !path.starts_with("/%61"), "{head:?}");
    assert!(!["//", "\\", "/../", "/./", "%2f", "%2e"].iter().any(|part| path.contains(part)), "{head:?}");
    let count = |name| head.headers.get_all(name).iter().count();
    assert_eq!((count("host"), count(IDENTITY)), (1, 0), "{head:?}");
    assert!(count("content-length") + count("transfer-encoding") <= 1, "{head:?}");
    assert!(body.collect().await?.trailers().is_none_or(|trailers| !trailers.contains_key(IDENTITY)));
    Ok(Response::new("ok".to_owned()))
}

/// Sends `input` through the proxy and returns the start of the response.
async fn exchange(input: &[u8]) -> io::Result<Vec<u8>> {
    let (directory, tasks) = (tempfile::tempdir()?, Tasks::new(Shutdown::new()));
    let (listener, connections) = (UnixListener::bind(directory.path().join("app"))?, tasks.clone());
    tasks.spawn("application", async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (stream, line) = Heads::new(stream, 1 << 20);
            let application = move |mut request: Request<Incoming>| {
                let removed = line.requested(request.body().size_hint().exact());
                let target = removed.and_then(|removed| removed.restore(request.headers_mut()));
                application(request, target)
            };
            let served = http1::Builder::new()
                .max_headers(1000)
                .serve_connection(TokioIo::new(stream), service_fn(application));
            connections.spawn("connection", async {
                if let Err(error) = served.await {
                    assert!(!error.is_parse(), "{error}");
                }
            });
        }
    });
    let proxy = Proxy::new(Context {
        limits: proxy::Limits::default(),
        observer: None,
        tasks: tasks.clone(),
        workers: tokio::runtime::Handle::current(),
        clock: clock(),
        seed: RngSeed::fixed(1),
        network: Arc::new(HostNetwork),
        hostname: "n1".into(),
        environment: Arc::new(|_| None),
    });
    assert_eq!(proxy.apply(plan(directory.path())).await, []);
    let mut client = UnixStream::connect(directory.path().join("in")).await?;
    client.write_all(input).await?;
    // Keep the connection open for a while, because closing it cancels its requests. The proxy runs on this same thread, so yielding lets
    // it make progress.
    for _ in 0..32 {
        tokio::task::yield_now().await;
    }
    let mut response = Vec::with_capacity(1024);
    // An incomplete request gets no response.
    let _ = client.try_read_buf(&mut response);
    drop(client);
    proxy.idle().await;
    Ok(response)
}

/// Input: the bytes of an HTTP/1 or HTTP/2 connection. The application must receive only well-formed, normalized requests that the
/// intentions allow.
///
/// The client must be unable to forge its identity. The proxy must become idle once the client disconnects.
pub(super) fn proxy_request(input: &[u8]) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(exchange(input)).expect("the temporary directory can hold sockets");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn requests_reach_the_application() {
        for input in [
            &include_bytes!("../../corpus/proxy_request/chunked")[..],
            include_bytes!("../../corpus/proxy_request/http2"),
            include_bytes!("../../corpus/proxy_request/quotes-folds-and-extensions"),
        ] {
            assert!(String::from_utf8_lossy(&exchange(input).await.unwrap()).contains("ok"));
        }
    }
}
