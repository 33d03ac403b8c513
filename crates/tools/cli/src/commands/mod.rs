//! The commands and their common flags. A command group with several files has a directory. `table` lists them.

mod acl;
mod catalog;
mod clap_tree;
pub(crate) mod completion;
mod config;
mod connect;
mod context;
mod debug;
mod demo;
mod doctor;
mod event;
mod exec;
mod force_leave;
pub(crate) mod help;
mod import;
mod info;
mod intention;
mod join;
mod k8s;
mod keygen;
mod keyring;
mod kv;
mod leave;
mod lock;
mod login;
mod lookup;
mod maint;
mod man;
#[cfg(test)]
mod manual;
mod members;
mod migrate;
mod monitor;
mod operator;
mod peering;
mod reload;
mod rtt;
mod secure;
mod services;
mod snapshot;
pub(crate) mod table;
mod tenancies;
mod tls;
mod troubleshoot;
mod validate;
pub(crate) mod version;
mod watch;

pub(crate) use connect::built_in::as_envoy;
pub(crate) use context::{Context, Failure, Outcome};

use crate::flags::{Flag, Kind};

/// An implemented command.
#[derive(Debug)]
pub(crate) struct Command {
    pub(crate) path: &'static str,
    pub(crate) synopsis: &'static str,
    /// What follows the name in the usage line.
    pub(crate) usage: &'static str,
    pub(crate) about: &'static str,
    pub(crate) flags: &'static [Flag],
    pub(crate) common: Common,
    pub(crate) run: fn(&mut Context<'_, '_>) -> Outcome,
}

/// Which common flags a command has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Common {
    /// None: the command does not contact an agent.
    None,
    /// Client flags.
    Client,
    /// Client flags and `-partition`.
    ClientPartition,
    /// Client flags, `-datacenter`, `-stale`.
    Server,
    /// Those and `-partition`.
    ServerPartition,
    /// All.
    ServerTenancy,
}

const CLIENT: [Flag; 8] = [
    Flag::new(
        "http-addr",
        Kind::Text,
        "HTTP API address: host:port, https://host:port or unix:///path. Default: 127.0.0.1:8500. [CONSUL_HTTP_ADDR]",
    ),
    Flag::new("token", Kind::Text, "ACL token for the request. [CONSUL_HTTP_TOKEN]"),
    Flag::new("token-file", Kind::Text, "File that contains the ACL token. [CONSUL_HTTP_TOKEN_FILE]"),
    Flag::new("ca-file", Kind::Text, "CA certificate file for verifying the agent. [CONSUL_CACERT]"),
    Flag::new("ca-path", Kind::Text, "CA certificate directory for verifying the agent. [CONSUL_CAPATH]"),
    Flag::new("client-cert", Kind::Text, "Client certificate file. [CONSUL_CLIENT_CERT]"),
    Flag::new("client-key", Kind::Text, "Private key file for -client-cert. [CONSUL_CLIENT_KEY]"),
    Flag::new(
        "tls-server-name",
        Kind::Text,
        "Server name to verify in the agent's certificate. [CONSUL_TLS_SERVER_NAME]",
    ),
];
const SERVER: [Flag; 2] = [
    Flag::new("datacenter", Kind::Text, "Target datacenter. Default: the agent's datacenter."),
    Flag::new("stale", Kind::Bool, "Allow any server to respond, possibly with stale data."),
];
const NAMESPACE: Flag = Flag::new("namespace", Kind::Text, "Target namespace. [CONSUL_NAMESPACE]");
const PARTITION: Flag = Flag::new("partition", Kind::Text, "Target admin partition. [CONSUL_PARTITION]");

impl Command {
    /// The flags specific to this command. The agent's are defined in the `config` crate.
    fn own_flags(&self) -> Vec<Flag> {
        if self.path == "agent" { agent_flags().collect() } else { self.flags.to_vec() }
    }

    /// Its own flags and the common ones.
    pub(crate) fn all_flags(&self) -> Vec<Flag> {
        let mut out = self.own_flags();
        if self.common != Common::None {
            out.extend(CLIENT);
        }
        if matches!(self.common, Common::Server | Common::ServerPartition | Common::ServerTenancy) {
            out.extend(SERVER);
        }
        if self.common == Common::ServerTenancy {
            out.push(NAMESPACE);
        }
        if matches!(self.common, Common::ServerTenancy | Common::ServerPartition | Common::ClientPartition) {
            out.push(PARTITION);
        }
        out
    }
}

fn agent_flags() -> impl Iterator<Item = Flag> {
    use ::config::flags::FlagKind;
    ::config::flags::FLAGS.iter().map(|f| {
        let kind = match f.kind {
            FlagKind::Bool | FlagKind::Dev => Kind::Bool,
            FlagKind::Int => Kind::Int,
            // The agent writes pairs as key:value, so they are not a `Kind::Map`.
            FlagKind::List
            | FlagKind::ListAfterFiles
            | FlagKind::ConfigPath
            | FlagKind::Fragment
            | FlagKind::Map => Kind::List,
            FlagKind::Text | FlagKind::ConfigFormat => Kind::Text,
        };
        Flag::new(f.name, kind, f.help)
    })
}
