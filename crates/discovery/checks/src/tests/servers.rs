//! Test servers for probes, on ephemeral ports.

use bytes::Bytes;
use http_body_util::Full;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use rustls_pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use std::{convert::Infallible, sync::Arc};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

/// A test server that stops when dropped.
pub(crate) struct Target {
    pub(crate) port: u16,
    _tasks: JoinSet<()>,
}

async fn serve<F, Fut>(each: F) -> Target
where
    F: Fn(TcpStream) -> Fut + Send + 'static,
    Fut: Future<Output = ()> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        let mut open = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            open.spawn(each(stream));
        }
    });
    Target { port, _tasks: tasks }
}

pub(crate) async fn web() -> Target {
    serve(|stream| async move {
        let answer = service_fn(|request: http::Request<hyper::body::Incoming>| async move {
            use http_body_util::BodyExt as _;
            let (parts, body) = request.into_parts();
            let body = body.collect().await.unwrap().to_bytes();
            let header = |n: &str| parts.headers.get(n).map_or("", |v| v.to_str().unwrap()).to_owned();
            let response = http::Response::builder();
            let response = match parts.uri.path() {
                "/busy" => response.status(429).body(Full::new(Bytes::from("slow down"))),
                "/gone" => response.status(404).body(Full::new(Bytes::from("no"))),
                "/moved" => response.status(302).header("location", "/ok").body(Full::default()),
                "/loop" => response.status(302).header("location", "loop").body(Full::default()),
                "/long" => response.body(Full::new(Bytes::from("0123456789"))),
                "/large" => response.body(Full::new(Bytes::from("x".repeat(4 << 20) + "end"))),
                "/echo" => response.body(Full::new(Bytes::from(format!(
                    "{} {} {} {} {} {}",
                    parts.method,
                    header("user-agent"),
                    header("accept"),
                    header("host"),
                    header("x-a"),
                    String::from_utf8_lossy(&body)
                )))),
                "/authorization" => response.body(Full::new(Bytes::from(header("authorization")))),
                "/hang" => std::future::pending().await,
                _ => response.body(Full::new(Bytes::from("\"fine\""))),
            };
            Ok::<_, Infallible>(response.unwrap())
        });
        let _ =
            hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), answer).await;
    })
    .await
}

/// Sends `response` after a request arrives, or immediately if `respond_early` is set. With `keep_open`, it leaves the connection
/// open.
pub(crate) async fn raw(response: &'static [u8], respond_early: bool, keep_open: bool) -> Target {
    serve(move |mut stream| async move {
        if !respond_early {
            head(&mut stream).await;
        }
        stream.write_all(response).await.unwrap();
        if keep_open {
            std::future::pending::<()>().await;
        }
        stream.shutdown().await.unwrap();
        // Drain the request, because closing with unread data would reset the connection.
        let _ = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
    })
    .await
}

async fn head(stream: &mut TcpStream) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    String::from_utf8(head).unwrap()
}

/// A proxy that forwards every request to the local `port`, and records the requests in `log`.
pub(crate) async fn proxy(port: u16, log: Arc<Mutex<Vec<String>>>) -> Target {
    serve(move |mut stream| {
        let log = Arc::clone(&log);
        async move {
            let asked = head(&mut stream).await;
            log.lock().push(asked.clone());
            let mut service = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            if asked.starts_with("CONNECT ") {
                stream.write_all(b"HTTP/1.1 200 Connection established\r\n\r\n").await.unwrap();
            } else {
                service.write_all(asked.as_bytes()).await.unwrap();
            }
            let _ = tokio::io::copy_bidirectional(&mut stream, &mut service).await;
        }
    })
    .await
}

/// An HTTP/2-only TLS server for `localhost` that echoes the requested host. Also returns its certificate.
pub(crate) async fn web2() -> (Target, String) {
    secure(&[b"h2"], |stream| async move {
        let answer = service_fn(|request: http::Request<hyper::body::Incoming>| async move {
            let host = request.uri().authority().unwrap().to_string();
            Ok::<_, Infallible>(http::Response::new(Full::new(Bytes::from(host))))
        });
        let _ = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
            .serve_connection(TokioIo::new(stream), answer)
            .await;
    })
    .await
}

/// A TLS listener for `localhost`, and its certificate.
pub(crate) async fn tls() -> (Target, String) {
    secure(&[], |_stream| async {}).await
}

async fn secure<F, Fut>(protocols: &[&[u8]], each: F) -> (Target, String)
where
    F: Fn(tokio_rustls::server::TlsStream<TcpStream>) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = ()> + Send + 'static,
{
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let pem = made.cert.pem();
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(made.signing_key.serialize_der()));
    let provider = Arc::new(tls::ring_provider());
    let mut config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key)
        .unwrap();
    config.alpn_protocols = protocols.iter().map(|p| p.to_vec()).collect();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let target = serve(move |stream| {
        let (acceptor, each) = (acceptor.clone(), each.clone());
        async move {
            if let Ok(session) = acceptor.accept(stream).await {
                each(session).await;
            }
        }
    })
    .await;
    (target, pem)
}

/// A gRPC health server. The service `bad` is not serving, and `none` is unknown.
pub(crate) async fn grpc() -> Target {
    serve(|stream| async move {
        let Ok(mut connection) = h2::server::handshake(stream).await else { return };
        while let Some(Ok((request, mut respond))) = connection.accept().await {
            let mut body = request.into_body();
            let mut message = Vec::new();
            while let Some(Ok(data)) = body.data().await {
                message.extend_from_slice(&data);
            }
            let service = String::from_utf8_lossy(message.get(7..).unwrap_or(&[])).into_owned();
            let response = http::Response::builder().header("content-type", "application/grpc");
            if service == "none" {
                let response = response.header("grpc-status", "5").header("grpc-message", "unknown service");
                respond.send_response(response.body(()).unwrap(), true).unwrap();
                continue;
            }
            let status = if service == "bad" { 2 } else { 1 };
            let mut stream = respond.send_response(response.body(()).unwrap(), false).unwrap();
            stream.send_data(Bytes::copy_from_slice(&[0, 0, 0, 0, 2, 8, status]), false).unwrap();
            let mut trailers = http::HeaderMap::new();
            trailers.insert("grpc-status", "0".parse().unwrap());
            stream.send_trailers(trailers).unwrap();
        }
    })
    .await
}
