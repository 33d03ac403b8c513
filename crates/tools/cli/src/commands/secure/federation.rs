//! Secondary datacenters and mesh gateways.

use super::{
    CA, CA_KEY, CERT_MODE, KEY_MODE, PLAN, failed, load_plan, make_dir, new_secret,
    plan::{Agent, Gateway, Plan, Primary, Secondary, parse_agent},
    replace, save_plan, shell_word, tokens, write_if_missing,
};
use crate::commands::{Context, Failure, Outcome};
use serde_json::json;
use std::{
    fs,
    net::Ipv6Addr,
    path::{Component, Path, PathBuf},
};

const GATEWAY_PORT: u16 = 8443;
const SETTINGS: &str = "federation.hcl";

fn gateway_address(host: &str) -> String {
    if host.parse::<Ipv6Addr>().is_ok() {
        format!("[{host}]:{GATEWAY_PORT}")
    } else {
        format!("{host}:{GATEWAY_PORT}")
    }
}

/// Adds the agent of a gateway, given as `NAME=ADDRESS` or `NAME=ADDRESS,WAN_ADDRESS`, unless the plan has it.
pub(super) fn add_gateway(plan: &mut Plan, text: &str) -> Outcome {
    let (own, wan) = text.split_once(',').map_or((text, None), |(own, wan)| (own, Some(wan)));
    let Some((name, _)) = own.split_once('=') else {
        return Err(Failure::new(format!(
            "-add-gateway {text}: write NAME=ADDRESS or NAME=ADDRESS,WAN_ADDRESS"
        )));
    };
    let wan = wan.map(|wan| parse_agent(wan, true, 1)).transpose().map_err(Failure::new)?;
    let Some((name, address)) = plan.addition(own, false).map_err(Failure::new)? else {
        let known = plan.agents.iter().find(|one| one.name.eq_ignore_ascii_case(name));
        return match known.and_then(|one| one.gateway.as_ref()) {
            None => Err(Failure::new(format!("{name} is a client without a gateway. Name a new agent"))),
            Some(gateway) if wan.is_some_and(|(_, host)| host != gateway.wan_host) => Err(Failure::new(
                format!("{name} already has the WAN address {}. Name a new agent", gateway.wan_host),
            )),
            Some(_) => Ok(()),
        };
    };
    let gateway =
        Gateway { wan_host: wan.map_or_else(|| address.clone(), |(_, host)| host), token: new_secret()? };
    plan.agents.push(Agent {
        name,
        address,
        server: false,
        added: false,
        token: new_secret()?,
        gateway: Some(gateway),
    });
    Ok(())
}

/// Adds the values of `-replicate`, without the leading slash that keys do not have. Returns whether any was new.
fn add_prefixes(session: &Context<'_, '_>, primary: &mut Primary) -> bool {
    let before = primary.prefixes.len();
    for prefix in session.flags.list("replicate").iter().map(|prefix| prefix.trim_start_matches('/')) {
        if !primary.prefixes.iter().any(|known| known == prefix) {
            primary.prefixes.push(prefix.to_owned());
        }
    }
    primary.prefixes.len() > before
}

/// The addresses at which secondaries join `primary`.
fn join_addresses(primary: &Plan) -> Vec<String> {
    if !primary.through_gateways {
        return primary.servers().map(|one| one.address.clone()).collect();
    }
    let mut addresses = Vec::new();
    for gateway in primary.agents.iter().filter_map(|one| one.gateway.as_ref()) {
        // Gateways behind a load balancer share an address.
        let address = gateway_address(&gateway.wan_host);
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    addresses
}

/// The setting that holds the primary's addresses.
fn join_key(plan: &Plan) -> &'static str {
    if plan.through_gateways { "primary_gateways" } else { "retry_join_wan" }
}

fn refusal(source: &Path, why: &str) -> Failure {
    Failure::new(format!("-primary {}: {why}", source.display()))
}

/// Whether `plan` was generated as a secondary of `primary`. The CA cannot tell, because it may be rotated.
fn belongs_to(plan: &Plan, primary: &Plan) -> bool {
    plan.management == primary.management
        && plan.primary.as_ref().is_some_and(|own| own.datacenter == primary.datacenter)
}

