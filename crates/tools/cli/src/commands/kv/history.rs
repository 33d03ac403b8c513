//! `kv history`.

use super::{FORMAT, print_list, required_argument, warn_of_star};
use crate::{
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind},
};
use api_client::blocking::Params;
use serde_json::{Value, json};

pub(crate) static ENABLE: Command = Command {
    path: "kv history enable",
    synopsis: "Keep the history of a prefix",
    usage: "[options] PREFIX",
    about: "Starts to keep earlier versions of the keys under a prefix, or changes the given bounds. The prefix / covers all keys.",
    flags: &[
        Flag::new(
            "max-age",
            Kind::Text,
            "How long a version is kept after it was replaced, such as 12h or 7d. Default: 30d.",
        ),
        Flag::new(
            "max-bytes",
            Kind::Text,
            "Size of the whole history, in bytes or with a unit such as MB or MiB. Default: 16MiB.",
        ),
        Flag::new("max-versions", Kind::Uint, "Earlier versions of each key. Default: 10."),
    ],
    common: Common::ServerTenancy,
    run: enable,
};

pub(crate) static DISABLE: Command = Command {
    path: "kv history disable",
    synopsis: "Discard the history of a prefix",
    usage: "[options] PREFIX",
    about: "Discards all earlier versions under a prefix, and stops keeping them. The keys stay.",
    flags: &[],
    common: Common::ServerTenancy,
    run: disable,
};

pub(crate) static PREFIXES: Command = Command {
    path: "kv history prefixes",
    synopsis: "List the prefixes that have a history",
    usage: "[options]",
    about: "Lists the prefixes of a namespace that have a history, with their bounds and sizes.",
    flags: &[FORMAT],
    common: Common::ServerTenancy,
    run: prefixes,
};

pub(crate) static LIST: Command = Command {
    path: "kv history list",
    synopsis: "List the versions of a key",
    usage: "[options] KEY_OR_PREFIX",
    about: "Lists the versions of a key with their time and token, beginning with the current one.",
    flags: &[FORMAT, Flag::new("recurse", Kind::Bool, "List all changed and deleted keys under the prefix.")],
    common: Common::ServerTenancy,
    run: list,
};

pub(crate) static GET: Command = Command {
    path: "kv history get",
    synopsis: "Read a key as it was at an index",
    usage: "[options] -at INDEX KEY",
    about: "Prints the value that a key had at an index.",
    flags: &[Flag::new("at", Kind::Uint, "The index. Required.")],
    common: Common::ServerTenancy,
    run: get,
};

pub(crate) static DIFF: Command = Command {
    path: "kv history diff",
    synopsis: "Compare two versions of a key",
    usage: "[options] -from INDEX KEY",
    about: "Prints a unified diff, or nothing if the values and flags are equal.",
    flags: &[
        Flag::new("from", Kind::Uint, "The index of the old version. Required."),
        Flag::new("to", Kind::Uint, "The index of the new version. Default: the current one."),
    ],
    common: Common::ServerTenancy,
    run: diff,
};

pub(crate) static REVERT: Command = Command {
    path: "kv history revert",
    synopsis: "Restore an earlier version of a key or a prefix",
    usage: "[options] -to INDEX KEY_OR_PREFIX",
    about: "Writes the value and flags that a key had at an index, or deletes it if it did not exist. With -recurse it does so for all keys\n\
            under a prefix, can be repeated after an interruption, and exits with 2 if it could not revert everything.",
    flags: &[
        Flag::new("deleted-only", Kind::Bool, "With -recurse, bring back only the keys that are missing."),
        Flag::new("dry-run", Kind::Bool, "With -recurse, list the changes without making them."),
        Flag::new(
            "modify-index",
            Kind::Uint,
            "Check-and-set: the current index of the key, or 0 if it is deleted.",
        ),
        Flag::new("recurse", Kind::Bool, "Revert all keys under the prefix."),
        Flag::new(
            "to",
            Kind::Text,
            "The index, or with -recurse also a time such as 2026-01-31T09:00:00Z. Required.",
        ),
    ],
    common: Common::ServerTenancy,
    run: revert,
};

