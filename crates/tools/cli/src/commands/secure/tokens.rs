//! Creates the ACL tokens of agents, gateways and replication in the running primary datacenter.

use super::{
    CA, TOKEN,
    plan::{Agent, Plan, Primary},
};
use crate::commands::{Context, Failure, Outcome};
use api_client::{
    ClientError, Settings,
    blocking::{Client, Params},
};
use serde_json::{Value, json};
use std::path::Path;
use types::SecretToken;

/// Connects with the credentials in `dir`.
pub(super) fn connect(session: &Context<'_, '_>, dir: &Path, plan: &Plan) -> Result<Client, Failure> {
    let url = plan.primary.as_ref().map_or_else(|| plan.url(), |primary| primary.url.clone());
    let (ca, token) = (dir.join(CA).display().to_string(), dir.join(TOKEN).display().to_string());
    let own = |name: &str| match name {
        "http-addr" => Some(url.as_str()),
        "ca-file" => Some(ca.as_str()),
        "token-file" => Some(token.as_str()),
        _ => None,
    };
    let (flags, env) = (&session.flags, session.env);
    // Honour flags but not the `CONSUL_*` variables, which may point to another datacenter.
    let (has_token, system) =
        (flags.given("token").is_some(), |name: &str| env.get(name).filter(|_| name.starts_with("SSL_")));
    let flag =
        |name: &str| flags.given(name).or_else(|| own(name).filter(|_| !(has_token && name == "token-file")));
    let settings = Settings::read(&flag, &system, |_warning| {}).map_err(|e| Failure::new(e.to_string()))?;
    Client::new(settings).map_err(|e| Failure::new(e.to_string()))
}

fn failed(action: &str) -> impl FnOnce(ClientError) -> Failure {
    let hint =
        "The datacenter must be running. Select a reachable agent with -http-addr=https://ADDRESS:8501.";
    let failure = Failure::request(format!("Failed to {action}"));
    move |error| Failure { hint: Some(hint.into()), ..failure(error) }
}

/// Fails unless the primary datacenter answers and accepts the token.
pub(super) fn probe(client: &Client, datacenter: &str) -> Outcome {
    client
        .get("/v1/acl/policy/name/global-management", Params::new())
        .map(drop)
        .map_err(failed(&format!("read the ACLs of {datacenter}")))
}

/// Creates a token, unless a run that failed later has created it.
fn create(client: &Client, secret: &SecretToken, holder: &str, mut body: Value) -> Outcome {
    body["SecretID"] = secret.expose().into();
    let exists = || {
        let tokens = client.get("/v1/acl/tokens", Params::new()).and_then(|all| all.json::<Vec<Value>>());
        tokens.is_ok_and(|all| all.iter().any(|token| token["SecretID"] == secret.expose()))
    };
    match client.put("/v1/acl/token", Params::new(), body.to_string()) {
        Ok(_) => Ok(()),
        Err(ClientError::Status { .. }) if exists() => Ok(()),
        Err(error) => Err(failed(&format!("create the token of {holder}"))(error)),
    }
}

/// Creates a policy, or replaces its rules.
fn set_policy(client: &Client, name: &str, rules: &str) -> Outcome {
    let write = || {
        let stored = client.find(&format!("/v1/acl/policy/name/{name}"), Params::new())?;
        let stored = stored.map(|answer| answer.json::<Value>()).transpose()?.unwrap_or_default();
        let path = stored["ID"]
            .as_str()
            .map_or_else(|| "/v1/acl/policy".to_owned(), |id| format!("/v1/acl/policy/{id}"));
        client.put(&path, Params::new(), json!({ "Name": name, "Rules": rules }).to_string())
    };
    write().map(drop).map_err(failed(&format!("create the policy {name}")))
}

/// Creates the token of an agent, and that of its gateway.
pub(super) fn create_for(client: &Client, plan: &Plan, agent: &Agent) -> Outcome {
    let body = json!({
        "Description": format!("Agent of {}", agent.name),
        "NodeIdentities": [{ "NodeName": agent.name, "Datacenter": plan.datacenter }],
        "TemplatedPolicies": [{ "TemplateName": "builtin/dns" }],
    });
    create(client, &agent.token, &agent.name, body)?;
    let Some(gateway) = &agent.gateway else { return Ok(()) };
    let name = format!("mesh-gateway-{}-{}", plan.datacenter, agent.name);
    let rules = format!(
        "service \"mesh-gateway\" {{ policy = \"write\" }}\nagent {} {{ policy = \"read\" }}\nnode_prefix \"\" {{ policy = \"read\" }}\n\
         service_prefix \"\" {{ policy = \"read\" }}\nnamespace_prefix \"\" {{\n  service_prefix \"\" {{ policy = \"read\" }}\n}}\n",
        json!(agent.name)
    );
    set_policy(client, &name, &rules)?;
    create(client, &gateway.token, &name, json!({ "Description": name, "Policies": [{ "Name": name }] }))
}

/// Gives the replication token of a secondary datacenter its permissions, and with `is_new` creates it.
pub(super) fn set_replication(client: &Client, datacenter: &str, primary: &Primary, is_new: bool) -> Outcome {
    let name = format!("replication-{datacenter}");
    let keys = primary
        .prefixes
        .iter()
        .map(|prefix| format!("key_prefix {} {{ policy = \"list\" }}\n", json!(prefix)));
    set_policy(
        client,
        &name,
        &format!("acl = \"write\"\noperator = \"write\"\n{}", String::from_iter(keys)),
    )?;
    match is_new {
        true => create(
            client,
            &primary.replication_token,
            &name,
            json!({ "Description": name, "Policies": [{ "Name": name }] }),
        ),
        false => Ok(()),
    }
}
