//! Tests hyper against a client that splits its writes at arbitrary offsets.

use super::*;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use std::convert::Infallible;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Sends `requests` one after another, each in two writes split at byte offset `cut`. Returns a one-line summary of each request as hyper
/// parsed it.
async fn read(requests: &[&[u8]], cut: usize) -> String {
    let (mut client, server) = tokio::io::duplex(4 << 20);
    let (heads, line) = Heads::new(server, 1 << 20);
    let service = service_fn(move |request: Request<Incoming>| {
        let odd = line.requested(hyper::body::Body::size_hint(request.body()).exact()).unwrap_or_default();
        async move {
            let target = odd.target.as_ref().map_or_else(
                || request.uri().to_string(),
                |target| String::from_utf8_lossy(target).into_owned(),
            );
            let headers = request.headers().len() + odd.headers.len();
            let method = request.method().clone();
            let body = request.into_body().collect().await.map(|b| b.to_bytes()).unwrap_or_default();
            let text = format!("{method} {target:.40} {headers} {}\n", String::from_utf8_lossy(&body));
            Ok::<_, Infallible>(Response::new(Full::new(Bytes::from(text))))
        }
    });
    let serve = http1::Builder::new().half_close(true).serve_connection(TokioIo::new(heads), service);
    let ask = async {
        let mut answers = Vec::new();
        for request in requests {
            let (first, rest) = request.split_at(cut.min(request.len()));
            client.write_all(first).await.unwrap();
            // Yield so that the server reads this piece separately.
            tokio::task::yield_now().await;
            client.write_all(rest).await.unwrap();
            // Each response body ends with a newline.
            let before = answers.len();
            while answers.len() == before || answers.ends_with(b"\r\n") || !answers.ends_with(b"\n") {
                if client.read_buf(&mut answers).await.unwrap() == 0 {
                    break;
                }
            }
        }
        client.shutdown().await.unwrap();
        client.read_to_end(&mut answers).await.unwrap();
        String::from_utf8(answers).unwrap()
    };
    let (_ended, answers) = tokio::join!(serve, ask);
    let lines = answers
        .lines()
        .filter(|l| l.starts_with("GET ") || l.starts_with("PUT ") || l.starts_with("HTTP/1.1 4"));
    lines.collect::<Vec<_>>().join("\n")
}

fn requests() -> Vec<Vec<u8>> {
    let long = format!("GET /long?{} HTTP/1.1\r\n\r\n", "a".repeat(70_000));
    let many = format!("PUT /many HTTP/1.1\r\n{}Content-Length: 2\r\n\r\nhi", "X: y\r\n".repeat(150));
    vec![
        b"GET /plain HTTP/1.1\r\nA: b\r\n\r\n".to_vec(),
        b"PUT /\"odd\"?x=<1> HTTP/1.1\r\nContent-Length: 24\r\n\r\nGET /\"no\" HTTP/1.1\r\n\r\n--".to_vec(),
        long.into_bytes(),
        many.into_bytes(),
        b"GET /last HTTP/1.1\r\n\r\n".to_vec(),
    ]
}

#[tokio::test]
async fn requests_are_read_one_after_another() {
    let requests = requests();
    let requests: Vec<&[u8]> = requests.iter().map(Vec::as_slice).collect();
    let long = format!("GET /long?{} 0 ", "a".repeat(34));
    let taken = [
        "GET /plain 1 ",
        "PUT /\"odd\"?x=<1> 1 GET /\"no\" HTTP/1.1",
        &long,
        "PUT /many 151 hi",
        "GET /last 0 ",
    ];
    for cut in 0..100 {
        assert_eq!(read(&requests, cut).await, taken.join("\n"), "cut at {cut}");
    }
}

#[tokio::test]
async fn pipelined_requests_are_read_like_single_ones() {
    let odd = "GET /?\"2\" HTTP/1.1\r\n\r\n";
    for (first, taken) in [
        ("GET /1 HTTP/1.1\r\n\r\n", "GET /1 0 "),
        ("GET /?<1> HTTP/1.1\r\n\r\n", "GET /?<1> 0 "),
        ("PUT /1 HTTP/1.1\r\nContent-Length: 2\r\n\r\nhi\r\n", "PUT /1 1 hi"),
        ("PUT /1 HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n0\r\nA: b\r\n\r\n", "PUT /1 1 "),
        (
            "PUT /1 HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n2;a=1\r\nhi\r\n0A\r\n0123456789\r\n0\r\n\r\n",
            "PUT /1 1 hi0123456789",
        ),
    ] {
        let all = [first, odd, first, odd].concat();
        let expected = format!("{taken}\nGET /?\"2\" 0 \n{taken}\nGET /?\"2\" 0 ");
        for cut in 0..all.len() {
            assert_eq!(read(&[all.as_bytes()], cut).await, expected, "cut at {cut}");
        }
    }
}

#[tokio::test]
async fn chunk_extensions_are_limited_one_by_one() {
    for (extension, count, is_accepted) in
        [("a".repeat(1024), 40, true), ("a".repeat(20_000), 1, false), ("a\nb".into(), 1, false)]
    {
        let chunks = format!("1 ;{extension}\r\n;\r\n").repeat(count);
        let request = format!("PUT / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n{chunks}0;a\r\n\r\n");
        let body = ";".repeat(if is_accepted { count } else { 0 });
        for cut in 44..52 {
            assert_eq!(read(&[request.as_bytes()], cut).await, format!("PUT / 1 {body}"), "cut at {cut}");
        }
    }
}

#[test]
fn damaged_heads_break_nothing() {
    let sample = requests()[..2].concat();
    for at in 0..sample.len() {
        for byte in [0, b'\n', b'\r', b' ', b':', b'?', b'"', 0x16, 0xff] {
            let mut bytes = sample.clone();
            bytes[at] = byte;
            let _ = (
                lenient::classify(&bytes, 0),
                lenient::classify(&bytes[at..], 0),
                lenient::classify(&bytes, bytes.len()),
            );
            let _ = (lenient::reduce(&bytes), lenient::reduce(&bytes[at..]));
        }
    }
}