pub(crate) static PURGE: Command = Command {
    path: "kv history purge",
    synopsis: "Remove earlier versions of a key",
    usage: "[options] KEY_OR_PREFIX",
    about: "Removes earlier versions from the history. The current value stays, and so do the Raft log and existing snapshots.",
    flags: &[
        Flag::new("recurse", Kind::Bool, "Purge all keys under the prefix."),
        Flag::new("through", Kind::Uint, "Keep the versions after this index."),
    ],
    common: Common::ServerTenancy,
    run: purge,
};

/// The value of an index flag; empty if it is not given.
fn index(session: &Context<'_, '_>, flag: &str) -> String {
    session.flags.number::<u64>(flag).map(|index| index.to_string()).unwrap_or_default()
}

fn required_index(session: &Context<'_, '_>, flag: &'static str) -> Result<Params, Failure> {
    let index = index(session, flag);
    if index.is_empty() {
        return Err(Failure::new(format!("Error! Missing -{flag}"))
            .advise("`kv history list` shows the index of each version."));
    }
    Ok(Params::new().with(flag, index))
}

/// Rewrites a duration that may begin with days, such as `1d12h`, in the API's notation, which has none.
fn without_days(text: &str) -> Result<String, api::duration::DurationError> {
    let in_hours = text.split_once('d').and_then(|(days, rest)| {
        let days = days.parse::<f64>().ok().filter(|days| days.is_finite())?;
        Some(format!("{}h{rest}", days * 24.0))
    });
    let text = in_hours.unwrap_or_else(|| text.to_owned());
    api::duration::parse(&text)?;
    Ok(text)
}

/// Parses a whole number with an optional unit of bytes.
fn size(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let factor = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "kib" => 1 << 10,
        "mib" => 1 << 20,
        "gib" => 1 << 30,
        _ => return None,
    };
    number.trim_end().parse::<u64>().ok()?.checked_mul(factor)
}

fn enable(session: &mut Context<'_, '_>) -> Outcome {
    let prefix = required_argument(session, "PREFIX")?;
    let flags = &session.flags;
    let age = flags
        .given("max-age")
        .map(|text| without_days(text).map_err(|e| Failure::duration("max-age", text, &e)))
        .transpose()?;
    let invalid = |text| {
        Failure::new(format!(
            "invalid value {text:?} for flag -max-bytes: write a size such as 1000000, 50MB or 16MiB"
        ))
    };
    let bytes = flags.given("max-bytes").map(|text| size(text).ok_or_else(|| invalid(text))).transpose()?;
    let versions = flags.number::<u64>("max-versions");
    let body = json!({ "MaxVersions": versions, "MaxAge": age, "MaxBytes": bytes }).to_string();
    let client = session.client()?;
    let answer = client.put(&format!("/v1/kv-history/prefix/{prefix}"), client.scoped(Params::new()), body);
    answer.map_err(Failure::request("Error enabling the history"))?;
    session.io.say(format!("Success! Keeping the history of prefix: {prefix}"));
    warn_of_star(session, &prefix, "history");
    Ok(())
}

fn disable(session: &mut Context<'_, '_>) -> Outcome {
    let prefix = required_argument(session, "PREFIX")?;
    let client = session.client()?;
    let answer = client.delete(&format!("/v1/kv-history/prefix/{prefix}"), client.scoped(Params::new()), "");
    answer.map_err(Failure::request("Error disabling the history"))?;
    session.io.say(format!("Success! Discarded the history of prefix: {prefix}"));
    Ok(())
}

fn prefixes(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    print_list(
        session,
        "/v1/kv-history/prefixes",
        Params::new(),
        &["Prefix", "MaxVersions", "MaxAge", "MaxBytes", "Changes", "Bytes"],
    )
}

fn list(session: &mut Context<'_, '_>) -> Outcome {
    let path = format!("/v1/kv-history/versions/{}", required_argument(session, "KEY")?);
    let query = Params::new().flag("recurse", session.flags.bool("recurse"));
    print_list(session, &path, query, &["Key", "Index", "Time", "Size", "Deleted", "AccessorID"])
}

