//! `acl explain`.

use super::{
    Command, Common, Context, Failure, Outcome,
    format::{FORMAT, Format, LABELS, Lines},
    token::{ACCESSOR_ID, full_accessor},
};
use api_client::blocking::Params;
use serde::Deserialize;
use serde_json::json;

pub(in crate::commands) static COMMAND: Command = Command {
    path: "acl explain",
    synopsis: "Explain why a token is allowed or denied access",
    usage: "[options] RESOURCE[:LEVEL] [NAME]",
    about: "Shows whether a token (by default the current one) has a permission, the\n\
            deciding rule and its source, and what would grant a denied permission. Use it\n\
            to debug a 403 response.\n\n\
            RESOURCE is acl, agent, event, intention, key, keyring, mesh, node, operator,\n\
            peering, query, service or session. LEVEL is read (default) or write; keys\n\
            also accept list and write-prefix.\n\n    \
            praetor acl explain service:write web",
    flags: &[ACCESSOR_ID, FORMAT],
    common: Common::ServerTenancy,
    run,
};

/// The API's explanation of an access decision.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Explanation {
    allow: bool,
    #[serde(default, rename = "AccessorID")]
    accessor_id: String,
    #[serde(default)]
    source: String,
    #[serde(default)]
    decided_by: String,
    #[serde(default)]
    rule: String,
    #[serde(default)]
    policy: String,
    #[serde(default)]
    role: String,
    #[serde(default)]
    grant: String,
}

fn run(session: &mut Context<'_, '_>) -> Outcome {
    let format = Format::of(session)?;
    session.at_most(2)?;
    let Some(what) = session.flags.args.first().cloned() else {
        return Err(Failure::with_help("Missing RESOURCE argument"));
    };
    let (resource, level) = what.split_once(':').unwrap_or((&what, "read"));
    let name = session.flags.args.get(1).cloned().unwrap_or_default();
    let mut params = json!({ "Resource": resource, "Segment": name, "Access": level });
    let given = session.flags.text("accessor-id").to_owned();
    let client = session.client()?;
    if !given.is_empty() {
        params["AccessorID"] = full_accessor(&client, &given)?.into();
    }
    let answer = client
        .post("/v1/internal/acl/explain", client.scoped(Params::new()), params.to_string())
        .map_err(Failure::request("Error explaining the decision"))?;
    format.show(session, &answer, |e: &Explanation, _| {
        let target = if name.is_empty() { String::new() } else { format!(" on {name:?}") };
        pretty(e, &format!("{resource}:{level}{target}"))
    })
}

fn pretty(e: &Explanation, asked: &str) -> String {
    let mut lines = Lines::new(LABELS);
    lines.label("Permission", asked);
    lines.label("Allowed", if e.allow { "yes" } else { "no" });
    lines.some("Token", &e.accessor_id);
    lines.some("Token from", &e.source);
    lines.some("Decided by", &e.decided_by);
    lines.text("Rule", &e.rule);
    lines.some("Policy", &e.policy);
    lines.some("Role", &e.role);
    lines.text("To allow it", &e.grant);
    lines.finish().trim_end().to_owned()
}
