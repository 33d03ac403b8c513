//! Snapshot restores that the agent must reject.

use anyhow::{Context, Result, ensure};
use harness::cluster::{Cluster, wait_for};
use std::{
    io::{Read, Write},
    net::TcpStream,
};

/// Sends a request with the first `sent` bytes of its body.
fn send(cluster: &Cluster, line: &str, body: &[u8], sent: usize) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(cluster.nodes[0].http())?;
    write!(stream, "{line} HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len())?;
    stream.write_all(&body[..sent])?;
    Ok(stream)
}

/// The status and body of the response.
fn response(mut stream: TcpStream) -> Result<(String, Vec<u8>)> {
    let mut response = Vec::new();
    stream.read_to_end(&mut response)?;
    let end = response.windows(4).position(|w| w == b"\r\n\r\n").context("no response")?;
    Ok((String::from_utf8_lossy(&response[9..12]).into_owned(), response.split_off(end + 4)))
}

#[test]
fn an_archive_with_correct_checksums_and_no_state_never_enters_the_log() -> Result<()> {
    let mut cluster = Cluster::new(1, 0)?;
    cluster.nodes[0].args = vec!["-bootstrap-expect=1".into()];
    cluster.start()?;
    cluster.wait_formed(1)?;
    let mut writer = archive::SnapshotWriter::begin(Vec::new(), &archive::Meta::new(1, 1, 4 << 20, 0), 0)?;
    writer.put(&vec![0; 4 << 20])?;
    let body = writer.finish()?;
    let mut stream = TcpStream::connect(cluster.nodes[0].http())?;
    write!(stream, "PUT /v1/snapshot HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len())?;
    stream.write_all(&body)?;
    let response = std::io::read_to_string(stream)?;
    // This message comes from the agent, which shows that the archive never reached the servers. Their error starts with "failed to
    // restore".
    ensure!(response.contains("failed to read snapshot file: the snapshot is damaged"), "{response}");
    Ok(())
}

#[test]
fn a_large_archive_with_a_wrong_checksum_at_its_end_changes_nothing() -> Result<()> {
    let mut cluster = Cluster::new(1, 0)?;
    cluster.nodes[0].args = vec!["-bootstrap-expect=1".into()];
    cluster.start()?;
    cluster.wait_formed(1)?;
    let request = |line: &str, body: &[u8]| response(send(&cluster, line, body, body.len())?);
    // Write more data than the agent buffers before it forwards a restore.
    for key in 0..40 {
        ensure!(request(&format!("PUT /v1/kv/large/{key}"), &vec![key; 500 << 10])?.0 == "200");
    }
    let (_, archive) = request("GET /v1/snapshot", b"")?;
    ensure!(request("PUT /v1/kv/later", b"kept")?.0 == "200");

    let mut damaged = archive.clone();
    damaged[archive.len() - 6] ^= 1;
    let (status, text) = request("PUT /v1/snapshot", &damaged)?;
    ensure!(status == "500" && text.starts_with(b"failed to read snapshot file"), "{status}");
    ensure!(request("GET /v1/kv/later?raw", b"")?.1 == b"kept");

    ensure!(request("PUT /v1/snapshot", &archive)?.0 == "200");
    ensure!(request("GET /v1/kv/later", b"")?.0 == "404");
    ensure!(request("GET /v1/kv/large/39?raw", b"")?.1 == vec![39; 500 << 10]);
    Ok(())
}

#[test]
fn a_second_restore_is_refused_and_the_first_completes() -> Result<()> {
    let mut cluster = Cluster::new(1, 0)?;
    cluster.nodes[0].args = vec!["-bootstrap-expect=1".into()];
    cluster.start()?;
    cluster.wait_formed(1)?;
    let request = |line: &str, body: &[u8]| response(send(&cluster, line, body, body.len())?);
    let applied = || -> Option<u64> {
        let agent: serde_json::Value =
            serde_json::from_slice(&request("GET /v1/agent/self", b"").ok()?.1).ok()?;
        agent["Stats"]["raft"]["applied_index"].as_str()?.parse().ok()
    };
    let (_, empty) = request("GET /v1/snapshot", b"")?;
    for key in 0..40 {
        ensure!(request(&format!("PUT /v1/kv/large/{key}"), &vec![key; 500 << 10])?.0 == "200");
    }
    let (_, archive) = request("GET /v1/snapshot", b"")?;
    ensure!(request("DELETE /v1/kv/large/0", b"")?.0 == "200");

    let (before, sent) = (applied().context("no applied index")?, archive.len() - 1);
    let mut first = send(&cluster, "PUT /v1/snapshot", &archive, sent)?;
    wait_for("the first restore's chunks", || applied().filter(|index| *index > before + 20))?;
    let (status, text) = request("PUT /v1/snapshot", &empty)?;
    let text = String::from_utf8(text)?;
    ensure!(status == "500" && text.contains("another restore is in progress"), "{status}: {text}");

    first.write_all(&archive[sent..])?;
    ensure!(response(first)?.0 == "200");
    ensure!(request("GET /v1/kv/large/0?raw", b"")?.1 == vec![0; 500 << 10]);
    Ok(())
}
