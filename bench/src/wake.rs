//! Benchmarks T7 and T8: many blocking queries wait for one change.

use crate::{
    cluster::servers,
    counts, cpu,
    figure::{Figure, less, more},
    http, load,
    options::Options,
    scenario::{registration, timed},
    turns::Clock,
    watchers::{Watchers, settle},
};
use anyhow::{Result, ensure};
use std::{
    net::TcpStream,
    path::Path,
    time::{Duration, Instant},
};

const LIMIT: Duration = Duration::from_secs(120);

/// Measures how fast the watchers of a key or of a service's health are woken.
///
/// After the first change, watchers only read the response. After later changes, they also send their next query at once, as real clients
/// do. A response and the next query count as one operation. The rate is measured over consecutive changes, because a single change is too
/// brief to compare two builds.
pub fn woken(program: &Path, options: &Options, watchers: usize, service: bool) -> Result<Vec<Figure>> {
    let agents = servers(program, 1, 1)?;
    let agent = &agents[0];
    let mut port = 8080;
    let mut change = || -> Result<TcpStream> {
        port += 1;
        let request = if service {
            String::from_utf8(registration(9, "web"))?.replace(":8080", &format!(":{port}")).into_bytes()
        } else {
            http::request("PUT", "/v1/kv/watched", port.to_string().as_bytes())
        };
        http::send_bytes(agent.http, &request)
    };
    let accepted = |write: TcpStream| -> Result<()> {
        ensure!(http::receive(write)?.0 == 200, "the write failed");
        Ok(())
    };
    if service {
        load::run(agent.http, 1, LIMIT, 9, |i| registration(i, "web"))?;
    }
    accepted(change()?)?;
    let path = if service { "/v1/health/service/web?passing" } else { "/v1/kv/watched?separator=" };
    let query = |index: u64| format!("{path}&index={index}&wait=10m");
    let index = http::index(agent.http, path)?;
    settle(agent)?;
    let rss = cpu::rss_mib(agent.pid())?;
    let anonymous = cpu::private_mib(agent.pid())?;
    let grown = || Ok::<_, anyhow::Error>((cpu::rss_mib(agent.pid())? - rss) * 1024.0 / watchers as f64);
    let mut open = Watchers::open(agent, watchers, |_| query(index))?;
    let memory = grown()?;
    let mut wake = |open: &mut Watchers| -> Result<f64> {
        let begin = Instant::now();
        // The write's response may arrive after the watchers' responses, so it is read last.
        let write = change()?;
        let answered = open.answered(watchers, LIMIT)?;
        ensure!(answered == watchers, "only {answered} of {watchers} were answered");
        let took = begin.elapsed();
        accepted(write)?;
        Ok(took.as_secs_f64() * 1e3)
    };
    let busy = cpu::Stopwatch::start(agent.pid())?;
    let first = wake(&mut open)?;
    settle(agent)?;
    let first_cpu = busy.elapsed()?;

    open.send(&query(http::index(agent.http, path)?))?;
    open.repeat_with(move |index| format!("{path}&index={index}&wait=10m"));
    settle(agent)?;
    let busy = cpu::Stopwatch::start(agent.pid())?;
    let repeated = wake(&mut open)?;
    settle(agent)?;
    let each = |cpu: Duration| cpu.as_secs_f64() * 1e6 / watchers as f64;
    let mut out = vec![
        less("ms to the last", first),
        less("CPU us per response", each(first_cpu)),
        less("RSS KiB per watcher", memory),
        less("ms to the last, clients ask again", repeated),
        less("RSS KiB per watcher, clients ask again", grown()?),
        less(
            "anonymous KiB per watcher, clients ask again",
            (cpu::private_mib(agent.pid())? - anonymous) * 1024.0 / watchers as f64,
        ),
        less("CPU us per op", each(busy.elapsed()?)),
    ];
    let (rate, _cpu) = timed(&agents, || {
        let mut clock = Clock::start();
        let mut responses = 0;
        while clock.elapsed().as_secs() < options.seconds {
            wake(&mut open)?;
            responses += watchers;
            if clock.is_turn_over() {
                clock.pass()?;
            }
        }
        Ok(responses as f64 / clock.elapsed().as_secs_f64())
    })?;
    out.push(more("responses per s", rate));
    out.extend(counts::per_operation(&agents, |_| {
        wake(&mut open)?;
        settle(agent).map(|()| watchers as u64)
    })?);
    Ok(out)
}