/// Loads the plan in `source`, and refuses it unless it can be the primary of `plan`.
fn load_primary(source: &Path, dir: &Path, plan: &Plan) -> Result<Plan, Failure> {
    let primary = load_plan(source)?.ok_or_else(|| refusal(source, &format!("it has no {PLAN}")))?;
    if primary.primary.is_some() {
        return Err(refusal(source, "it is a secondary datacenter. Name the directory of its primary"));
    }
    if let Some(own) = plan.primary.as_ref().filter(|_| !belongs_to(plan, &primary)) {
        let why = format!(
            "{} is a secondary of another primary, named {}. Name the directory from which it was generated, or use a new directory",
            dir.display(),
            own.datacenter
        );
        return Err(refusal(source, &why));
    }
    Ok(primary)
}

/// Refuses a secondary that does not fit into the federation of `primary`.
fn check_fit(session: &Context<'_, '_>, source: &Path, primary: &Plan, plan: &Plan) -> Outcome {
    let is_rival = |other: &Secondary| {
        other.datacenter == plan.datacenter && plan.primary.as_ref().is_none_or(|own| own.id != other.id)
    };
    let has_rival = primary.secondaries.iter().any(is_rival);
    if has_rival || plan.datacenter == primary.datacenter {
        let why = format!(
            "its federation already has a datacenter {}. Choose another name with -dc, in a new directory",
            plan.datacenter
        );
        let hint = format!(
            "If that datacenter is gone, remove it from \"secondaries\" in {}.",
            source.join(PLAN).display()
        );
        return Err(Failure { hint: has_rival.then_some(hint), ..refusal(source, &why) });
    }
    if session.flags.given("domain").is_some() && plan.domain != primary.domain {
        let why = format!("its domain is {}, and -domain must be the same", primary.domain);
        return Err(refusal(source, &why));
    }
    if primary.through_gateways && plan.agents.iter().all(|one| one.gateway.is_none()) {
        let why = "it federates through mesh gateways, so the new datacenter needs -add-gateway";
        return Err(refusal(source, why));
    }
    Ok(())
}

/// Returns the files of the CA in `source`, unless `dir` has those of another.
fn read_ca(source: &Path, dir: &Path) -> Result<Vec<(PathBuf, String, u32)>, Failure> {
    let read = |(name, mode): (&str, u32)| {
        let (from, to) = (source.join(name), dir.join(name));
        let text = fs::read_to_string(&from).map_err(failed("open", &from))?;
        if to.exists() && fs::read_to_string(&to).map_err(failed("open", &to))? != text {
            return Err(Failure::new(format!("{} belongs to another CA. Use a new directory", to.display())));
        }
        Ok((to, text, mode))
    };
    [(CA_KEY, KEY_MODE), (CA, CERT_MODE)].into_iter().map(read).collect()
}

/// Makes the new or unfinished `plan` a secondary of the datacenter in `source`, and creates its tokens there.
///
/// The plan is saved first, as unfinished, and each later step can be repeated. So another run completes it with the same secrets.
pub(super) fn make_secondary(
    session: &mut Context<'_, '_>,
    source: &Path,
    dir: &Path,
    plan: &mut Plan,
) -> Outcome {
    let mut primary = load_primary(source, dir, plan)?;
    primary.through_gateways |=
        primary.secondaries.is_empty() && primary.agents.iter().any(|one| one.gateway.is_some());
    check_fit(session, source, &primary, plan)?;
    let ca = read_ca(source, dir)?;
    let client = tokens::connect(session, source, &primary)?;
    tokens::probe(&client, &primary.datacenter)?;

    let mut own = match plan.primary.take() {
        Some(own) => own,
        None => Primary {
            datacenter: primary.datacenter.clone(),
            id: new_secret()?.expose().to_owned(),
            unfinished: true,
            url: String::new(),
            join: Vec::new(),
            replication_token: new_secret()?,
            prefixes: Vec::new(),
        },
    };
    own.url = primary.url();
    own.join = join_addresses(&primary);
    add_prefixes(session, &mut own);
    plan.primary = Some(own.clone());
    plan.through_gateways = primary.through_gateways;
    plan.domain.clone_from(&primary.domain);
    plan.gossip_key = primary.gossip_key.clone();
    plan.management = primary.management.clone();
    make_dir(dir)?;
    save_plan(dir, plan)?;

    for (path, text, mode) in &ca {
        write_if_missing(path, text, *mode)?;
    }
    tokens::set_replication(&client, &plan.datacenter, &own, true)?;
    plan.agents.iter().try_for_each(|agent| tokens::create_for(&client, plan, agent))?;
    record(source, &mut primary, dir, &plan.datacenter, &own)?;
    for server in primary.servers().filter(|_| primary.through_gateways) {
        let server_dir = source.join(&server.name);
        make_dir(&server_dir)?;
        if write_files(&server_dir, &primary, server)? {
            session.io.say(format!(
                "==> Made {}. Copy it to that server and restart it, one server at a time",
                server_dir.join(SETTINGS).display()
            ));
        }
    }
    plan.primary = Some(Primary { unfinished: false, ..own });
    save_plan(dir, plan)
}

