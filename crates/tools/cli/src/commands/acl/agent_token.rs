//! `acl set-agent-token`.

use super::{Command, Common, Context, Failure, Outcome};
use crate::text::{choices, text_argument};
use api_client::{Path, Rejection, blocking::Params};

pub(in crate::commands) static COMMAND: Command = Command {
    path: "acl set-agent-token",
    synopsis: "Set an ACL token on the local agent",
    usage: "[options] TYPE TOKEN",
    about: "Sets one of the local agent's ACL tokens. TOKEN may be @file, or - for stdin;\n\
            an empty value clears it. The token is lost when the agent stops unless\n\
            acl.enable_token_persistence is set. TYPE is one of:\n\n    \
            default                           requests without a token\n    \
            agent                             node registration\n    \
            recovery                          the agent API while servers are down\n    \
            replication                       replication from the primary datacenter\n    \
            config_file_service_registration  services in configuration files\n    \
            dns                               DNS queries",
    flags: &[],
    common: Common::Server,
    run,
};

/// The token types, each with its CLI name and its API name.
const TYPES: [(&str, &str); 7] = [
    ("default", "default"),
    ("agent", "agent"),
    ("recovery", "agent_recovery"),
    ("agent_recovery", "agent_recovery"),
    ("replication", "replication"),
    ("config_file_service_registration", "config_file_service_registration"),
    ("dns", "dns"),
];

fn run(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(2)?;
    let (kind, given) = match session.flags.args.as_slice() {
        [] => return Err(Failure::with_help("Error! Missing TYPE and TOKEN arguments")),
        [_] => return Err(Failure::with_help("Error! Missing TOKEN argument")),
        [kind, given, ..] => (kind.clone(), given.clone()),
    };
    let Some((_, slot)) = TYPES.iter().find(|(name, _)| *name == kind) else {
        let hint = choices(&kind, &TYPES.map(|(name, _)| name));
        return Err(Failure::with_help(format!("Unknown token type: {kind}")).advise(hint));
    };
    let token = text_argument(&given, session.io)
        .map_err(|e| Failure::new(format!("Error reading the token: {e}")))?;
    let client = session.client()?;
    client
        .put(
            Path::of("/v1/agent/token/", slot),
            client.scoped(Params::new()),
            serde_json::json!({ "Token": token.trim() }).to_string(),
        )
        .map_err(Failure::request(format!("Failed to set ACL token {kind:?}")))?;
    session.io.say(format!("ACL token {kind:?} set successfully"));
    // The recovery token exists only on the agent.
    if *slot != "agent_recovery" && !token.trim().is_empty() && is_unknown(session, token.trim()) {
        session.io.warn(
            "Warning: the servers do not know this token, and refuse it until it is created or replicated. TOKEN must be a SecretID, not an AccessorID.",
        );
    }
    Ok(())
}

/// Whether the servers of the agent's datacenter say that `secret` is no token.
fn is_unknown(session: &Context<'_, '_>, secret: &str) -> bool {
    let Ok(client) = session.client_as(secret) else { return false };
    let answer = client.get("/v1/acl/token/self", Params::new());
    answer.is_err_and(|error| {
        matches!(error.rejection(), Some(Rejection::TokenNotFound | Rejection::ObjectNotFound))
    })
}
