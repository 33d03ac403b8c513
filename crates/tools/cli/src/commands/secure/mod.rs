//! `secure`: generates the TLS, gossip encryption and ACL configuration of a datacenter.

mod federation;
mod plan;
mod tokens;

use super::{Command, Common, Context, Failure, Outcome, tls};
use crate::{
    flags::{Flag, Kind},
    text::os_error,
};
use base64::Engine as _;
use connect_ca::{AgentCa, AgentCert, Role, agent_ca, agent_cert};
use plan::{Agent, Plan};
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};
use types::SecretToken;

const PLAN: &str = "datacenter.json";
const CA: &str = "ca.pem";
const CA_KEY: &str = "ca-key.pem";
/// The subdirectory for an agent's certificates. Files next to `agent.hcl` would be treated as configuration.
const TLS: &str = "tls";
const TOKEN: &str = "management.token";
const ENV: &str = "env";
const CERT_MODE: u32 = 0o644;
const KEY_MODE: u32 = 0o600;

pub(super) static COMMAND: Command = Command {
    path: "secure",
    synopsis: "Generate the configuration of a secure datacenter",
    usage: "[options] DIRECTORY",
    about: "Generates everything a datacenter needs for TLS, gossip encryption and ACLs: a\n\
            CA, keys, certificates, tokens, and a configuration directory for each agent.\n\
            Copy each directory to its host and start the agent there:\n\n    \
            praetor secure -server 10.0.0.1 -server 10.0.0.2 -server 10.0.0.3 \\\n      \
            -client web-1 DIRECTORY\n    \
            cd server-1 && praetor agent -config-dir=.\n\n\
            Another run creates the missing files, and leaves the others unchanged.\n\
            Run `. DIRECTORY/env` to use the management token in later commands. Do not\n\
            store DIRECTORY on the agents' hosts.\n\n\
            With -primary, the datacenter joins the federation of a running one: through\n\
            mesh gateways if that had any when its first secondary was made, and otherwise\n\
            directly. A gateway or server that is added to the primary later is written\n\
            into the secondaries' federation.hcl.",
    flags: &[
        Flag::new(
            "add-client",
            Kind::List,
            "Add a client agent to the running datacenter; same format as -client.",
        ),
        Flag::new(
            "add-gateway",
            Kind::List,
            "Add a client agent with a mesh gateway to the running datacenter or to a new secondary, as NAME=ADDRESS or NAME=ADDRESS,WAN_ADDRESS.",
        ),
        Flag::new(
            "add-server",
            Kind::List,
            "Add a server to the running datacenter; same format as -server.",
        ),
        Flag::new("client", Kind::List, "Client agent, as NAME, ADDRESS or NAME=ADDRESS. May be repeated."),
        Flag::new("dc", Kind::Text, "Datacenter name. Default: dc1."),
        Flag::new("days", Kind::Int, "Validity of agent certificates, in days. Default: 365."),
        Flag::new("domain", Kind::Text, "Cluster domain. Default: consul."),
        Flag::new("grpc", Kind::Bool, "Open the gRPC port, which proxies need, on client agents too."),
        Flag::new(
            "primary",
            Kind::Text,
            "Directory of the running primary datacenter, of which the new one becomes a secondary. An existing secondary gets its current addresses.",
        ),
        Flag::new("replicate", Kind::List, "KV prefix that a secondary may replicate. May be repeated."),
        Flag::new("server", Kind::List, "Server, as ADDRESS or NAME=ADDRESS. May be repeated."),
        Flag::new("ui", Kind::Bool, "Serve the web UI on the servers."),
    ],
    common: Common::Client,
    run,
};

