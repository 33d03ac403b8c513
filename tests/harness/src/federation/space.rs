//! Network namespaces: one per datacenter, and a router between them that forwards only the gateway ports.

use crate::process::clean_command;
use anyhow::{Context, Result, ensure};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::{
    fs::File,
    os::fd::AsFd,
    path::{Path, PathBuf},
    process::{Command, Output},
    thread,
};

/// Port of every gateway.
pub const GATEWAY_PORT: u16 = 8443;

/// Runs a program to completion.
///
/// # Errors
/// The program fails. The message includes its output.
pub fn run(program: &str, args: &[&str]) -> Result<Output> {
    let out =
        Command::new(program).args(args).output().with_context(|| format!("{program} cannot be run"))?;
    ensure!(out.status.success(), "{program} {args:?}: {}", String::from_utf8_lossy(&out.stderr));
    Ok(out)
}

/// A named network namespace, or this process's own.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Space(Option<String>);

impl Space {
    /// This process's own namespace.
    pub fn here() -> Self {
        Self(None)
    }

    /// Runs `work` in the namespace. Sockets that it creates stay in that namespace.
    ///
    /// # Errors
    /// `work` fails, or the namespace cannot be entered.
    pub fn within<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        let Some(name) = &self.0 else { return work() };
        let file = File::open(Path::new("/run/netns").join(name))?;
        // Entering a network namespace affects only the calling thread, so use a temporary thread.
        let done = thread::scope(|scope| {
            let moved = move || {
                move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network))?;
                work()
            };
            scope.spawn(moved).join()
        });
        done.map_err(|_panic| anyhow::anyhow!("the work in namespace {name} panicked"))?
    }

    /// Builds a command that runs in the namespace.
    pub fn command(&self, program: &Path) -> Command {
        match &self.0 {
            None => clean_command(program),
            Some(name) => {
                let mut command = clean_command(&PathBuf::from("ip"));
                command.args(["netns", "exec", name]).arg(program);
                command
            }
        }
    }
}

/// A virtual router and the network namespaces attached to it. All are removed on drop.
#[derive(Debug)]
pub struct Net {
    prefix: String,
    made: Vec<String>,
}

impl Drop for Net {
    fn drop(&mut self) {
        for name in &self.made {
            // Ignore a failure to delete the namespace: the next run uses other names, so a leftover cannot conflict with it.
            let _ = run("ip", &["netns", "del", name]);
        }
    }
}

impl Net {
    /// Creates `datacenters` namespaces. Each has an interface `eth0` to the router and the same private addresses, 10.0.0.1 to
    /// 10.0.0.19. Outbound traffic is masqueraded as `eth0`'s address.
    ///
    /// # Errors
    /// Namespaces, virtual interfaces or packet filters are unavailable.
    pub fn new(datacenters: u8) -> Result<Self> {
        let mut net = Self { prefix: format!("pf{}", std::process::id()), made: Vec::new() };
        let router = net.add("r")?;
        for dc in 1..=datacenters {
            let name = net.add(&dc.to_string())?;
            let (card, [outside, inside]) = (net.card(dc), [net.gate(dc), net.wan(dc)].map(|ip| ip + "/30"));
            run("ip", &["link", "add", &card, "type", "veth", "peer", "name", "eth0", "netns", &name])?;
            run("ip", &["link", "set", &card, "netns", &router])?;
            run("ip", &["-n", &router, "addr", "add", &outside, "dev", &card])?;
            run("ip", &["-n", &router, "link", "set", &card, "up"])?;
            run("ip", &["-n", &name, "addr", "add", &inside, "dev", "eth0"])?;
            run("ip", &["-n", &name, "link", "set", "eth0", "up"])?;
            run("ip", &["-n", &name, "route", "add", "default", "via", &net.gate(dc)])?;
            for host in 1..20 {
                run("ip", &["-n", &name, "addr", "add", &format!("10.0.0.{host}/32"), "dev", "lo"])?;
            }
            let nat = "add table ip n; add chain ip n out { type nat hook postrouting priority 100; }; add rule ip n out oifname eth0 masquerade";
            run("ip", &["netns", "exec", &name, "nft", nat])?;
        }
        net.in_router(&["sysctl", "-qw", "net.ipv4.ip_forward=1"])?;
        let filter = format!(
            "add table ip f; add set ip f cut {{ type ifname; }}; add chain ip f passing {{ type filter hook forward priority 0; policy drop; }}; \
             add rule ip f passing iifname @cut drop; add rule ip f passing oifname @cut drop; \
             add rule ip f passing ct state established,related accept; add rule ip f passing tcp dport {GATEWAY_PORT}-{} accept",
            GATEWAY_PORT + 1
        );
        net.in_router(&["nft", &filter])?;
        Ok(net)
    }

    /// Creates a namespace with only a loopback interface, and so no external route. `name` must be unique among the tests.
    ///
    /// # Errors
    /// Namespaces are unavailable.
    pub fn isolated(name: &str) -> Result<(Self, Space)> {
        let mut net = Self { prefix: format!("pf{}", std::process::id()), made: Vec::new() };
        let space = Space(Some(net.add(name)?));
        Ok((net, space))
    }

    fn add(&mut self, what: &str) -> Result<String> {
        let name = format!("{}-{what}", self.prefix);
        run("ip", &["netns", "add", &name])?;
        self.made.push(name.clone());
        run("ip", &["-n", &name, "link", "set", "lo", "up"])?;
        Ok(name)
    }

    fn in_router(&self, command: &[&str]) -> Result<()> {
        let router = format!("{}-r", self.prefix);
        let mut args = vec!["netns", "exec", &router];
        args.extend(command);
        run("ip", &args).map(drop)
    }

    fn card(&self, dc: u8) -> String {
        format!("{}v{dc}", self.prefix)
    }

    /// The WAN address of a datacenter.
    pub fn wan(&self, dc: u8) -> String {
        format!("172.30.77.{}", 4 * dc + 2)
    }

    /// The router's address on its link to a datacenter.
    pub fn gate(&self, dc: u8) -> String {
        format!("172.30.77.{}", 4 * dc + 1)
    }

    /// The network namespace of a datacenter.
    pub fn space(&self, dc: u8) -> Space {
        Space(Some(format!("{}-{dc}", self.prefix)))
    }

    /// The network namespace of the router between the datacenters.
    pub fn router(&self) -> Space {
        Space(Some(format!("{}-r", self.prefix)))
    }

    /// Partitions a datacenter by silently dropping its packets, or heals the partition.
    ///
    /// # Errors
    /// When the filter cannot be changed.
    pub fn cut(&self, dc: u8, cut: bool) -> Result<()> {
        let verb = if cut { "add" } else { "delete" };
        self.in_router(&["nft", &format!("{verb} element ip f cut {{ {} }}", self.card(dc))])
    }
}
