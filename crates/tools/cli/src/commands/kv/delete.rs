//! `kv delete`.

use super::{counted, get::fetch};
use crate::{
    commands::{Command, Common, Context, Failure, Outcome, lookup::is_absent},
    flags::{Flag, Kind},
    text::printable,
};
use api_client::blocking::Params;

pub(crate) static COMMAND: Command = Command {
    path: "kv delete",
    synopsis: "Delete data from the KV store",
    usage: "[options] KEY_OR_PREFIX",
    about: "Deletes a key, or all keys under a prefix. With -recurse, it reports on stderr how many keys the prefix had just before.",
    flags: &[
        Flag::new("cas", Kind::Bool, "Check-and-set: delete only if -modify-index matches."),
        Flag::new("dry-run", Kind::Bool, "With -recurse, list the keys without deleting them."),
        Flag::new("modify-index", Kind::Uint, "Expected modify index for -cas."),
        Flag::new("recurse", Kind::Bool, "Delete all keys under the prefix."),
    ],
    common: Common::ServerTenancy,
    run,
};

fn run(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(1)?;
    let flags = &session.flags;
    let (cas, recurse) = (flags.bool("cas"), flags.bool("recurse"));
    let index = flags.number::<u64>("modify-index").unwrap_or(0);
    let key = super::key_argument(session);
    if key.is_empty() && !recurse {
        return Err(Failure::new("Error! Missing KEY argument"));
    }
    if cas && index == 0 {
        return Err(Failure::new(
            "Cannot delete a key that does not exist. Provide a -modify-index greater than than 0.",
        ));
    }
    if !cas && index != 0 {
        return Err(Failure::new("Cannot specify -modify-index without -cas!"));
    }
    if cas && recurse {
        return Err(Failure::new("Cannot specify both -cas and -recurse!"));
    }
    let is_dry_run = flags.bool("dry-run");
    if is_dry_run && !recurse {
        return Err(Failure::new("Cannot specify -dry-run without -recurse!"));
    }
    let client = session.client()?;
    let keys = recurse.then(|| {
        fetch::<Vec<String>>(&client, &key, Params::new().flag("keys", true)).map(Option::unwrap_or_default)
    });
    if is_dry_run {
        let keys = keys.transpose()?.unwrap_or_default();
        keys.iter().for_each(|key| session.io.say(printable(key)));
        session.io.warn(format!("Would delete {}.", counted(keys.len())));
        session.warn_if_filtered(&client);
        return Ok(());
    }
    let was_absent = !recurse && is_absent(&client, &format!("/v1/kv/{key}"), Params::new());
    let mut query = Params::new().flag("recurse", recurse);
    if cas {
        query = query.with("cas", index.to_string());
    }
    let answer = client.delete(&format!("/v1/kv/{key}"), client.scoped(query), "").map_err(
        Failure::request(if recurse {
            format!("Error! Did not delete prefix {key}")
        } else {
            format!("Error! Did not delete key {key}")
        }),
    )?;
    if cas && answer.text() != "true" {
        return Err(Failure::new(format!("Error! Did not delete key {key}: CAS failed")));
    }
    session.io.say(if recurse {
        format!("Success! Deleted keys with prefix: {key}")
    } else {
        format!("Success! Deleted key: {key}")
    });
    match keys {
        Some(Ok(keys)) => {
            session.io.warn(format!("Deleted {}.", counted(keys.len())));
            if keys.is_empty() && client.acl_hint().is_none() {
                session.io.unchanged(
                    format!("no key begins with {key:?}"),
                    "A prefix is literal, without wildcards. `kv get -keys` lists the keys.",
                );
            }
        }
        Some(Err(_unlisted)) => {
            session.io.warn("The keys could not be listed beforehand, so their number is unknown.");
        }
        None if was_absent => {
            session.io.unchanged(format!("the key {key:?} did not exist"), "`kv get -keys` lists the keys.");
        }
        None => {}
    }
    if !recurse && key.ends_with('/') {
        session.io.warn("Warning: any keys under this prefix remain. To delete them too, add -recurse.");
    }
    Ok(())
}
