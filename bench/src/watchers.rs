//! Many concurrent blocking queries: one connection each, one thread, one epoll.

use crate::{
    cluster::Agent,
    cpu,
    http::{self, Parsed, parse},
};
use anyhow::{Result, bail, ensure};
use rustix::event::epoll;
use std::{
    io::{ErrorKind, Read, Write},
    net::TcpStream,
    os::fd::OwnedFd,
    time::{Duration, Instant},
};

/// A set of pending blocking queries.
pub struct Watchers {
    poll: OwnedFd,
    conns: Vec<(TcpStream, Vec<u8>)>,
    /// Builds the path of the next query from the index of a response.
    next: Option<Box<dyn Fn(u64) -> String>>,
}

impl Watchers {
    /// Opens `n` connections that request `path(i)`, and waits until the agent is idle, which means that all queries are parked.
    pub fn open(agent: &Agent, n: usize, path: impl FnMut(usize) -> String) -> Result<Self> {
        Self::open_at(&vec![agent; n], path)
    }

    /// The same with one connection to each of `agents`. It waits for the last of them.
    pub fn open_at(agents: &[&Agent], mut path: impl FnMut(usize) -> String) -> Result<Self> {
        let poll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        let mut conns = Vec::with_capacity(agents.len());
        for (i, agent) in agents.iter().enumerate() {
            let mut stream = TcpStream::connect(agent.http)?;
            stream.write_all(&http::request("GET", &path(i), b""))?;
            stream.set_nonblocking(true)?;
            epoll::add(&poll, &stream, epoll::EventData::new_u64(i as u64), epoll::EventFlags::IN)?;
            conns.push((stream, vec![]));
        }
        agents.last().copied().map_or(Ok(()), settle)?;
        let mut this = Self { poll, conns, next: None };
        ensure!(this.take(Duration::ZERO)? == 0, "a blocking query returned immediately");
        Ok(this)
    }

    /// Sends a query on every connection. No earlier query may still be pending.
    pub fn send(&mut self, path: &str) -> Result<()> {
        let request = http::request("GET", path, b"");
        Ok(self.conns.iter_mut().try_for_each(|(stream, _)| stream.write_all(&request))?)
    }

    /// Makes each watcher follow every response with a new blocking query for `path(index)`.
    pub fn repeat_with(&mut self, path: impl Fn(u64) -> String + 'static) {
        self.next = Some(Box::new(path));
    }

    /// Waits for `wanted` responses or the timeout, and returns the number received.
    pub fn answered(&mut self, wanted: usize, limit: Duration) -> Result<usize> {
        let end = Instant::now() + limit;
        let mut done = 0;
        while done < wanted {
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }
            done += self.take(left.min(Duration::from_millis(100)))?;
        }
        Ok(done)
    }

    /// Returns the number of complete responses that arrive within `limit`.
    pub fn take(&mut self, limit: Duration) -> Result<usize> {
        let timeout = rustix::event::Timespec {
            tv_sec: limit.as_secs() as i64,
            tv_nsec: i64::from(limit.subsec_nanos()),
        };
        let mut events = Vec::with_capacity(1024);
        epoll::wait(&self.poll, rustix::buffer::spare_capacity(&mut events), Some(&timeout))?;
        let mut chunk = [0; 64 << 10];
        let mut done = 0;
        for event in &events {
            let (stream, buf) = &mut self.conns[event.data.u64() as usize];
            match stream.read(&mut chunk) {
                Ok(0) => bail!("the server closed a blocked query"),
                Ok(n) => buf.extend_from_slice(&chunk[..n]),
                Err(e) if e.kind() == ErrorKind::WouldBlock => continue,
                Err(e) => return Err(e.into()),
            }
            match parse(buf) {
                Parsed::Partial => {}
                // A 404 for a missing key is a valid response.
                Parsed::Complete(200 | 404, start, stop) => {
                    if let Some(path) = &self.next {
                        stream.write_all(&http::request(
                            "GET",
                            &path(http::index_in(&buf[..start])?),
                            b"",
                        ))?;
                    }
                    buf.drain(..stop);
                    done += 1;
                }
                Parsed::Complete(status, ..) => bail!("a blocked query was answered {status}"),
                Parsed::Bad => bail!("not an HTTP answer"),
            }
        }
        Ok(done)
    }
}

/// Waits until an agent uses less than 5% of a core.
pub fn settle(agent: &Agent) -> Result<()> {
    settle_below(agent, Duration::from_millis(20))
}

/// Waits until an agent uses at most `max_cpu` of CPU time in 400 ms.
pub fn settle_below(agent: &Agent, max_cpu: Duration) -> Result<()> {
    let end = Instant::now() + Duration::from_secs(120);
    loop {
        let before = cpu::cpu_time(agent.pid())?;
        std::thread::sleep(Duration::from_millis(400));
        if cpu::cpu_time(agent.pid())? - before <= max_cpu {
            return Ok(());
        }
        ensure!(Instant::now() < end, "the agent did not become idle");
    }
}
