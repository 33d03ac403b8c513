//! `tls ca create` and `tls cert create`, which generate agent certificates offline.

use super::{Command, Common, Context, Failure, Outcome};
use crate::{
    flags::{Flag, Kind},
    text::os_error,
};
use connect_ca::{AgentCa, AgentCert, Issued, KeyPair, Role, agent_ca, agent_cert};
use platform::fs::Existing;
use rand::TryRng;
use runtime::{SystemClock, WallClock};
use std::{fs, io::Write, path::Path};

/// The placeholder for the domain in the CA's file names.
const DOMAIN: &str = "#DOMAIN#";
const CA_FILE: &str = "#DOMAIN#-agent-ca.pem";
const CA_KEY_FILE: &str = "#DOMAIN#-agent-ca-key.pem";
const CERT_MODE: u32 = 0o644;
const KEY_MODE: u32 = 0o600;

pub(super) static CA_CREATE: Command = Command {
    path: "tls ca create",
    synopsis: "Create a certificate authority (CA)",
    usage: "[options]",
    about: "Creates a CA for agent TLS and saves its certificate and key in the current\n\
            directory. Issue agent certificates with `tls cert create`. Do not store the\n\
            CA key on the agents' hosts.",
    flags: &[
        Flag::new("additional-name-constraint", Kind::List, "Additional name that -name-constraint permits."),
        Flag::new("cluster-id", Kind::Text, "Cluster ID; adds the URI SAN spiffe://<id>.<domain>."),
        Flag::new("common-name", Kind::Text, "Common name. Default: a name that includes the serial number."),
        Flag::new("days", Kind::Int, "Validity in days. Default: 1825."),
        Flag::new("domain", Kind::Text, "Cluster domain. Default: consul."),
        Flag::new(
            "name-constraint",
            Kind::Bool,
            "Restrict the CA to the domain, localhost and any -additional-name-constraint.",
        ),
    ],
    common: Common::None,
    run: create_ca,
};

pub(super) static CERT_CREATE: Command = Command {
    path: "tls cert create",
    synopsis: "Create a certificate",
    usage: "(-server | -client | -cli) [options]",
    about: "Creates a server, client agent or CLI certificate, signed by a CA from `tls ca\n\
            create`, and saves it with its key in the current directory.",
    flags: &[
        Flag::new("additional-dnsname", Kind::List, "Additional DNS name (SAN)."),
        Flag::new("additional-ipaddress", Kind::List, "Additional IP address (SAN)."),
        Flag::new("ca", Kind::Text, "CA certificate file. Default: #DOMAIN#-agent-ca.pem."),
        Flag::new("cli", Kind::Bool, "Create a CLI certificate."),
        Flag::new("client", Kind::Bool, "Create a client agent certificate."),
        Flag::new("days", Kind::Int, "Validity in days. Default: 365."),
        Flag::new("dc", Kind::Text, "Datacenter name. Default: dc1."),
        Flag::new("domain", Kind::Text, "Cluster domain. Default: consul."),
        Flag::new("key", Kind::Text, "CA private key file. Default: #DOMAIN#-agent-ca-key.pem."),
        Flag::new("node", Kind::Text, "Node name of the server, for federation through mesh gateways."),
        Flag::new("server", Kind::Bool, "Create a server certificate."),
    ],
    common: Common::None,
    run: create_cert,
};

fn create_ca(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let flags = &session.flags;
    let domain = flags.given("domain").unwrap_or("consul");
    let (cert_file, key_file) = (CA_FILE.replace(DOMAIN, domain), CA_KEY_FILE.replace(DOMAIN, domain));
    for file in [&cert_file, &key_file] {
        if Path::new(file).exists() {
            return Err(Failure::new(format!("{file} already exists.")));
        }
    }
    let issued = agent_ca(
        &key()?,
        &AgentCa {
            domain,
            common_name: flags.text("common-name"),
            cluster_id: flags.text("cluster-id"),
            name_constraints: flags.bool("name-constraint").then(|| flags.list("additional-name-constraint")),
            days: flags.number("days").unwrap_or(1825),
            serial: serial()?,
            now: now(),
        },
    );
    let issued = issued.map_err(|e| Failure::new(e.to_string()))?;
    save(session, &issued, &cert_file, &key_file)
}