/// Enters the secondary in `dir` into the plan of its primary, unless that is up to date.
fn record(source: &Path, primary: &mut Plan, dir: &Path, datacenter: &str, own: &Primary) -> Outcome {
    let entry = Secondary {
        datacenter: datacenter.to_owned(),
        id: own.id.clone(),
        directory: relative(source, dir)?.to_string_lossy().into_owned(),
        join: own.join.clone(),
    };
    match primary.secondaries.iter_mut().find(|one| one.id == entry.id) {
        Some(known) if *known == entry => return Ok(()),
        Some(known) => *known = entry,
        None => primary.secondaries.push(entry),
    }
    save_plan(source, primary)
}

/// The path from one directory to another. It is absolute if they are on different drives.
fn relative(from: &Path, to: &Path) -> Result<PathBuf, Failure> {
    let from = fs::canonicalize(from).map_err(failed("open", from))?;
    let to = fs::canonicalize(to).map_err(failed("open", to))?;
    let shared = from.components().zip(to.components()).take_while(|(a, b)| a == b).count();
    if shared == 0 {
        return Ok(to);
    }
    let up = from.components().skip(shared).map(|_| Component::ParentDir);
    Ok(up.chain(to.components().skip(shared)).collect())
}

/// Gives the finished secondary in `dir` the current addresses of its primary in `source`. Returns whether they have changed.
pub(super) fn follow_primary(
    session: &mut Context<'_, '_>,
    source: &Path,
    dir: &Path,
    plan: &mut Plan,
) -> Result<bool, Failure> {
    let mut primary = load_primary(source, dir, plan)?;
    if !primary.secondaries.iter().any(|entry| is_entry_of(plan, entry)) {
        let why = format!(
            "its {PLAN} does not list the datacenter in {}. Name the primary's current directory, not an older copy",
            dir.display()
        );
        return Err(refusal(source, &why));
    }
    update(session, source, &mut primary, dir, plan)
}

fn is_entry_of(plan: &Plan, entry: &Secondary) -> bool {
    plan.primary.as_ref().is_some_and(|own| own.id == entry.id)
}

/// Gives each secondary of `primary` its current addresses, or says how to. Returns whether any has changed or still must.
pub(super) fn update_secondaries(session: &mut Context<'_, '_>, source: &Path, primary: &mut Plan) -> bool {
    let mut was_behind = false;
    for entry in primary.secondaries.clone() {
        let dir = source.join(&entry.directory);
        let dir = fs::canonicalize(&dir).unwrap_or(dir);
        let updated =
            load_plan(&dir).and_then(|found| match found.filter(|plan| is_entry_of(plan, &entry)) {
                Some(mut plan) => update(session, source, primary, &dir, &mut plan),
                None => Err(Failure::new(format!("its directory is not at {}", dir.display()))),
            });
        match updated {
            Ok(changed) => was_behind |= changed,
            Err(_) if entry.join == join_addresses(primary) => {}
            Err(failure) => {
                was_behind = true;
                session.io.warn(format!(
                    "Warning: {} of {name} is out of date: {}. With the directory of {name} as DIRECTORY, run:\n    \
                     praetor secure -primary {} DIRECTORY",
                    join_key(primary),
                    failure.message.unwrap_or_default(),
                    shell_word(source),
                    name = entry.datacenter,
                ));
            }
        }
    }
    was_behind
}