fn get(session: &mut Context<'_, '_>) -> Outcome {
    let key = required_argument(session, "KEY")?;
    let query = required_index(session, "at")?.flag("raw", true);
    let client = session.client()?;
    let answer = client.find(&format!("/v1/kv-history/entry/{key}"), client.scoped(query));
    let Some(answer) = answer.map_err(Failure::request("Error reading the history"))? else {
        return Err(Failure::new(format!("Error! No key existed at index {}: {key}", index(session, "at"))));
    };
    session.io.show(&answer.body);
    session.io.put(b"\n");
    Ok(())
}

fn diff(session: &mut Context<'_, '_>) -> Outcome {
    let key = required_argument(session, "KEY")?;
    let query = required_index(session, "from")?.with_some("to", &index(session, "to"));
    let client = session.client()?;
    let answer = client.get(&format!("/v1/kv-history/diff/{key}"), client.scoped(query));
    session.io.show(&answer.map_err(Failure::request("Error reading the history"))?.body);
    Ok(())
}

fn revert(session: &mut Context<'_, '_>) -> Outcome {
    let key = required_argument(session, "KEY")?;
    if session.flags.bool("recurse") {
        return super::revert_tree::run(session, &key);
    }
    if let Some(flag) = ["deleted-only", "dry-run"].into_iter().find(|flag| session.flags.bool(flag)) {
        return Err(Failure::new(format!("Cannot specify -{flag} without -recurse!")));
    }
    if let Some(to) = session.flags.given("to").filter(|_| index(session, "to").is_empty()) {
        return Err(Failure::new(format!("Error! Invalid -to {to:?}: expected an index"))
            .advise("A time needs -recurse."));
    }
    let query = required_index(session, "to")?.with_some("cas", &index(session, "modify-index"));
    let client = session.client()?;
    let since = client.scoped(Params::new().with("from", index(session, "to")));
    let was_equal =
        client.get(&format!("/v1/kv-history/diff/{key}"), since).is_ok_and(|diff| diff.body.is_empty());
    let answer = client.put(&format!("/v1/kv-history/revert/{key}"), client.scoped(query), "");
    let failed = format!("Error! Did not revert {key}");
    if answer.map_err(Failure::request(&failed))?.text() != "true" {
        return Err(Failure::new(format!("{failed}: CAS failed")));
    }
    session.io.say(format!("Success! Reverted to index {}: {key}", index(session, "to")));
    if was_equal {
        session.io.unchanged(
            "the key already was as at that index",
            "`kv history list` shows the index of each version.",
        );
    }
    Ok(())
}

fn purge(session: &mut Context<'_, '_>) -> Outcome {
    let key = required_argument(session, "KEY")?;
    let query = Params::new()
        .flag("recurse", session.flags.bool("recurse"))
        .with_some("through", &index(session, "through"));
    let client = session.client()?;
    let answer = client.delete(&format!("/v1/kv-history/versions/{key}"), client.scoped(query), "");
    let result: Value =
        answer.and_then(|answer| answer.json()).map_err(Failure::request("Error purging the history"))?;
    session.io.say(format!("Success! Versions purged: {}", result["Purged"]));
    let is_single = !session.flags.bool("recurse");
    if result["Purged"] == 0 {
        let remedy = match is_single {
            true => "To purge the keys under a prefix, add -recurse.",
            false => {
                "`kv history list -recurse` shows the versions. A current value stays until it is overwritten."
            }
        };
        session.io.unchanged(format!("{key:?} had no earlier version to purge"), remedy);
    } else if is_single && (key.is_empty() || key.ends_with('/')) {
        session.io.warn(
            "Warning: the keys under this prefix keep their versions. To purge them too, add -recurse.",
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_may_have_units() {
        let sizes = ["7", "16MiB", "2 kb", "MiB", "1M", "-1", "99999999999GiB"].map(size);
        assert_eq!(sizes, [Some(7), Some(16 << 20), Some(2000), None, None, None, None]);
        for (text, hours) in [("30d", "720h"), ("1.5d", "36h"), ("1d12h", "24h12h"), ("5m", "5m")] {
            assert_eq!(without_days(text).unwrap(), hours);
        }
        for text in ["d", "1day", "infd", "1w"] {
            assert!(without_days(text).is_err(), "{text}");
        }
    }
}