fn run(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(1)?;
    let Some(dir) = session.flags.args.first().map(PathBuf::from) else {
        return Err(Failure::with_help("Missing DIRECTORY argument"));
    };
    let primary = session.flags.given("primary").map(PathBuf::from);
    let mut plan = find_plan(session, &dir, primary.is_some())?;
    // A new secondary gets its gateways with its first agents.
    let is_joining = primary.is_some() && plan.primary.as_ref().is_none_or(|own| own.unfinished);
    if is_joining {
        add_gateways(session, &mut plan)?;
    }
    let added = additions(session, &plan)?;
    let mut changed = false;
    match &primary {
        Some(source) if is_joining => federation::make_secondary(session, source, &dir, &mut plan)?,
        Some(source) => changed = federation::follow_primary(session, source, &dir, &mut plan)?,
        None => {}
    }
    change_options(session, &dir, &mut plan)?;
    let mut created = write_ca_and_credentials(&dir, &plan)?;
    changed |= federation::replicate(session, &dir, &mut plan)?;
    let is_direct = !plan.through_gateways && (plan.primary.is_some() || !plan.secondaries.is_empty());
    if is_direct && !session.flags.list("add-gateway").is_empty() {
        session.io.warn(
            "Warning: the servers of this federation reach each other directly, and keep doing so. Its gateways carry only the traffic of services.",
        );
    }
    for agent in added {
        // Create the agent's ACL token before saving the agent, so that a failure leaves no configuration with an invalid token.
        tokens::create_for(&tokens::connect(session, &dir, &plan)?, &plan, &agent)?;
        plan.agents.push(agent);
        save_plan(&dir, &plan)?;
    }
    for agent in &plan.agents {
        created |= write_agent_files(session, &dir, &plan, agent)?;
    }
    changed |= federation::update_secondaries(session, &dir, &mut plan);
    if created {
        session.io.say(format!(
            "\nCopy each agent's directory to its machine, and start it there:\n    praetor agent -config-dir=.\n\
             Then, on the machine of a server:\n    . {}\n    praetor members",
            dir.join(ENV).display()
        ));
        if plan.agents.iter().any(|agent| agent.gateway.is_some()) {
            session.io.say("Beside each agent that has a gateway.sh, run that too.");
        }
    } else if !changed {
        session.io.say(format!("{} is complete: nothing to do", dir.display()));
    }
    Ok(())
}

/// Returns the plan in `dir` if the flags agree with it, or else a new one. That of a new secondary is not saved yet.
fn find_plan(session: &mut Context<'_, '_>, dir: &Path, has_primary: bool) -> Result<Plan, Failure> {
    let has = |flag: &str| !session.flags.list(flag).is_empty();
    let stored = load_plan(dir)?;
    let is_secondary = stored.as_ref().map_or(has_primary, |plan| plan.primary.is_some());
    if !is_secondary && (has_primary || has("replicate")) {
        return Err(Failure::new(
            "-primary and -replicate are for a secondary datacenter, which needs -primary and a new directory",
        ));
    }
    let Some(mut plan) = stored else {
        if has("add-server") || has("add-client") || (!has_primary && has("add-gateway")) {
            return Err(Failure::new(format!(
                "There is no {PLAN} in {}: -add-client, -add-gateway and -add-server need a datacenter that this command generated",
                dir.display()
            )));
        }
        let plan = new_plan(session)?;
        if !has_primary {
            make_dir(dir)?;
            save_plan(dir, &plan)?;
        }
        return Ok(plan);
    };
    if let Some(own) = plan.primary.as_ref().filter(|own| own.unfinished && !has_primary) {
        return Err(Failure::new(format!(
            "{} has not joined its primary yet. Run this command with -primary and the directory of {}",
            dir.display(),
            own.datacenter
        )));
    }
    if has("server") || has("client") {
        plan = check_same_agents(session, plan)?;
    }
    check_same_names(session, dir, &plan)?;
    Ok(plan)
}

