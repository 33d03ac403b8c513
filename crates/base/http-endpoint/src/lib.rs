//! A small HTTP/1 server for metrics, probes and callbacks. It serves one request per connection, and ignores request bodies.

use futures_util::{StreamExt as _, stream};
use http::{HeaderValue, StatusCode, header};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::{convert::Infallible, future::ready, time::Duration};
use tokio::{
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

/// Maximum concurrent connections per listener. Further connections wait in the backlog.
const CONNECTIONS_MAX: usize = 16;
const HEAD_BYTES_MAX: usize = 64 << 10;
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);
const ACCEPT_RETRY: Duration = Duration::from_secs(1);

/// The content type of plain text.
pub const TEXT: &str = "text/plain; charset=utf-8";

/// A request whose body has not been read.
pub type Request = http::Request<Incoming>;
/// A response with a text body.
pub type Response = http::Response<String>;

/// Builds a response.
pub fn response(status: StatusCode, content_type: &'static str, body: impl Into<String>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Serves connections until `is_done` returns true. `is_done` is checked whenever a connection closes.
pub async fn serve_until(
    listener: &TcpListener,
    handler: impl Fn(Request) -> Response,
    is_done: impl Fn() -> bool,
) {
    let connections =
        stream::poll_fn(|cx| listener.poll_accept(cx).map(Some)).map(async |accepted| match accepted {
            Ok((stream, _)) => serve_connection(stream, &handler).await,
            Err(_) => sleep(ACCEPT_RETRY).await,
        });
    connections.buffer_unordered(CONNECTIONS_MAX).any(|()| ready(is_done())).await;
}

/// Serves one request within a timeout. The client may close its sending half early, as `nc` does.
pub async fn serve_connection(stream: TcpStream, handler: impl Fn(Request) -> Response) {
    let _timed_out =
        timeout(CONNECTION_TIMEOUT, serve(stream, true, |request| ready(handler(request)))).await;
}

/// Serves one request with a handler that may wait. The handler is cancelled if the client disconnects.
pub async fn serve_connection_async<F: Future<Output = Response>>(
    stream: TcpStream,
    handler: impl Fn(Request) -> F,
) {
    serve(stream, false, handler).await;
}

async fn serve<F: Future<Output = Response>>(
    stream: TcpStream,
    half_close: bool,
    handler: impl Fn(Request) -> F,
) {
    let service = service_fn(|request| futures_util::FutureExt::map(handler(request), Ok::<_, Infallible>));
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    builder.keep_alive(false).half_close(half_close).max_buf_size(HEAD_BYTES_MAX);
    // Ignore errors: a malformed or abandoned request affects only its own client.
    let _ = builder.serve_connection(TokioIo::new(stream), service).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    #[tokio::test]
    async fn idle_and_malformed_connections_do_not_block_a_request() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let is_done = Cell::new(false);
        let handler = |request: Request| {
            is_done.set(true);
            response(StatusCode::OK, TEXT, request.uri().path())
        };
        let send = async |request: &str| {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(request.as_bytes()).await.unwrap();
            stream.shutdown().await.unwrap();
            let mut text = String::new();
            stream.read_to_string(&mut text).await.unwrap();
            text
        };
        let client = async {
            let idle = TcpStream::connect(address).await.unwrap();
            assert!(send("not HTTP\r\n\r\n").await.starts_with("HTTP/1.1 400"));
            assert!(
                idle.try_read(&mut [0]).is_err(),
                "the server waited for the idle connection to time out"
            );
            assert!(send("GET /last HTTP/1.1\r\n\r\n").await.ends_with("\r\n\r\n/last"));
        };
        tokio::join!(serve_until(&listener, handler, || is_done.get()), client);
    }
}