fn create_cert(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let flags = &session.flags;
    let ca = flags.given("ca").unwrap_or(CA_FILE);
    let ca_key = flags.given("key").unwrap_or(CA_KEY_FILE);
    if ca.is_empty() {
        return Err(Failure::new("Please provide the ca"));
    }
    if ca_key.is_empty() {
        return Err(Failure::new("Please provide the key"));
    }
    let role = match (flags.bool("server"), flags.bool("client"), flags.bool("cli")) {
        (true, false, false) => Role::Server,
        (false, true, false) => Role::Client,
        (false, false, true) => Role::Cli,
        _ => return Err(Failure::new("Please provide either -server, -client, or -cli")),
    };
    let node = flags.text("node");
    if !node.is_empty() && role != Role::Server {
        return Err(Failure::new("-node requires -server"));
    }
    let domain = flags.given("domain").unwrap_or("consul");
    let datacenter = flags.given("dc").unwrap_or("dc1");
    let (ca, ca_key) = (ca.replace(DOMAIN, domain), ca_key.replace(DOMAIN, domain));
    let ca_pem = read(&ca).map_err(|e| {
        Failure::new(format!("Error reading CA: {e}"))
            .advise("Create a CA with `tls ca create`, or name its files with -ca and -key.")
    })?;
    let ca_key_pem = read(&ca_key).map_err(|e| Failure::new(format!("Error reading CA key: {e}")))?;
    let (cert_file, key_file) = free_names(&format!("{datacenter}-{}-{domain}", role.label()));
    let spec = AgentCert {
        role,
        datacenter,
        domain,
        node,
        dns_names: flags.list("additional-dnsname"),
        addresses: flags.list("additional-ipaddress"),
        days: flags.number("days").unwrap_or(365),
        serial: serial()?,
        now: now(),
    };
    if role == Role::Server {
        session.io.say(
            "==> WARNING: Server Certificates grants authority to become a\n    \
             server of the datacenter, with access to all of its state and its keys.\n    \
             Give such a certificate only to servers, and keep its key secret.",
        );
    }
    session.io.say(format!("==> Using {ca} and {ca_key}"));
    let issued = agent_cert(&key()?, &ca_pem, &ca_key_pem, &spec).map_err(|e| Failure::new(e.to_string()))?;
    let covers_nodes = |name: &String| name.contains(&format!(".server.{datacenter}."));
    let lacks_node = role == Role::Server && node.is_empty() && !spec.dns_names.iter().any(covers_nodes);
    save(session, &issued, &cert_file, &key_file)?;
    if lacks_node {
        // Print this hint to stderr, because scripts parse the file names from stdout.
        session
            .io
            .warn("==> For federation through mesh gateways, create it with -node=<node name> instead.");
    }
    Ok(())
}

/// Returns the first numbered certificate and key file names that are both unused.
fn free_names(stem: &str) -> (String, String) {
    let names = |n: u32| (format!("{stem}-{n}.pem"), format!("{stem}-{n}-key.pem"));
    let free = |(cert, key): &(String, String)| !Path::new(cert).exists() && !Path::new(key).exists();
    (0..u32::MAX).map(names).find(free).unwrap_or_else(|| names(u32::MAX))
}

fn read(path: &str) -> Result<String, String> {
    let bytes = fs::read(path).map_err(|e| os_error(&format!("open {path}"), &e))?;
    Ok(types::text::pem(&bytes).into_owned())
}

fn save(session: &mut Context<'_, '_>, issued: &Issued, cert_file: &str, key_file: &str) -> Outcome {
    let files =
        [(cert_file, issued.cert_pem.as_str(), CERT_MODE), (key_file, issued.key_pem.expose(), KEY_MODE)];
    for (file, text, mode) in files {
        write(file, text, mode).map_err(|e| Failure::new(os_error(&format!("open {file}"), &e)))?;
        session.io.say(format!("==> Saved {file}"));
    }
    Ok(())
}

/// Creates a file exclusively and with its final mode, so that nothing is overwritten and a key is never readable by other users.
pub(super) fn write(path: impl AsRef<Path>, text: &str, mode: u32) -> std::io::Result<()> {
    let mut file = platform::fs::create(path, Existing::Refuse, mode)?;
    file.write_all(text.as_bytes())?;
    platform::fs::override_umask(&file, mode)
}

pub(super) fn key() -> Result<KeyPair, Failure> {
    connect_ca::generate_key().map_err(|e| Failure::new(format!("error generating the private key: {e}")))
}

pub(super) fn random<const N: usize>() -> Result<[u8; N], Failure> {
    let mut bytes = [0; N];
    rand::rngs::SysRng
        .try_fill_bytes(&mut bytes)
        .map_err(|e| Failure::new(format!("Error reading random data: {e}")))?;
    Ok(bytes)
}

pub(super) fn serial() -> Result<u128, Failure> {
    random().map(u128::from_be_bytes)
}

/// The current Unix time in seconds.
pub(super) fn now() -> i64 {
    i64::try_from(SystemClock.unix_ms() / 1000).unwrap_or(i64::MAX)
}
