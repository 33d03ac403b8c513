//! The Docker check: runs a command in a container through the Engine API.

use super::outcome::Outcome;
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use local::tail_output;
use outbound::{
    Tail, dial,
    wire::{Stream, io_text, read, send},
};
use platform::{
    Os,
    socket::{connect_named_pipe, unix::UnixStream},
};
use std::path::PathBuf;
use types::definition::CheckDefinition;

const SOCKET: &str = "/var/run/docker.sock";
const PIPE: &str = "//./pipe/docker_engine";
/// Maximum size in bytes of an API response, other than command output.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

enum Address {
    Unix(PathBuf),
    Pipe(String),
    Tcp(String),
    Unsupported(String),
}

pub(super) struct Engine(Address);

impl Engine {
    /// `host` is the value of `DOCKER_HOST`: `unix://<path>`, `npipe://<name>` or `tcp://<host:port>`.
    pub(super) fn new(host: Option<&str>) -> Self {
        Self(match host {
            None | Some("") if Os::CURRENT == Os::Windows => Address::Pipe(PIPE.into()),
            None | Some("") => Address::Unix(SOCKET.into()),
            Some(h) => match h.split_once("://") {
                Some(("unix", path)) => Address::Unix(path.into()),
                Some(("npipe", name)) => Address::Pipe(name.into()),
                Some(("tcp" | "http", target)) => Address::Tcp(target.trim_end_matches('/').to_owned()),
                _ => Address::Unsupported(h.to_owned()),
            },
        })
    }

    pub(super) async fn probe(&self, c: &CheckDefinition, limit: usize) -> Outcome {
        match self.exec(c, limit).await {
            Err(text) => Outcome::critical(text),
            Ok((0, output)) => Outcome::passing(output),
            Ok((1, output)) => Outcome::warning(output),
            Ok((_, output)) => Outcome::critical(output),
        }
    }

    async fn exec(&self, c: &CheckDefinition, limit: usize) -> Result<(i64, String), String> {
        let script: Vec<&str> = c.script_args.iter().map(|a| a.as_str()).collect();
        let command: Vec<&str> = match script.as_slice() {
            [line] if !c.shell.is_empty() => vec![c.shell.as_str(), "-c", line],
            words => words.to_vec(),
        };
        let body = serde_json::json!({ "AttachStdout": true, "AttachStderr": true, "Cmd": command });
        let created =
            self.call(Method::POST, &format!("/containers/{}/exec", c.docker_container_id), &body).await?;
        let id = serde_json::from_slice::<serde_json::Value>(&created)
            .ok()
            .and_then(|v| v.get("Id").and_then(|id| id.as_str()).map(str::to_owned))
            .ok_or("the docker engine answered without an exec id")?;
        let start = serde_json::json!({ "Detach": false, "Tty": false });
        let mut output = Output::new(limit);
        let (_connection, mut body) =
            self.send_request(Method::POST, &format!("/exec/{id}/start"), &start).await?.into_parts();
        // Ignore stream errors, because only the exit code determines the status.
        while let Some(Ok(frame)) = body.frame().await {
            output.push(frame.data_ref().map_or(&[], |data| &data[..]));
        }
        let state = self.call(Method::GET, &format!("/exec/{id}/json"), &serde_json::Value::Null).await?;
        let code = serde_json::from_slice::<serde_json::Value>(&state)
            .ok()
            .and_then(|v| v.get("ExitCode").and_then(serde_json::Value::as_i64))
            .ok_or("the docker engine answered without an exit code")?;
        Ok((code, output.text()))
    }

    async fn connect(&self) -> Result<Stream, String> {
        match &self.0 {
            Address::Pipe(name) => match connect_named_pipe(name).await {
                Ok(stream) => Ok(Box::pin(stream)),
                Err(e) => Err(format!("cannot reach the docker engine at npipe://{name}: {e}")),
            },
            Address::Unix(path) => {
                let stream = UnixStream::connect(path).await.map_err(|e| {
                    format!("cannot reach the docker engine at unix://{}: {}", path.display(), io_text(&e))
                })?;
                Ok(Box::pin(stream))
            }
            Address::Tcp(target) => {
                let failed = |e| format!("cannot reach the docker engine at tcp://{target}: {e}");
                let (host, port) = dial::host_port("tcp", target).map_err(failed)?;
                dial::tcp(host, port).await.map_err(failed)
            }
            Address::Unsupported(host) => Err(format!("unsupported docker host {host:?}")),
        }
    }

