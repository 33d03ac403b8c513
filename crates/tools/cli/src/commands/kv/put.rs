//! `kv put`.

use crate::{
    commands::{Command, Common, Context, Failure, Outcome, lookup::try_read},
    flags::{Flag, Kind},
    text::argument_or_file,
};
use api_client::blocking::{Client, Params};
use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::Value;

pub(crate) static COMMAND: Command = Command {
    path: "kv put",
    synopsis: "Write data to the KV store",
    usage: "[options] KEY [DATA]",
    about: "Writes DATA to KEY. DATA is a literal value, @file, or - for stdin. The\n\
            default is an empty value.",
    flags: &[
        Flag::new(
            "cas",
            Kind::Bool,
            "Check-and-set: write only if -modify-index matches (0: the key must not exist).",
        ),
        Flag::new("modify-index", Kind::Uint, "Expected modify index for -cas."),
        Flag::new("flags", Kind::Uint, "A number stored with the key."),
        Flag::new("base64", Kind::Bool, "Decode DATA from base64."),
        Flag::new("session", Kind::Text, "Session ID for -acquire and -release."),
        Flag::new("acquire", Kind::Bool, "Acquire the lock on the key."),
        Flag::new("release", Kind::Bool, "Release the lock on the key."),
        Flag::new("ttl", Kind::Text, "Delete the key after this time, such as 30s. Default: never."),
    ],
    common: Common::ServerTenancy,
    run,
};

fn run(session: &mut Context<'_, '_>) -> Outcome {
    let args = session.flags.args.clone();
    let (key, data) = match args.as_slice() {
        [] => return Err(Failure::new("Error! Missing KEY argument")),
        [key] => (key, None),
        [key, data] => (key, Some(data)),
        more => {
            let n = more.len();
            return Err(Failure::new(format!("Error! Too many arguments (expected 1 or 2, got {n})"))
                .advise("Give one KEY and one DATA. Quote DATA if it has spaces."));
        }
    };
    let mut data = match data {
        None if session.env.data().is_some() => return Err(Failure::new("Error! KEY is not UTF-8 text")),
        None => Vec::new(),
        Some(arg) => match session.env.data() {
            Some(bytes) if arg != "-" && !arg.starts_with('@') => bytes.to_vec(),
            _ => argument_or_file(arg, session.io).map_err(|e| Failure::new(format!("Error! {e}")))?,
        },
    };
    if session.flags.bool("base64") {
        data = match STANDARD.decode(&data) {
            Ok(decoded) => decoded,
            Err(e) => return Err(Failure::new(format!("Error! Cannot base 64 decode data: {e}"))),
        };
    }
    let flags = &session.flags;
    let (acquire, release, cas) = (flags.bool("acquire"), flags.bool("release"), flags.bool("cas"));
    let (holder, index) =
        (flags.text("session").to_owned(), flags.number::<u64>("modify-index").unwrap_or(0));
    if (acquire || release) && holder.is_empty() {
        return Err(Failure::new("Error! Missing -session (required with -acquire and -release)"));
    }
    if key.starts_with('/') {
        return Err(Failure::new(format!(
            "Error! Failed writing data: Invalid key. Key must not begin with a '/': {key}"
        )));
    }
    let mut query = Params::new();
    let number = flags.number::<u64>("flags").unwrap_or(0);
    if number != 0 {
        query = query.with("flags", number.to_string());
    }
    if let Some(ttl) = flags.given("ttl") {
        api::duration::parse(ttl).map_err(|e| Failure::duration("ttl", ttl, &e))?;
        query = query.with("ttl", ttl);
    }
    let (query, done, refused) = if acquire {
        let refused = "Error! Did not acquire lock".to_owned();
        (query.with("acquire", holder), "Lock acquired on", refused)
    } else if release {
        let refused = "Error! Did not release lock".to_owned();
        (query.with("release", holder), "Lock released on", refused)
    } else if cas {
        let refused = if index == 0 {
            format!("Error! Did not write to {key}: CAS performed with index=0 and key already exists.")
        } else {
            format!("Error! Did not write to {key}: CAS failed")
        };
        (query.with("cas", index.to_string()), "Data written to", refused)
    } else {
        (query, "Data written to", format!("Error! Did not write to {key}"))
    };
    if acquire || release {
        session.warn_of_ignored(&["cas", "modify-index"], "with -acquire and -release");
    } else {
        session.warn_of_ignored(&["session"], "without -acquire or -release");
        if !cas {
            session.warn_of_ignored(&["modify-index"], "without -cas, so the write is unconditional");
        }
    }
    if acquire && release {
        session.warn_of_ignored(&["release"], "with -acquire");
    }
    let client = session.client()?;
    let path = format!("/v1/kv/{key}");
    let is_repeated = !acquire && !release && !query.has("ttl") && holds(&client, &path, &data, number);
    let answer = client
        .put(&path, client.scoped(query), data)
        .map_err(Failure::request("Error! Failed writing data"))?;
    if answer.text() != "true" {
        return Err(Failure::new(refused));
    }
    session.io.say(format!("Success! {done}: {key}"));
    if is_repeated {
        // The API does not show whether a key has a TTL.
        let why = format!("{key:?} already had this value, so its watchers are not woken");
        session.io.unchanged(why, "Only its TTL has ended, if it had one.");
    }
    if args.len() == 1 && key.contains('=') && !acquire && !release {
        session.io.warn("Warning: the value is empty. Separate KEY and DATA with a space, not with \"=\".");
    }
    Ok(())
}

/// Whether the key is stored as a plain write of `data` and `flags` would leave it. Such a write resets `LockIndex`.
fn holds(client: &Client, path: &str, data: &[u8], flags: u64) -> bool {
    try_read(client, path, Params::new()).is_some_and(|[stored]: [Value; 1]| {
        let value = stored["Value"].as_str().unwrap_or_default();
        stored["Flags"] == flags && stored["LockIndex"] == 0 && value == STANDARD.encode(data)
    })
}