/// Reports a `-dc` or `-domain` that the stored plan does not have.
fn check_same_names(session: &mut Context<'_, '_>, dir: &Path, plan: &Plan) -> Outcome {
    for (flag, stored) in [("dc", &plan.datacenter), ("domain", &plan.domain)] {
        let given = session.flags.given(flag);
        if given.is_some_and(|given| !given.trim_matches('.').eq_ignore_ascii_case(stored)) {
            let problem = format!(
                "{} was generated with -{flag} {stored}, which cannot change. Use a new directory",
                dir.display()
            );
            // For a primary, released versions exit with 0.
            if plan.primary.is_some() {
                return Err(Failure::new(problem));
            }
            session.io.warn(format!("Warning: {problem}."));
        }
    }
    Ok(())
}

fn add_gateways(session: &Context<'_, '_>, plan: &mut Plan) -> Outcome {
    session.flags.list("add-gateway").iter().try_for_each(|text| federation::add_gateway(plan, text))
}

/// Returns the agents of the `-add-` flags that the plan lacks.
fn additions(session: &Context<'_, '_>, plan: &Plan) -> Result<Vec<Agent>, Failure> {
    let mut extended = plan.clone();
    for (flag, server) in [("add-server", true), ("add-client", false)] {
        for text in session.flags.list(flag) {
            if let Some((name, address)) = extended.addition(text, server).map_err(Failure::new)? {
                let token = new_secret()?;
                extended.agents.push(Agent { name, address, server, added: server, token, gateway: None });
            }
        }
    }
    add_gateways(session, &mut extended)?;
    Ok(extended.agents.split_off(plan.agents.len()))
}

/// Applies the `-grpc` and `-ui` flags to the plan that an earlier run saved in `dir`.
fn change_options(session: &mut Context<'_, '_>, dir: &Path, plan: &mut Plan) -> Outcome {
    let mut changed = false;
    for (flag, option) in [("grpc", &mut plan.grpc), ("ui", &mut plan.ui)] {
        if session.flags.given(flag).is_some() && session.flags.bool(flag) != *option {
            *option = !*option;
            changed = true;
            session.io.warn(format!(
                "Warning: -{flag} does not change existing files. Delete an agent's agent.hcl and run this command again to apply it."
            ));
        }
    }
    if changed { save_plan(dir, plan) } else { Ok(()) }
}

fn failed(what: &str, path: &Path) -> impl FnOnce(std::io::Error) -> Failure {
    let what = format!("{what} {}", path.display());
    move |e| Failure::new(os_error(&what, &e))
}

fn load_plan(dir: &Path) -> Result<Option<Plan>, Failure> {
    let path = dir.join(PLAN);
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(failed("open", &path)(e)),
    };
    // Report only the line number, because the error text could quote secrets from the file.
    serde_json::from_str(&text)
        .map(Some)
        .map_err(|e| Failure::new(format!("{} is damaged (line {})", path.display(), e.line())))
}

fn save_plan(dir: &Path, plan: &Plan) -> Outcome {
    let text = serde_json::to_string_pretty(plan).map_err(|e| Failure::new(e.to_string()))?;
    replace(&dir.join(PLAN), &text, KEY_MODE)
}

/// Writes a file atomically, so that a failure leaves no part of it that the next run would keep.
fn replace(path: &Path, text: &str, mode: u32) -> Outcome {
    let mut new = path.as_os_str().to_owned();
    new.push(".new");
    let new = PathBuf::from(new);
    let _ = fs::remove_file(&new);
    tls::write(&new, text, mode).map_err(failed("open", &new))?;
    platform::fs::rename(&new, path).map_err(failed("rename to", path))
}

fn shell_word(path: &Path) -> String {
    format!("'{}'", path.display().to_string().replace('\'', r"'\''"))
}