    async fn call(&self, method: Method, path: &str, body: &serde_json::Value) -> Result<Bytes, String> {
        // The response parts own the connection, so keep them until the body is read.
        let (_connection, body) = self.send_request(method, path, body).await?.into_parts();
        let bytes =
            Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map_err(|e| format!("docker: {e}"))?;
        Ok(bytes.to_bytes())
    }

    async fn send_request(
        &self,
        method: Method,
        path: &str,
        body: &serde_json::Value,
    ) -> Result<Response<Incoming>, String> {
        let stream = self.connect().await?;
        let body = if body.is_null() { Bytes::new() } else { Bytes::from(body.to_string()) };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, "docker")
            .header(header::CONTENT_TYPE, "application/json")
            .body(Full::new(body))
            .map_err(|e| format!("docker: {e}"))?;
        let response = send(stream, request).await.map_err(|e| format!("docker: {e}"))?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let (_connection, body) = response.into_parts();
        let mut tail = Tail::new(512);
        read(body, &mut tail).await;
        let text = String::from_utf8_lossy(tail.bytes()).into_owned();
        Err(match status {
            StatusCode::NOT_FOUND => format!("docker: no such container: {text}"),
            _ => format!("docker: {status}: {text}"),
        })
    }
}

/// Keeps the tail of a command's multiplexed output. Each frame header has a stream type byte, three padding bytes and a 4-byte
/// length.
struct Output {
    tail: Tail,
    /// The partially received frame header.
    head: Vec<u8>,
    /// Payload bytes remaining in the current frame.
    left: usize,
}

impl Output {
    fn new(limit: usize) -> Self {
        Self { tail: Tail::new(limit), head: Vec::new(), left: 0 }
    }

    fn push(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            if self.left > 0 {
                let (frame, rest) = bytes.split_at(self.left.min(bytes.len()));
                self.tail.push(frame);
                self.left -= frame.len();
                bytes = rest;
                continue;
            }
            let (head, rest) = bytes.split_at((8 - self.head.len()).min(bytes.len()));
            self.head.extend_from_slice(head);
            bytes = rest;
            if let [_kind, _, _, _, a, b, c, d] = self.head[..] {
                self.left = u32::from_be_bytes([a, b, c, d]) as usize;
                self.head.clear();
            }
        }
    }

    fn text(mut self) -> String {
        let total = self.tail.total();
        tail_output(self.tail.bytes(), total, String::from_utf8_lossy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_reassembled_across_reads() {
        let sent = [1, 0, 0, 0, 0, 0, 0, 2, b'a', b'b', 2, 0, 0, 0, 0, 0, 0, 9, b'c'];
        for size in 1..=sent.len() {
            let mut output = Output::new(100);
            sent.chunks(size).for_each(|piece| output.push(piece));
            assert_eq!(output.text(), "abc", "{size}");
        }
    }

    #[tokio::test]
    async fn an_unreachable_engine_gives_a_clear_error() {
        let c = CheckDefinition {
            script_args: vec!["true".into()],
            docker_container_id: "x".into(),
            ..Default::default()
        };
        let found = Engine::new(Some("unix:///nowhere/docker.sock")).probe(&c, 100).await;
        assert!(found.output.starts_with("cannot reach the docker engine at unix:///nowhere"), "{found:?}");
        let found = Engine::new(Some("npipe://x")).probe(&c, 100).await;
        assert!(found.output.contains("npipe://x: a named pipe is not supported on Linux"), "{found:?}");
        let found = Engine::new(Some("ssh://x")).probe(&c, 100).await;
        assert_eq!(found.output, "unsupported docker host \"ssh://x\"");
    }
}
