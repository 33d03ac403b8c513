//! The namespaces of one test.

use anyhow::{Context, Result, ensure};
use harness::{federation::run, needs::NETWORK_VARIABLE};
use rustix::{
    net::{AddressFamily, RecvFlags, SendFlags, SocketType, recv, send, socket},
    process::{getegid, geteuid},
    thread::{UnshareFlags, unshare_unsafe},
};
use std::{fs, process::Command};

/// Where iproute2 keeps named network namespaces.
const NAMED_NAMESPACES: &str = "/run/netns";

/// Moves this process, which must have one thread, into a network namespace that has only a loopback interface, and tells `command` so.
///
/// An ordinary user also gets a user namespace. With `is_admin` the user is root in it, and may change the network and the mounts.
pub(crate) fn enter(is_admin: bool, command: &mut Command) -> Result<()> {
    let (user, group) = (geteuid(), getegid());
    let mut flags = UnshareFlags::NEWNET;
    flags.set(UnshareFlags::NEWUSER, !user.is_root());
    flags.set(UnshareFlags::NEWNS, is_admin);
    #[expect(unsafe_code, reason = "one system call, justified below")]
    // SAFETY: only unsharing the descriptor table is unsafe, and the flags do not ask for it.
    unsafe { unshare_unsafe(flags) }.context("cannot create namespaces")?;
    if !user.is_root() {
        let map = |id: u32| format!("{} {id} 1", if is_admin { 0 } else { id });
        fs::write("/proc/self/setgroups", "deny")
            .and_then(|()| fs::write("/proc/self/uid_map", map(user.as_raw())))
            .and_then(|()| fs::write("/proc/self/gid_map", map(group.as_raw())))
            .context("cannot map the user into a user namespace")?;
    }
    if is_admin {
        hide_named_namespaces().context("cannot mount a file system")?;
    }
    raise_loopback().context("cannot bring up the loopback interface")?;
    command.env(NETWORK_VARIABLE, fs::read_link("/proc/self/ns/net")?);
    Ok(())
}

/// Gives `ip netns` an empty directory, so that its names are private and its namespaces end with the test.
fn hide_named_namespaces() -> Result<()> {
    run("mount", &["--make-rprivate", "/"])?;
    let at = if fs::create_dir_all(NAMED_NAMESPACES).is_ok() { NAMED_NAMESPACES } else { "/run" };
    run("mount", &["-t", "tmpfs", "-o", "mode=755", "tmpfs", at]).map(drop)
}

/// Does what `ip link set lo up` does, because a fresh machine may lack iproute2. The message is described in rtnetlink(7).
fn raise_loopback() -> Result<()> {
    const RTM_SETLINK: u16 = 19;
    const REQUEST_WITH_ACK: u16 = 1 | 4;
    const LOOPBACK_INDEX: u32 = 1;
    const IFF_UP: u32 = 1;
    const HEADER_BYTES: usize = 16;
    let length = 2 * HEADER_BYTES as u32;
    let header =
        [&length.to_ne_bytes()[..], &RTM_SETLINK.to_ne_bytes(), &REQUEST_WITH_ACK.to_ne_bytes(), &[0; 8]];
    // The address family and device type, the interface, its flags, and the mask of the flags to change.
    let link = [0, LOOPBACK_INDEX, IFF_UP, IFF_UP].map(u32::to_ne_bytes);
    let kernel = socket(AddressFamily::NETLINK, SocketType::RAW, None)?;
    send(&kernel, &[header.concat(), link.concat()].concat(), SendFlags::empty())?;
    let mut ack = [0; HEADER_BYTES + 4];
    recv(&kernel, &mut ack, RecvFlags::empty())?;
    let error = -i32::from_ne_bytes(ack[HEADER_BYTES..].try_into()?);
    ensure!(error == 0, std::io::Error::from_raw_os_error(error));
    Ok(())
}
