//! Network namespaces: one per datacenter, and a router between them that forwards only the gateway ports.

use crate::process::clean_command;
use anyhow::{Context, Result, ensure};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::{
    fs::File,
    os::fd::AsFd,
    path::Path,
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

/// A named network namespace.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Space(String);

impl Space {
    /// Runs `work` in the namespace. Sockets that it creates stay in that namespace.
    ///
    /// # Errors
    /// `work` fails, or the namespace cannot be entered.
    pub fn within<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        let name = &self.0;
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
        let mut command = clean_command(Path::new("ip"));
        command.args(["netns", "exec", &self.0]).arg(program);
        command
    }
}

/// A virtual router and the network namespaces attached to it. They end with the test's mount namespace, which holds their names.
#[derive(Debug)]
#[non_exhaustive]
pub struct Net;

impl Net {
    /// Creates `datacenters` namespaces. Each has an interface `eth0` to the router and the same private addresses, 10.0.0.1 to
    /// 10.0.0.19. Outbound traffic is masqueraded as `eth0`'s address.
    ///
    /// # Errors
    /// Namespaces, virtual interfaces or packet filters are unavailable.
    pub fn new(datacenters: u8) -> Result<Self> {
        crate::needs::ensure_own_network()?;
        let net = Self;
        let router = add(net.router())?;
        for dc in 1..=datacenters {
            let name = add(net.space(dc))?;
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

    fn in_router(&self, command: &[&str]) -> Result<()> {
        let router = self.router();
        let mut args = vec!["netns", "exec", &router.0];
        args.extend(command);
        run("ip", &args).map(drop)
    }

    fn card(&self, dc: u8) -> String {
        format!("to-dc{dc}")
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
        Space(format!("dc{dc}"))
    }

    /// The network namespace of the router between the datacenters.
    pub fn router(&self) -> Space {
        Space("router".to_owned())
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

/// Creates a namespace, and returns its name.
fn add(Space(name): Space) -> Result<String> {
    run("ip", &["netns", "add", &name])?;
    run("ip", &["-n", &name, "link", "set", "lo", "up"])?;
    Ok(name)
}
