//! `acl bootstrap`.

use super::{
    Command, Common, Context, Failure, Outcome,
    format::{FORMAT, Format},
    object::Object as _,
    token::Token,
};
use crate::text::text_argument;
use api_client::{Rejection, blocking::Params};
use std::path::Path;

pub(in crate::commands) static COMMAND: Command = Command {
    path: "acl bootstrap",
    synopsis: "Bootstrap the ACL system",
    usage: "[options] [SECRET | FILE | -]",
    about: "Creates and prints the initial management token, which has all permissions.\n\
            This works only once. You may supply the secret, a UUID; pass it in a file or\n\
            on stdin (-) to keep it off the command line.",
    flags: &[FORMAT],
    common: Common::Server,
    run,
};

const ALREADY_BOOTSTRAPPED_HINT: &str = "ACLs are already bootstrapped. Use a token with acl:write to create more tokens with `acl token create`.\n\
                    If no such token is left, write the reset index to the file acl-bootstrap-reset in the leader's data directory, and try again.";

fn run(session: &mut Context<'_, '_>) -> Outcome {
    if session.flags.args.len() > 1 {
        return Err(Failure::new("This command takes up to one argument"));
    }
    let format = Format::of(session)?;
    let secret = match session.flags.args.first().cloned() {
        None => None,
        Some(given) => {
            let source = if Path::new(&given).is_file() { format!("@{given}") } else { given };
            let text = text_argument(&source, session.io)
                .map_err(|e| Failure::new(format!("Error reading the secret: {e}")))?;
            match text.trim() {
                "" => return Err(Failure::new("Error reading the secret: it is empty")),
                text => Some(text.to_owned()),
            }
        }
    };
    let body = secret.map(|s| serde_json::json!({ "BootstrapSecret": s }).to_string()).unwrap_or_default();
    let client = session.client()?;
    let answer = client.put("/v1/acl/bootstrap", client.scoped(Params::new()), body).map_err(|e| {
        // Bootstrapping needs no token, so omit the usual hint to try a different token.
        let is_bootstrapped = e.rejection() == Some(Rejection::AlreadyBootstrapped);
        Failure {
            hint: is_bootstrapped.then(|| ALREADY_BOOTSTRAPPED_HINT.to_owned()),
            ..Failure::request("Failed ACL bootstrapping")(e)
        }
    })?;
    format.show(session, &answer, Token::pretty)
}
