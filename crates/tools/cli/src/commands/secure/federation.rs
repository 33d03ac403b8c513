//! Secondary datacenters and mesh gateways.

use super::{
    CA, CA_KEY, CERT_MODE, KEY_MODE, PLAN, failed, load_plan, make_dir, new_secret,
    plan::{Agent, Gateway, Plan, Primary, parse_agent},
    save_plan, tokens, write_if_missing,
};
use crate::commands::{Context, Failure, Outcome};
use serde_json::json;
use std::{fs, net::Ipv6Addr, path::Path};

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
        let is_gateway =
            plan.agents.iter().any(|one| one.name.eq_ignore_ascii_case(name) && one.gateway.is_some());
        return if is_gateway {
            Ok(())
        } else {
            Err(Failure::new(format!("{name} is a client without a gateway. Name a new agent")))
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

/// The values of `-replicate`, without the leading slash that keys do not have.
fn prefixes(session: &Context<'_, '_>) -> Vec<String> {
    session.flags.list("replicate").iter().map(|prefix| prefix.trim_start_matches('/').to_owned()).collect()
}

/// Makes the new `plan` a secondary of the datacenter in `source`, and creates its tokens there. Nothing is saved until those exist.
pub(super) fn make_secondary(
    session: &mut Context<'_, '_>,
    source: &Path,
    dir: &Path,
    plan: &mut Plan,
) -> Outcome {
    let refuse = |why: &str| Failure::new(format!("-primary {}: {why}", source.display()));
    let mut primary = load_plan(source)?.ok_or_else(|| refuse(&format!("it has no {PLAN}")))?;
    if primary.primary.is_some() {
        return Err(refuse("it is a secondary datacenter. Name the directory of its primary"));
    }
    if plan.datacenter == primary.datacenter || primary.secondaries.contains(&plan.datacenter) {
        return Err(refuse(&format!(
            "its federation already has a datacenter {}. Choose another name with -dc",
            plan.datacenter
        )));
    }
    if session.flags.given("domain").is_some() && plan.domain != primary.domain {
        return Err(refuse(&format!("its domain is {}, and -domain must be the same", primary.domain)));
    }
    session.flags.list("add-gateway").iter().try_for_each(|text| add_gateway(plan, text))?;
    let gateways = Vec::from_iter(
        primary.agents.iter().filter_map(|one| Some(gateway_address(&one.gateway.as_ref()?.wan_host))),
    );
    let is_first = primary.secondaries.is_empty();
    primary.through_gateways |= is_first && !gateways.is_empty();
    if primary.through_gateways && plan.agents.iter().all(|one| one.gateway.is_none()) {
        return Err(refuse("it federates through mesh gateways, so the new datacenter needs -add-gateway"));
    }
    let own = Primary {
        datacenter: primary.datacenter.clone(),
        url: primary.servers().next().map(Agent::url).unwrap_or_default(),
        join: if primary.through_gateways {
            gateways
        } else {
            primary.servers().map(|one| one.address.clone()).collect()
        },
        replication_token: new_secret()?,
        prefixes: prefixes(session),
    };
    let client = tokens::connect(session, source, &primary)?;
    tokens::set_replication(&client, &plan.datacenter, &own, true)?;
    plan.agents.iter().try_for_each(|agent| tokens::create_for(&client, plan, agent))?;
    (plan.primary, plan.through_gateways) = (Some(own), primary.through_gateways);
    (plan.domain, plan.gossip_key, plan.management) =
        (primary.domain.clone(), primary.gossip_key.clone(), primary.management.clone());
    make_dir(dir)?;
    for (name, mode) in [(CA_KEY, KEY_MODE), (CA, CERT_MODE)] {
        let text = fs::read_to_string(source.join(name)).map_err(failed("open", &source.join(name)))?;
        if !write_if_missing(&dir.join(name), &text, mode)?
            && fs::read_to_string(dir.join(name)).ok() != Some(text)
        {
            return Err(Failure::new(format!(
                "{} belongs to another CA. Use a new directory",
                dir.join(name).display()
            )));
        }
    }
    primary.secondaries.push(plan.datacenter.clone());
    save_plan(source, &primary)?;
    for server in primary.servers().filter(|_| is_first && primary.through_gateways) {
        let own = source.join(&server.name);
        make_dir(&own).and_then(|()| write_files(&own, &primary, server))?;
        session.io.say(format!(
            "==> Made {}. Copy it to that server and restart it, one server at a time",
            own.join(SETTINGS).display()
        ));
    }
    Ok(())
}

/// Lets the replication token of the secondary in `dir` read the further prefixes of `-replicate`.
pub(super) fn replicate(session: &mut Context<'_, '_>, dir: &Path, plan: &mut Plan) -> Outcome {
    let mut wanted = prefixes(session);
    wanted.retain(|prefix| plan.primary.as_ref().is_none_or(|primary| !primary.prefixes.contains(prefix)));
    if wanted.is_empty() {
        return Ok(());
    }
    let client = tokens::connect(session, dir, plan)?;
    let Some(primary) = &mut plan.primary else {
        return Err(Failure::new("-replicate is for a secondary datacenter"));
    };
    primary.prefixes.extend(wanted);
    tokens::set_replication(&client, &plan.datacenter, primary, false)?;
    session.io.say(format!(
        "The replication token may now read {}. Start with `praetor kv replication enable`.",
        json!(primary.prefixes)
    ));
    save_plan(dir, plan)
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
    let key = if plan.through_gateways { "primary_gateways" } else { "retry_join_wan" };
    let mut text =
        plan.primary.as_ref().map(|primary| format!("{key} = {}\n", json!(primary.join))).unwrap_or_default();
    if plan.through_gateways {
        text += "connect {\n  enabled                            = true\n  enable_mesh_gateway_wan_federation = true\n}\n";
    }
    if agent.server && !text.is_empty() {
        write_if_missing(&own.join(SETTINGS), &text, CERT_MODE)
    } else {
        Ok(false)
    }
}
