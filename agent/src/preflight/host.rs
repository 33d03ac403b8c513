//! Checks that this host meets the agent's requirements.
//! Failures are only warnings, because `validate` may run on another host or as another user.
//!
//! The checks write, lock, bind and send nothing, because an agent with the same configuration may be running.

use super::sockets;
use crate::{
    convert,
    data_dir::{DataDir, read_text},
    listeners::socket_owner,
};
use config::{RuntimeConfig, settings::ListenAddr};
use gossip_driver::Keyring;
use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, SocketAddr},
    path::Path,
};
use telemetry::logs::SYSLOG_SOCKETS;

/// Returns the host's problems, without duplicates.
pub(crate) fn problems(config: &RuntimeConfig) -> Vec<String> {
    let stages = [input_files, output_files, stored_identity, listeners, host_names];
    let problems: BTreeSet<_> = stages.iter().flat_map(|stage| stage(config)).collect();
    problems.into_iter().chain(super::features::warning(config, platform::Os::CURRENT)).collect()
}

fn input_files(config: &RuntimeConfig) -> Vec<String> {
    let unreadable = convert::tls(config).unreadable_files();
    let mut problems: Vec<_> = unreadable.iter().map(|why| format!("tls: {why}")).collect();
    let auto = &config.auto_config;
    if auto.enabled
        && auto.intro_token.is_empty()
        && let Err(e) = read_text(Path::new(auto.intro_token_file.as_str()))
    {
        problems.push(format!("auto_config.intro_token_file: cannot read {}: {e}", auto.intro_token_file));
    }
    problems
}

fn output_files(config: &RuntimeConfig) -> Vec<String> {
    let mut problems = Vec::new();
    let mut note = |key: &str, path: &Path, result: io::Result<()>| {
        problems.extend(result.err().map(|e| format!("{key}: cannot write {}: {e}", path.display())));
    };
    if let Some(dir) = &config.data_dir {
        note("data_dir", dir, creatable(dir));
    }
    if let Some(file) = config.log.file.as_deref().map(Path::new) {
        note("log_file", file, creatable(file));
    }
    for sink in &config.audit {
        note("audit.sink", &sink.path, creatable(&sink.path));
    }
    if let Some(file) = &config.process.pid_file {
        note("pid_file", file, creatable_in_place(config, file));
    }
    if config.log.syslog && !SYSLOG_SOCKETS.iter().any(|socket| Path::new(socket).exists()) {
        problems.push(format!("enable_syslog: there is no socket at {}", SYSLOG_SOCKETS.join(" or ")));
    }
    problems
}

/// Whether `path` can be written, or created along with its missing directories.
fn creatable(path: &Path) -> io::Result<()> {
    for ancestor in std::path::absolute(path)?.ancestors() {
        match platform::fs::check_writable(ancestor) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            found => return found,
        }
    }
    Ok(())
}

/// Checks that `file` can be created. Its directory must already exist, unless creating the data directory will create it.
fn creatable_in_place(config: &RuntimeConfig, file: &Path) -> io::Result<()> {
    let data_dir = config.data_dir.as_deref().map(std::path::absolute).transpose()?;
    let will_be_dir =
        |path: &Path| path.is_dir() || data_dir.as_ref().is_some_and(|dir| dir.starts_with(path));
    let file = std::path::absolute(file)?;
    if will_be_dir(&file) {
        return Err(io::ErrorKind::IsADirectory.into());
    }
    if !file.parent().is_some_and(will_be_dir) {
        return Err(io::Error::other("its directory does not exist"));
    }
    creatable(&file)
}

fn stored_identity(config: &RuntimeConfig) -> Vec<String> {
    let Some(dir) = &config.data_dir else { return Vec::new() };
    // An invalid `node_id` is a problem of the settings, not of the host.
    let id = if config::node_id::configured(&config.node.id).is_ok() { config.node.id.as_str() } else { "" };
    let owner = DataDir::inspect(dir, id, config.server);
    let mut problems = Vec::from_iter(owner.err().map(|e| e.to_string()));
    for path in ["serf/local.keyring", "serf/remote.keyring"].map(|file| dir.join(file)) {
        if !config.gossip.disable_keyring_file
            && read_text(&path).is_ok_and(|text| Keyring::from_json(&text).is_err())
        {
            problems.push(format!(
                "the keyring {} is damaged; restore it, or delete it to use the key in `encrypt`",
                path.display()
            ));
        }
    }
    problems
}

fn listeners(config: &RuntimeConfig) -> Vec<String> {
    let own: BTreeSet<_> = config::load::interfaces().iter().map(|interface| interface.ip).collect();
    let is_own = |ip: IpAddr| ip.is_unspecified() || (ip.is_ipv4() && ip.is_loopback()) || own.contains(&ip);
    let mut problems = Vec::new();
    for (key, address) in sockets::all(&config.net, config.server) {
        match address {
            ListenAddr::Tcp(address) if is_own(address.ip()) => {}
            ListenAddr::Tcp(address) => {
                problems.push(format!("no interface has the address {} to listen on", address.ip()));
            }
            ListenAddr::Unix(path) => {
                let created = creatable_in_place(config, &path);
                problems.extend(
                    created.err().map(|e| format!("addresses.{key}: cannot create {}: {e}", path.display())),
                );
                problems.extend(socket_owner(&config.net.unix_sockets).err().map(|e| e.to_string()));
            }
        }
    }
    problems
}

fn host_names(config: &RuntimeConfig) -> Vec<String> {
    let recursors = config.dns.recursors.iter().filter(|text| convert::recursor_address(text) == Ok(None));
    let mut names: Vec<_> = recursors.map(|name| ("recursors", name)).collect();
    let sink = &config.telemetry.dogstatsd_addr;
    let is_literal = sink.parse::<SocketAddr>().is_ok() || sink.parse::<IpAddr>().is_ok();
    let is_local = sink.is_empty() || sink.starts_with(':') || sink.starts_with("unix://");
    if !config.telemetry.retry_failed_connection && !is_literal && !is_local {
        names.push(("telemetry.dogstatsd_addr", sink));
    }
    names.iter().map(|(key, name)| format!("{key}: the agent starts only if it can resolve {name}")).collect()
}
