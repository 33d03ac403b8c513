//! Archives that the agent must refuse.

use anyhow::{Result, ensure};
use harness::cluster::Cluster;
use std::{io::Write, net::TcpStream};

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
    // A refusal by the servers would start with "failed to restore".
    ensure!(response.contains("failed to read snapshot file: the snapshot is damaged"), "{response}");
    Ok(())
}
