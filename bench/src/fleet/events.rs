//! Tracks every agent's view of the fleet by tailing its log. Unlike polling the API, this misses no brief failure and adds no load.

use super::config::Node;
use anyhow::{Result, bail, ensure};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::Read,
};

/// The log file of one agent process.
struct Log {
    file: File,
    /// The bytes read so far of a log line that is not complete yet.
    rest: Vec<u8>,
    /// The alive members of the agent's LAN pool.
    alive: BTreeSet<Node>,
}

/// The events parsed from the agents' logs.
#[derive(Default)]
pub struct Events {
    logs: BTreeMap<Node, Log>,
    /// Agents that may be declared dead, because the benchmark killed them.
    pub killed: BTreeSet<Node>,
    /// The number of elections won in the primary datacenter.
    pub elections: usize,
}

impl Events {
    /// Tails the log of a starting agent, from the file's current position.
    pub fn follow(&mut self, node: Node, file: File) {
        self.logs.insert(node, Log { file, rest: vec![], alive: BTreeSet::new() });
    }

    /// Stops tailing the log of a killed agent.
    pub fn forget(&mut self, node: Node) {
        self.logs.remove(&node);
    }

    /// Reads new log lines. Fails if a healthy agent was declared dead.
    pub fn read(&mut self) -> Result<()> {
        for (&node, log) in &mut self.logs {
            log.file.read_to_end(&mut log.rest)?;
            let Some(end) = log.rest.iter().rposition(|&byte| byte == b'\n') else { continue };
            let rest = log.rest.split_off(end + 1);
            for line in String::from_utf8_lossy(&std::mem::replace(&mut log.rest, rest)).lines() {
                match parse(line) {
                    Some(Event::Joined(member)) => drop(log.alive.insert(member)),
                    Some(Event::Dead { member, lan }) => {
                        ensure!(self.killed.contains(&member), "{node} declared a healthy node dead: {line}");
                        if lan {
                            log.alive.remove(&member);
                        }
                    }
                    Some(Event::Elected) => self.elections += usize::from(node != Node::Secondary),
                    Some(Event::LinesLost) => bail!("the log of {node} is incomplete: {line}"),
                    None => {}
                }
            }
        }
        Ok(())
    }

    /// Succeeds if, on every agent of the primary datacenter, the alive members are exactly the running agents.
    pub fn agree(&self) -> Result<()> {
        let primary = || self.logs.iter().filter(|(node, _)| **node != Node::Secondary);
        let running: BTreeSet<Node> = primary().map(|(node, _)| *node).collect();
        let behind = primary().filter(|(_, log)| log.alive != running).count();
        ensure!(behind == 0, "{behind} of {} agents have an outdated member list", running.len());
        Ok(())
    }
}

#[derive(PartialEq, Eq, Debug)]
enum Event {
    /// A member joined the LAN pool.
    Joined(Node),
    /// A member was declared dead in the LAN pool, the WAN pool or the catalog.
    Dead {
        member: Node,
        lan: bool,
    },
    Elected,
    LinesLost,
}

fn parse(line: &str) -> Option<Event> {
    let member = || Node::parse(line.split_once(" member=")?.1.split(' ').next()?);
    let lan = line.contains("serf.lan");
    let deaths = ["EventMemberFailed", "EventMemberLeave", "marking health critical", "deregistering member"];
    if line.contains("EventMemberJoin") {
        member().filter(|_| lan).map(Event::Joined)
    } else if deaths.iter().any(|text| line.contains(text)) {
        Some(Event::Dead { member: member()?, lan })
    } else if line.contains("cluster leadership acquired") {
        Some(Event::Elected)
    } else {
        line.contains("log lines were lost").then_some(Event::LinesLost)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn only_killed_agents_may_be_declared_dead() {
        let (mut events, mut log) = (Events::default(), tempfile::NamedTempFile::new().unwrap());
        events.follow(Node::Server(0), log.reopen().unwrap());
        events.killed.insert(Node::Client(1));
        let mut append = |events: &mut Events, text: &str| {
            log.write_all(text.as_bytes()).unwrap();
            events.read()
        };
        append(&mut events, "agent.serf.lan: EventMemberJoin: member=server-0 addr=a\n").unwrap();
        append(&mut events, "agent.serf.lan: EventMemberJoin: member=client-1 addr=b\n").unwrap();
        assert!(events.agree().is_err());
        append(&mut events, "agent.serf.lan: EventMemberFailed: member=client-1 addr=b\n").unwrap();
        events.agree().unwrap();
        // An incomplete line must not be parsed: its remainder changes the member's name.
        append(&mut events, "agent.serf.lan: EventMemberFailed: member=client-1").unwrap();
        assert!(append(&mut events, "2 addr=c\n").is_err());
        assert!(append(&mut events, "agent.serf.wan: EventMemberFailed: member=secondary.dc2\n").is_err());
        assert!(append(&mut events, "agent.leader: deregistering member: member=client-2\n").is_err());
    }
}
