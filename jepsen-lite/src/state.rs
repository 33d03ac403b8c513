//! Checks that servers hold the same state at the same index.

use crate::{
    client::{Client, Reply},
    cluster::{Cluster, Server, TIMEOUT},
};
use anyhow::{Context, Result, anyhow, bail, ensure};
use flate2::read::GzDecoder;
use std::{
    collections::{BTreeMap, BTreeSet},
    io::Read,
    time::{Duration, Instant},
};

const LIMIT: Duration = Duration::from_secs(30);
const STEP: Duration = Duration::from_millis(50);
/// The length of a checksum in hex digits.
const SUM: usize = 64;

/// The state checksums seen on the servers of one cluster, by Raft index.
#[derive(Default)]
struct Checksums(BTreeMap<u64, (String, String)>);

impl Checksums {
    /// Records a server's checksum. Describes the conflict if a different checksum was recorded at the same index.
    fn record(&mut self, server: &str, index: u64, sum: &str) -> Option<String> {
        let (first, known) = self.0.entry(index).or_insert_with(|| (server.to_owned(), sum.to_owned()));
        (known != sum)
            .then(|| format!("the states differ at index {index} (SHA-256): {first} {known}, {server} {sum}"))
    }
}

/// Samples the servers until all are at one index, and returns a conflict if two had different states at the same index. Background
/// writes can make several samples necessary.
///
/// # Errors
/// The servers do not reach the same index.
pub(crate) fn conflict(servers: &[&Server], token: &str, stop: &dyn Fn() -> bool) -> Result<Option<String>> {
    let (begin, mut seen) = (Instant::now(), Checksums::default());
    loop {
        let mut indexes = Vec::new();
        for server in servers {
            let sampled =
                sum(&mut Client::new(server.http(), LIMIT), token).with_context(|| server.name.clone());
            if let Some(conflict) =
                sampled.as_ref().ok().and_then(|(index, sum)| seen.record(&server.name, *index, sum))
            {
                return Ok(Some(conflict));
            }
            indexes.push(sampled.map(|(index, _)| index));
        }
        let indexes = indexes.into_iter().collect::<Result<BTreeSet<u64>>>();
        if indexes.as_ref().is_ok_and(|all| all.len() == 1) {
            return Ok(None);
        }
        if begin.elapsed() > TIMEOUT || stop() {
            bail!("the servers do not reach the same index: {:?}", indexes?);
        }
        std::thread::sleep(STEP);
    }
}

/// Waits until all servers hold the same state, byte for byte.
///
/// # Errors
/// The servers never converge, or their states differ at the same index.
pub(crate) fn wait_same(cluster: &Cluster) -> Result<()> {
    let servers: Vec<_> = cluster.servers.iter().collect();
    conflict(&servers, "", &|| false)?.map_or(Ok(()), |conflict| Err(anyhow!(conflict)))
}

/// Returns the index and checksum of a server's local state.
fn sum(client: &mut Client, token: &str) -> Result<(u64, String)> {
    let path = format!("/v1/snapshot?stale{}{token}", if token.is_empty() { "" } else { "&token=" });
    match client.send("GET", &path, "") {
        Reply::Response { status: 200, index, body, .. } if index > 0 => Ok((index, sum_in(&body)?)),
        other => bail!("no snapshot: {:.200}", format!("{:?}", other.read())),
    }
}

/// Extracts the state's checksum from a snapshot archive.
fn sum_in(archive: &[u8]) -> Result<String> {
    let mut bytes = Vec::new();
    GzDecoder::new(archive).read_to_end(&mut bytes).context("the archive is incomplete")?;
    let line = b"  state.bin\n";
    let at = bytes.windows(line.len()).rposition(|w| w == line).context("the archive lists no state")?;
    ensure!(at >= SUM, "the archive lists no checksum");
    Ok(String::from_utf8_lossy(&bytes[at - SUM..at]).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::{Compression, write::GzEncoder};
    use std::io::Write;

    #[test]
    fn only_different_states_at_one_index_conflict() {
        let mut seen = Checksums::default();
        assert_eq!(
            [seen.record("a", 7, "x"), seen.record("b", 8, "y"), seen.record("c", 7, "x")],
            [None, None, None]
        );
        assert_eq!(
            seen.record("a", 8, "z").as_deref(),
            Some("the states differ at index 8 (SHA-256): b y, a z")
        );
    }

    #[test]
    fn the_checksum_of_the_state_is_found() -> Result<()> {
        let archive = |text: &str| -> Result<Vec<u8>> {
            let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
            gzip.write_all(text.as_bytes())?;
            Ok(gzip.finish()?)
        };
        let (a, b) = ("a".repeat(SUM), "b".repeat(SUM));
        assert_eq!(sum_in(&archive(&format!("x{a}  meta.json\n{b}  state.bin\n"))?)?, b);
        assert!(sum_in(&archive("ab  state.bin\n")?).is_err() && sum_in(b"no archive").is_err());
        Ok(())
    }
}