fn new_plan(session: &Context<'_, '_>) -> Result<Plan, Failure> {
    let flags = &session.flags;
    let servers = flags.list("server");
    if servers.is_empty() {
        return Err(Failure::with_help("Must name the servers: -server ADDRESS, once for each"));
    }
    let of = |texts: &[String], server| {
        let agents = texts.iter().zip(1..).map(|(text, number)| new_agent(text, server, number));
        agents.collect::<Result<Vec<_>, _>>()
    };
    let mut agents = of(servers, true)?;
    agents.extend(of(flags.list("client"), false)?);
    let mut names = BTreeSet::new();
    if let Some(duplicate) = agents.iter().find(|a| !names.insert(a.name.to_ascii_lowercase())) {
        return Err(Failure::new(format!("Two agents are named {}", duplicate.name)));
    }
    let mut addresses = BTreeSet::new();
    if let Some(duplicate) = agents.iter().find(|a| !a.address.is_empty() && !addresses.insert(&a.address)) {
        return Err(Failure::new(format!("Two agents have the address {}", duplicate.address)));
    }
    let name = |flag: &str, default: &str| {
        let given = flags.given(flag).unwrap_or(default).to_lowercase();
        let is_valid =
            |c: char| c.is_ascii_alphanumeric() || "-_".contains(c) || (flag == "domain" && c == '.');
        if given.is_empty() || !given.chars().all(is_valid) {
            return Err(Failure::new(format!("-{flag}: {given:?} is not a valid name")));
        }
        Ok(given)
    };
    Ok(Plan {
        datacenter: name("dc", "dc1")?,
        domain: name("domain", "consul")?.trim_matches('.').to_owned(),
        gossip_key: SecretToken::new(base64::engine::general_purpose::STANDARD.encode(tls::random::<32>()?)),
        management: new_secret()?,
        agents,
        grpc: flags.bool("grpc"),
        ui: flags.bool("ui"),
        primary: None,
        secondaries: Vec::new(),
        through_gateways: false,
    })
}

/// Returns the stored plan if the agents on the command line match it.
fn check_same_agents(session: &Context<'_, '_>, stored: Plan) -> Result<Plan, Failure> {
    let requested = new_plan(session)?;
    let agents_of = |plan: &Plan, server| {
        let of = plan.agents.iter().filter(|a| a.server == server);
        of.map(|a| (a.name.clone(), a.address.clone())).collect::<BTreeSet<_>>()
    };
    // The command line must list the original servers, but may omit agents that were added later.
    let original = stored.servers().filter(|a| !a.added);
    if !original
        .map(|a| (a.name.clone(), a.address.clone()))
        .all(|a| agents_of(&requested, true).contains(&a))
        || [true, false]
            .into_iter()
            .any(|server| !agents_of(&requested, server).is_subset(&agents_of(&stored, server)))
    {
        return Err(Failure::new(
            "The directory holds a datacenter with other agents. Add agents with -add-client or -add-server",
        ));
    }
    Ok(stored)
}

fn new_agent(text: &str, server: bool, number: usize) -> Result<Agent, Failure> {
    let (name, address) = plan::parse_agent(text, server, number).map_err(Failure::new)?;
    Ok(Agent { name, address, server, added: false, token: new_secret()?, gateway: None })
}

fn new_secret() -> Result<SecretToken, Failure> {
    Ok(SecretToken::new(uuid::Builder::from_random_bytes(tls::random()?).into_uuid().to_string()))
}

fn make_dir(dir: &Path) -> Outcome {
    platform::fs::create_dirs(dir, 0o700).map_err(failed("mkdir", dir))
}

/// Writes a file unless it exists. Returns whether it was written.
fn write_if_missing(path: &Path, text: &str, mode: u32) -> Result<bool, Failure> {
    if fs::symlink_metadata(path).is_ok() {
        return Ok(false);
    }
    replace(path, text, mode).map(|()| true)
}

