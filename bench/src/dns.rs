//! DNS load over UDP: eight sockets, with 25 outstanding queries on each.

use crate::{
    load::{Measured, measured},
    turns::Clock,
};
use anyhow::{Result, bail};
use std::{
    io::ErrorKind,
    net::{SocketAddr, UdpSocket},
    time::Duration,
};

const SOCKETS: usize = 8;
const OUTSTANDING: usize = 25;
/// A query without a response after this timeout counts as lost and is resent.
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);

fn question(id: u16, name: &str, qtype: u16) -> Vec<u8> {
    let mut out = Vec::with_capacity(64);
    out.extend_from_slice(&id.to_be_bytes());
    out.extend_from_slice(&[1, 0, 0, 1, 0, 0, 0, 0, 0, 0]);
    for label in name.trim_end_matches('.').split('.') {
        out.push(label.len() as u8);
        out.extend_from_slice(label.as_bytes());
    }
    out.push(0);
    out.extend_from_slice(&qtype.to_be_bytes());
    out.extend_from_slice(&1_u16.to_be_bytes());
    out
}

/// Counts the A records of `name`. NXDOMAIN counts as zero; any other error code is an error.
pub fn answers(to: SocketAddr, name: &str) -> Result<u16> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    socket.connect(to)?;
    socket.set_read_timeout(Some(Duration::from_secs(10)))?;
    socket.send(&question(0, name, 1))?;
    let mut buf = [0; 4096];
    let n = socket.recv(&mut buf)?;
    if n < 12 || !matches!(buf[3] & 0x0f, 0 | 3) {
        bail!("unexpected answer to {name}: {:?}", &buf[..n.min(12)]);
    }
    Ok(u16::from_be_bytes([buf[6], buf[7]]))
}

/// Sends queries for the duration `length`. Every response must have the code `rcode`.
pub fn run(to: SocketAddr, name: &str, qtype: u16, rcode: u8, length: Duration) -> Result<Measured> {
    run_over(to, &[name], qtype, rcode, length)
}

/// The same for several names in turn.
pub fn run_over(
    to: SocketAddr,
    names: &[impl AsRef<str>],
    qtype: u16,
    rcode: u8,
    length: Duration,
) -> Result<Measured> {
    let mut sockets = Vec::new();
    for _ in 0..SOCKETS {
        let s = UdpSocket::bind("127.0.0.1:0")?;
        s.connect(to)?;
        s.set_nonblocking(true)?;
        sockets.push(s);
    }
    let mut packets: Vec<Vec<u8>> = names.iter().map(|name| question(0, name.as_ref(), qtype)).collect();
    let mut next = 0;
    let mut send = |id: usize, now| {
        next = (next + 1) % packets.len();
        packets[next][..2].copy_from_slice(&(id as u16).to_be_bytes());
        sockets[id / OUTSTANDING].send(&packets[next]).map(|_| Some(now))
    };
    // The send time of each outstanding query.
    let mut sent: Vec<Option<Duration>> = vec![None; SOCKETS * OUTSTANDING];
    let mut latencies = Vec::with_capacity(1 << 21);
    let mut bytes = 0;
    let mut buf = [0; 4096];
    let (mut clock, mut next_check, mut busy_until) = (Clock::start(), Duration::ZERO, Duration::ZERO);
    while busy_until < length {
        let (now, is_draining) = (clock.elapsed(), clock.is_turn_over());
        if !is_draining {
            busy_until = now;
        } else if sent.iter().flatten().all(|at| now - *at > QUERY_TIMEOUT) {
            // Exclude the time spent waiting for lost queries from the measurement, because the server was idle then.
            clock.pass_at(busy_until)?;
            // Discard late responses, which would increase the number of outstanding queries.
            for s in &sockets {
                while s.recv(&mut buf).is_ok() {}
            }
            sent.fill(None);
            next_check = busy_until;
            continue;
        }
        if !is_draining && now >= next_check {
            next_check = now + QUERY_TIMEOUT;
            for (id, at) in sent.iter_mut().enumerate() {
                if at.is_none_or(|at| now - at > QUERY_TIMEOUT) {
                    *at = send(id, now)?;
                }
            }
        }
        for s in &sockets {
            // Read a bounded batch from each socket, so that no socket starves.
            for _ in 0..OUTSTANDING {
                let n = match s.recv(&mut buf) {
                    Ok(n) => n,
                    Err(e) if e.kind() == ErrorKind::WouldBlock => break,
                    Err(e) => return Err(e.into()),
                };
                let id = usize::from(u16::from_be_bytes([buf[0], buf[1]]));
                if n < 12 || id >= sent.len() || buf[3] & 0x0f != rcode {
                    bail!("unexpected answer: {:?}", &buf[..n.min(12)]);
                }
                let (Some(at), now) = (sent[id], clock.elapsed()) else { continue };
                latencies.push(u32::try_from((now - at).as_micros()).unwrap_or(u32::MAX));
                bytes += n as u64;
                busy_until = now;
                sent[id] = if is_draining { None } else { send(id, now)? };
            }
        }
    }
    Ok(measured(latencies, bytes, clock.elapsed()))
}
