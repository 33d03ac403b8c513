//! Writes several config entries at once.

use crate::commands::Failure;
use api_client::{
    ClientError,
    blocking::{Client, Params},
};
use serde::Serialize;
use serde_json::{Value, json};

/// Why a set of entries was not reported as written.
pub(in crate::commands) enum Unwritten {
    /// They can only be written one by one, for this reason.
    NotTogether(String),
    /// The servers do not accept them.
    Refused(Failure),
    Failed(Failure),
}

/// With `is_checked`, each item's `ModifyIndex` is that of the stored entry, or 0.
pub(in crate::commands) fn write(
    client: &Client,
    entries: &[impl Serialize],
    deletions: &[Value],
    is_checked: bool,
) -> Result<(), Unwritten> {
    let body = json!({ "Entries": entries, "Delete": deletions }).to_string();
    let Err(error) = client.put("/v1/config-txn", client.scoped(Params::new().flag("cas", is_checked)), body)
    else {
        return Ok(());
    };
    let unwritten = Failure::request("Nothing was written");
    Err(match error {
        ClientError::Status { status: 404, .. } => Unwritten::NotTogether("the agent is older than 0.4.0".to_owned()),
        ClientError::Status { status: 501, body } => {
            Unwritten::NotTogether(body.trim().trim_end_matches("; nothing was changed").to_owned())
        }
        ClientError::Status { status: 409, .. } => Unwritten::Failed(unwritten(error).advise(
            "It has changed meanwhile, or the token cannot read it. In a secondary datacenter, name the primary with -datacenter.",
        )),
        ClientError::Status { status: 400 | 403, .. } => Unwritten::Refused(unwritten(error)),
        ClientError::Status { status: 413 | 429, .. } => Unwritten::Failed(unwritten(error)),
        error => {
            let failure = Failure::request("Error writing config entries")(error);
            let unknown = || "Either all of them were written or none. Run the command again.".to_owned();
            Unwritten::Failed(Failure { hint: failure.hint.or_else(|| Some(unknown())), ..failure })
        }
    })
}