/// Writes the addresses of `primary` into the files and the plan of a secondary. Returns whether they have changed.
fn update(
    session: &mut Context<'_, '_>,
    source: &Path,
    primary: &mut Plan,
    dir: &Path,
    plan: &mut Plan,
) -> Result<bool, Failure> {
    let Some(old) = plan.primary.clone() else { return Ok(false) };
    let own = Primary { url: primary.url(), join: join_addresses(primary), ..old.clone() };
    let changed = own != old;
    if changed {
        let before = server_settings(plan);
        plan.primary = Some(own.clone());
        let after = server_settings(plan);
        // The plan is saved last, so that another run still recognises the files that this one did not reach.
        for server in plan.servers() {
            let path = dir.join(&server.name).join(SETTINGS);
            match fs::read_to_string(&path) {
                Ok(text) if text == after => {}
                Ok(text) if text == before => {
                    replace(&path, &after, CERT_MODE)?;
                    session.io.say(format!(
                        "==> Updated {}. Copy it to that server, which reads it at its next start",
                        path.display()
                    ));
                }
                Ok(_) => session.io.warn(format!(
                    "Warning: {} was edited, and stays as it is. Set {} = {} in it.",
                    path.display(),
                    join_key(plan),
                    json!(own.join)
                )),
                Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
                Err(e) => return Err(failed("open", &path)(e)),
            }
        }
        save_plan(dir, plan)?;
    }
    record(source, primary, dir, &plan.datacenter, &own)?;
    Ok(changed)
}

/// Lets the replication token of the secondary in `dir` read the further prefixes of `-replicate`. Returns whether there were any.
pub(super) fn replicate(session: &mut Context<'_, '_>, dir: &Path, plan: &mut Plan) -> Result<bool, Failure> {
    let Some(mut own) = plan.primary.clone() else { return Ok(false) };
    if !add_prefixes(session, &mut own) {
        return Ok(false);
    }
    tokens::set_replication(&tokens::connect(session, dir, plan)?, &plan.datacenter, &own, false)?;
    let prefixes = json!(own.prefixes);
    plan.primary = Some(own);
    save_plan(dir, plan)?;
    session.io.say(format!(
        "The replication token may now read {prefixes}. Start with `praetor kv replication enable`."
    ));
    Ok(true)
}

/// The contents of a server's `federation.hcl`, which are empty if it needs none.
fn server_settings(plan: &Plan) -> String {
    let join = |primary: &Primary| format!("{} = {}\n", join_key(plan), json!(primary.join));
    let mut text = plan.primary.as_ref().map(join).unwrap_or_default();
    if plan.through_gateways {
        text += "connect {\n  enabled                            = true\n  enable_mesh_gateway_wan_federation = true\n}\n";
    }
    text
}

/// Creates the missing files of a federated server or of a gateway in the agent's directory. Returns whether anything was written.
pub(super) fn write_files(own: &Path, plan: &Plan, agent: &Agent) -> Result<bool, Failure> {
    if let Some(gateway) = &agent.gateway {
        let script = format!(
            "#!/bin/sh\n# Runs the mesh gateway beside this directory's agent.\ncd \"$(dirname \"$0\")\" || exit\n\
             exec praetor connect gateway -mesh -register -expose-servers -address '{}' -wan-address '{}' \\\n  \
             -http-addr '{}' -ca-file tls/ca.pem -token-file gateway.token \"$@\"\n",
            gateway_address(&agent.address),
            gateway_address(&gateway.wan_host),
            agent.url()
        );
        let created =
            write_if_missing(&own.join("gateway.token"), &format!("{}\n", gateway.token.expose()), KEY_MODE)?;
        return Ok(created | write_if_missing(&own.join("gateway.sh"), &script, 0o755)?);
    }
    let text = server_settings(plan);
    if agent.server && !text.is_empty() {
        write_if_missing(&own.join(SETTINGS), &text, CERT_MODE)
    } else {
        Ok(false)
    }
}
