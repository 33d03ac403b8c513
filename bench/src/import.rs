//! Restoring a large snapshot in Consul's format into an empty server.

use crate::{
    cluster::{Agent, Plan},
    cpu,
    figure::{Figure, less},
    http,
    options::Options,
    turns,
};
use anyhow::{Result, anyhow, ensure};
use rand::{Rng, SeedableRng, rngs::SmallRng};
use rmp::encode;
use std::{io, path::Path, sync::LazyLock, time::Duration};

const STATE_BYTES: u64 = 1_000_000_000;
const VALUE_BYTES: usize = 1024;
/// The type of a KV record in a Consul snapshot.
const KVS: u8 = 2;

fn key(n: u64) -> String {
    format!("bench/{:06}/{n:012}", n / 1000)
}

/// Encodes the record of key number `n`. All records have the same size.
fn record(out: &mut Vec<u8>, n: u64, value: &[u8]) -> Result<()> {
    out.clear();
    out.push(KVS);
    encode::write_map_len(out, 4)?;
    for field in ["CreateIndex", "ModifyIndex"] {
        encode::write_str(out, field)?;
        encode::write_u64(out, n + 1)?;
    }
    encode::write_str(out, "Key")?;
    encode::write_str(out, &key(n))?;
    encode::write_str(out, "Value")?;
    encode::write_str_len(out, value.len().try_into()?)?;
    out.extend_from_slice(value);
    Ok(())
}

/// Generates an archive and returns it with its number of keys. Values are random hex digits, so it compresses to about half.
fn generate() -> Result<(Vec<u8>, u64)> {
    let (mut encoded, mut value) = (Vec::new(), [0; VALUE_BYTES]);
    record(&mut encoded, 0, &value)?;
    let keys = STATE_BYTES / encoded.len() as u64;

    let mut header = Vec::new();
    encode::write_map_len(&mut header, 1)?;
    encode::write_str(&mut header, "LastIndex")?;
    encode::write_uint(&mut header, keys)?;
    let meta = archive::Meta::new(keys, 1, header.len() as u64 + keys * encoded.len() as u64, 0);
    let mut archive = archive::SnapshotWriter::begin(Vec::new(), &meta, 0)?;
    archive.put(&header)?;
    let mut rng = SmallRng::seed_from_u64(1);
    for n in 0..keys {
        rng.fill_bytes(&mut value);
        value = value.map(|byte| b"0123456789abcdef"[usize::from(byte & 15)]);
        record(&mut encoded, n, &value)?;
        archive.put(&encoded)?;
    }
    Ok((archive.finish()?, keys))
}

/// Measures the duration and peak memory of a restore.
pub fn restore(program: &Path, _o: &Options) -> Result<Vec<Figure>> {
    static ARCHIVE: LazyLock<Result<(Vec<u8>, u64)>> = LazyLock::new(generate);
    let (archive, keys) = ARCHIVE.as_ref().map_err(|error| anyhow!("{error:#}"))?;
    let agent = Agent::spawn(program, &Plan::default())?;
    agent.ready(Duration::from_secs(60))?;
    let (_, took) = turns::timed_call(agent.pid(), || {
        http::stream(
            agent.http,
            "PUT",
            "/v1/snapshot",
            Some((&mut &archive[..], archive.len() as u64)),
            &mut io::sink(),
        )
    })?;
    let peak = cpu::peak_mib(agent.pid())?;
    let (status, value) = http::once(agent.http, "GET", &format!("/v1/kv/{}?raw", key(keys - 1)), b"")?;
    ensure!(status == 200 && value.len() == VALUE_BYTES, "the last key is missing after the restore");
    Ok(vec![
        less("restore s", took.as_secs_f64()),
        less("most RSS MiB", peak),
        less("RSS MiB afterwards", cpu::rss_mib(agent.pid())?),
        less("most RSS / size of the snapshot's state", peak * f64::from(1 << 20) / STATE_BYTES as f64),
    ])
}
