//! The benchmark command: `cargo run --release -p bench -- [--ours PATH] [--consul PATH] [--etcd PATH] [--only T3,T9] [--seconds N]
//! [--rounds N] [--baseline PATH] [--callgrind]`,
//! and for the built-in mesh gateway and sidecar `cargo run --release -p bench -- gateway|proxy [--ours PATH] [--envoy PATH] [--seconds N]`.
//! `proxy` also takes `[--haproxy PATH] [--baseline PATH] [--rounds N] [--only ROW,…]`.
//! `-- growth [--ours PATH] [--only tags,rules] [--rounds N]` compares the cost of N and 10 N items.
//! `-- fleet [--ours PATH] [--clients N] [--wave N] [--logs DIR]` runs a datacenter of real agents through faults.
//! `-- nodes [--ours PATH] [--nodes N,…] [--seconds N]` loads one server with the requests of thousands of client agents.
//!
//! Servers are pinned to core 0, the load to core 1. Figures of two programs are taken in turn (A, B, A, B) and shown with
//! their ratio; absolute figures of two runs are not comparable.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a command-line tool")]
#![allow(clippy::disallowed_methods, reason = "measures real time")]

mod access;
mod changes;
mod client;
mod cluster;
mod counts;
mod cpu;
mod crowd;
mod deployment;
mod disk;
mod dns;
mod etcd;
mod figure;
mod fleet;
mod gateway;
mod growth;
mod http;
mod import;
mod load;
mod mesh;
mod nodes;
mod noisy;
mod options;
mod peering;
mod proxy;
mod reads;
mod report;
mod scale;
mod scenario;
mod targets;
mod turns;
mod wake;
mod watchers;

use anyhow::Result;
use options::options;

fn main() -> Result<()> {
    if std::env::args().nth(1).as_deref() == Some("gateway") {
        cpu::pin_self(1)?;
        return gateway::run(std::env::args().skip(2));
    }
    if std::env::args().nth(1).as_deref() == Some("proxy") {
        cpu::pin_self(1)?;
        return proxy::run(std::env::args().skip(2));
    }
    if std::env::args().nth(1).as_deref() == Some("nodes") {
        return nodes::run(std::env::args().skip(2));
    }
    if std::env::args().nth(1).as_deref() == Some("growth") {
        return growth::run(&options(std::env::args().skip(2))?);
    }
    if std::env::args().nth(1).as_deref() == Some("fleet") {
        return fleet::run(&std::env::args().skip(2).collect::<Vec<_>>());
    }
    let options = options(std::env::args().skip(1))?;
    cpu::pin_self(1)?;
    println!("{}", report::HEAD);
    for target in targets::ALL {
        let selects =
            |t: &String| t.eq_ignore_ascii_case(target.id) || target.id.split(' ').next() == Some(t);
        if options.only.is_empty() || options.only.iter().any(selects) {
            report::run(target, &options)?;
        }
    }
    Ok(())
}
