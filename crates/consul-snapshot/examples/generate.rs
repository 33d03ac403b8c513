//! Writes a synthetic Consul snapshot of keys, for measuring restores: `generate MEGABYTES FILE [VALUE_BYTES]`.
//!
//! Values are random hexadecimal digits, 1,024 by default, so the archive is about half the size of the state.

use rmp::encode;
use std::{error::Error, fs::File, io::BufWriter};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Consul's record type of a key.
const KVS: u8 = 2;

/// Encodes the record of key number `n`. All records have the same size.
fn key(out: &mut Vec<u8>, n: u64, value: &[u8]) -> Result<()> {
    out.clear();
    out.push(KVS);
    encode::write_map_len(out, 4)?;
    for field in ["CreateIndex", "ModifyIndex"] {
        encode::write_str(out, field)?;
        encode::write_u64(out, n + 1)?;
    }
    encode::write_str(out, "Key")?;
    encode::write_str(out, &format!("bench/{:06}/{n:012}", n / 1000))?;
    encode::write_str(out, "Value")?;
    encode::write_str_len(out, value.len().try_into()?)?;
    out.extend_from_slice(value);
    Ok(())
}

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let (megabytes, path, value_bytes): (u64, _, usize) = match args.as_slice() {
        [megabytes, path] => (megabytes.parse()?, path, 1024),
        [megabytes, path, value_bytes] => (megabytes.parse()?, path, value_bytes.parse()?),
        _ => return Err("usage: generate MEGABYTES FILE [VALUE_BYTES]".into()),
    };
    let (mut record, mut value) = (Vec::new(), vec![0; value_bytes]);
    key(&mut record, 0, &value)?;
    let keys = megabytes * 1_000_000 / record.len() as u64;

    let mut header = Vec::new();
    encode::write_map_len(&mut header, 1)?;
    encode::write_str(&mut header, "LastIndex")?;
    encode::write_uint(&mut header, keys)?;
    let meta = archive::Meta::new(keys, 1, header.len() as u64 + keys * record.len() as u64, 0);
    let mut archive = archive::SnapshotWriter::begin(BufWriter::new(File::create(path)?), &meta, 0)?;
    archive.put(&header)?;
    let mut random = 1u64;
    for n in 0..keys {
        value.fill_with(|| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            b"0123456789abcdef"[(random >> 60) as usize]
        });
        key(&mut record, n, &value)?;
        archive.put(&record)?;
    }
    archive.finish()?.into_inner()?;
    Ok(())
}