/// Creates the CA, the management token file and the `env` script, if missing. Returns whether anything was written.
fn write_ca_and_credentials(dir: &Path, plan: &Plan) -> Result<bool, Failure> {
    let (ca, key) = (dir.join(CA), dir.join(CA_KEY));
    let mut created = false;
    match (ca.exists(), key.exists()) {
        (true, true) => {}
        (false, false) if plan.primary.is_none() => {
            let spec = AgentCa {
                domain: &plan.domain,
                common_name: "",
                cluster_id: "",
                name_constraints: None,
                days: 3650,
                serial: tls::serial()?,
                now: tls::now(),
            };
            let issued = agent_ca(&tls::key()?, &spec).map_err(|e| Failure::new(e.to_string()))?;
            // Write the key before the certificate, so that an interruption cannot leave a trusted CA without its key. The next run would
            // report the missing certificate.
            write_if_missing(&key, issued.key_pem.expose(), KEY_MODE)?;
            created = write_if_missing(&ca, &issued.cert_pem, CERT_MODE)?;
        }
        (has_cert, _) => {
            let missing = if has_cert { &key } else { &ca };
            return Err(Failure::new(format!(
                "{} is missing, and the CA needs both its certificate and its key. Restore it, or start in a new directory",
                missing.display()
            )));
        }
    }
    created |= write_if_missing(&dir.join(TOKEN), &format!("{}\n", plan.management.expose()), KEY_MODE)?;
    let absolute = fs::canonicalize(dir).map_err(failed("open", dir))?;
    let url = plan.url();
    let text = format!(
        "export CONSUL_HTTP_ADDR={url}\nexport CONSUL_CACERT={}\nexport CONSUL_HTTP_TOKEN_FILE={}\n",
        shell_word(&absolute.join(CA)),
        shell_word(&absolute.join(TOKEN))
    );
    Ok(created | write_if_missing(&dir.join(ENV), &text, CERT_MODE)?)
}

/// Creates the missing files in an agent's directory. Returns whether anything was written.
fn write_agent_files(
    session: &mut Context<'_, '_>,
    dir: &Path,
    plan: &Plan,
    agent: &Agent,
) -> Result<bool, Failure> {
    let own = dir.join(&agent.name);
    make_dir(&own)?;
    let mut created = write_if_missing(&own.join("agent.hcl"), &plan.configuration(agent), KEY_MODE)?;
    created |= federation::write_files(&own, plan, agent)?;
    let read = |name: &str| fs::read_to_string(dir.join(name)).map_err(failed("open", &dir.join(name)));
    let ca = read(CA)?;
    let tls_dir = own.join(TLS);
    make_dir(&tls_dir)?;
    created |= write_if_missing(&tls_dir.join(CA), &ca, CERT_MODE)?;
    let (cert, key) = (tls_dir.join("cert.pem"), tls_dir.join("key.pem"));
    if !cert.exists() || !key.exists() {
        let is_address = agent.address.parse::<std::net::IpAddr>().is_ok();
        let address = Some(agent.address.clone()).filter(|a| !a.is_empty());
        let (addresses, hosts): (Vec<_>, Vec<_>) = address.into_iter().partition(|_| is_address);
        let spec = AgentCert {
            role: if agent.server { Role::Server } else { Role::Client },
            datacenter: &plan.datacenter,
            domain: &plan.domain,
            node: if agent.server { &agent.name } else { "" },
            dns_names: &hosts,
            addresses: &addresses,
            days: session.flags.number("days").unwrap_or(365),
            serial: tls::serial()?,
            now: tls::now(),
        };
        let issued =
            agent_cert(&tls::key()?, &ca, &read(CA_KEY)?, &spec).map_err(|e| Failure::new(e.to_string()))?;
        // Remove a leftover certificate or key, which would not match the new pair.
        for old in [&cert, &key] {
            let _ = fs::remove_file(old);
        }
        write_if_missing(&key, issued.key_pem.expose(), KEY_MODE)?;
        created |= write_if_missing(&cert, &issued.cert_pem, CERT_MODE)?;
    }
    if created {
        session.io.say(format!("==> Made {}", own.display()));
    }
    Ok(created)
}
