//! `config plan`: previews the effects of writing config entries.

use super::{
    check::{FORMAT, wants_json},
    files::{Files, one_line},
    owner,
};
use crate::{
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind},
    text::printable,
};
use api_client::{
    ClientError,
    blocking::{Client, Params},
};
use config_plan::report::{self, Access, Action, Call, Change, Plan};
use serde::Serialize;
use serde_json::{Value, json};

pub(in crate::commands) static PLAN: Command = Command {
    path: "config plan",
    synopsis: "Show what writing configuration entries would change",
    usage: "[options] FILE|DIRECTORY...",
    about: "Compares the files with the stored entries, and lists the problems that would\n\
            appear or disappear and the calls between registered services that would be\n\
            allowed, denied or routed elsewhere. It writes nothing, and covers only what\n\
            the token can read.\n\n\
            Exits with 2 if an entry would be refused or a problem would appear, with 3 if\n\
            -fail-on applies, and with 1 if it cannot finish.",
    flags: &[
        Flag::new(
            "delete",
            Kind::List,
            "Also plan the deletion of KIND/NAME or KIND/NAMESPACE/NAME. Repeatable.",
        ),
        Flag::new(
            "fail-on",
            Kind::List,
            "Exit with 3 on these effects, separated by commas: denied, allowed, rerouted, conditions, or change for any changed entry.",
        ),
        FORMAT,
        owner::OWNER,
        owner::PRUNE,
    ],
    common: Common::ServerTenancy,
    run,
};

const OLDER_AGENT: &str =
    "This needs an agent of Praetor 0.3.0 or later. With an older one, write one file at a time.";
const FAIL_ON: [&str; 5] = ["denied", "allowed", "rerouted", "conditions", "change"];

/// Substrings of server errors, each with a suggested fix.
const REMEDIES: [(&str, &str); 6] = [
    ("does not permit advanced routing", NEEDS_HTTP),
    ("incompatible with L7 intentions", NEEDS_HTTP),
    (
        "inconsistent protocols",
        "All services of a route, split or failover need the same Protocol in their service-defaults.",
    ),
    (
        "does not match defined listener protocol",
        "The service's service-defaults need the Protocol of the listener.",
    ),
    ("does not have a subset", "The service's service-resolver must define that subset."),
    ("JWT Provider does not exist", "Write the jwt-provider entry first, or in the same command."),
];
const NEEDS_HTTP: &str = "Routers, splitters and HTTP permissions need Protocol = \"http\", \"http2\" or \"grpc\" in the service's service-defaults.";

pub(super) fn remedy(refusal: &str) -> Option<&'static str> {
    REMEDIES.iter().find(|(part, _)| refusal.contains(part)).map(|(_, remedy)| *remedy)
}

pub(super) fn with_remedy(refusal: &str) -> String {
    remedy(refusal).map_or_else(|| one_line(refusal), |remedy| format!("{}. {remedy}", one_line(refusal)))
}

fn run(session: &mut Context<'_, '_>) -> Outcome {
    let as_json = wants_json(session)?;
    let fail_on: Vec<String> =
        session.flags.list("fail-on").iter().flat_map(|list| list.split(',')).map(str::to_owned).collect();
    if let Some(unknown) = fail_on.iter().find(|word| !FAIL_ON.contains(&word.as_str())) {
        return Err(Failure::new(format!("Invalid -fail-on {unknown:?}: use {}", FAIL_ON.join(", "))));
    }
    let mut deletions =
        session.flags.list("delete").iter().map(|name| deletion(name)).collect::<Result<Vec<_>, _>>()?;
    if session.flags.args.is_empty() && deletions.is_empty() {
        return Err(Failure::with_help("Name at least one file or directory, or use -delete"));
    }
    let client = session.client()?;
    let mut files = Files::read(session, &client.tenancy())?;
    if owner::is_given(session) {
        deletions.extend(owner::claim(session, &client, &mut files)?.into_iter().map(|pruned| pruned.item));
    }
    let mut plan = request(&client, &files, &deletions, Params::new())?;
    for missing in plan.changes.iter().filter(|one| one.action == Action::None && one.modify_index == 0) {
        session.io.warn(format!("Warning: -delete: {} does not exist", missing.entry));
    }
    let unwritable = Vec::from_iter(plan.changes.iter().filter(|one| !one.writable));
    if let Some(first) = unwritable.first() {
        let (count, example) = (unwritable.len(), printable(&first.entry));
        session.io.warn(format!("Note: `config write` needs another token. This one may not write {count} of the entries, such as {example}."));
    }
    plan.new_problems.extend(files.ignored_keys().into_iter().chain(files.invalid));
    if as_json {
        session.io.put(&api::encode::pretty(json!(plan).to_string().as_bytes()));
    } else {
        show(session, &plan);
    }
    if !plan.new_problems.is_empty() || plan.changes.iter().any(|change| !change.error.is_empty()) {
        return Err(Failure::silent(2));
    }
    if fail_on.iter().any(|effect| has_effect(&plan, effect)) { Err(Failure::silent(3)) } else { Ok(()) }
}

pub(super) fn show(session: &mut Context<'_, '_>, plan: &Plan) {
    describe(plan).iter().for_each(|line| session.io.say(printable(line)));
}

fn deletion(label: &str) -> Result<Value, Failure> {
    match label.split('/').collect::<Vec<_>>()[..] {
        [kind, name] => Ok(json!({ "Kind": kind, "Name": name })),
        [kind, namespace, name] => Ok(json!({ "Kind": kind, "Namespace": namespace, "Name": name })),
        _ => Err(Failure::new(format!("Invalid -delete {label:?}: write KIND/NAME or KIND/NAMESPACE/NAME"))),
    }
}

pub(super) fn request(
    client: &Client,
    files: &Files,
    deletions: &[Value],
    query: Params,
) -> Result<Plan, Failure> {
    request_for(client, &Vec::from_iter(files.valid.iter().map(|(file, _)| &file.value)), deletions, query)
}

/// As [`request`], for entries in the API's JSON.
pub(super) fn request_for(
    client: &Client,
    entries: &[&Value],
    deletions: &[Value],
    query: Params,
) -> Result<Plan, Failure> {
    let body = json!({ "Entries": entries, "Delete": deletions }).to_string();
    client.post("/v1/config-plan", client.scoped(query), body).and_then(|answer| answer.json()).map_err(
        |error| {
            let is_older = matches!(error, ClientError::Status { status: 404, .. });
            let failure = Failure::request("Error planning config entries")(error);
            Failure { hint: is_older.then(|| OLDER_AGENT.to_owned()).or(failure.hint), ..failure }
        },
    )
}

/// Whether applying the plan may have `effect`. Returns true when in doubt: if the plan is truncated or filtered by ACLs, or if a call's
/// authorization cannot be determined.
fn has_effect(plan: &Plan, effect: &str) -> bool {
    let is_changed = plan.changes.iter().any(|change| change.action != Action::None);
    let may_have_effect = |call: &Call| {
        let is_undetermined = call.effects.contains(&report::Effect::Conditions)
            || call.after.iter().any(|one| one.access == Access::Unknown);
        call.effects.iter().any(|one| word(one) == effect)
            || (is_undetermined && matches!(effect, "denied" | "allowed"))
    };
    is_changed
        && (effect == "change"
            || plan.truncated
            || plan.is_filtered
            || plan.calls.iter().any(may_have_effect))
}

/// Returns the serialized name of an enum variant.
fn word(variant: impl Serialize) -> String {
    json!(variant).as_str().unwrap_or_default().to_owned()
}

fn describe(plan: &Plan) -> Vec<String> {
    let sections: [(&str, Vec<String>); 4] = [
        (
            "Entries",
            plan.changes
                .iter()
                .filter(|one| one.action != Action::None || !one.error.is_empty())
                .flat_map(change)
                .collect(),
        ),
        ("New problems", plan.new_problems.iter().map(ToString::to_string).collect()),
        ("Resolved problems", plan.resolved_problems.iter().map(ToString::to_string).collect()),
        ("Calls", plan.calls.iter().flat_map(call).collect()),
    ];
    let mut lines = Vec::new();
    for (title, section) in sections.into_iter().filter(|(_, section)| !section.is_empty()) {
        lines.push(format!("{title}:"));
        lines.extend(section.iter().map(|line| format!("  {line}")).chain([String::new()]));
    }
    let count =
        |action| plan.changes.iter().filter(|one| one.action == action && one.error.is_empty()).count();
    let [create, update, delete, same] =
        [Action::Create, Action::Update, Action::Delete, Action::None].map(count);
    let refused = plan.changes.len() - create - update - delete - same;
    lines.push(format!("Entries: {create} to create, {update} to update, {delete} to delete, {same} unchanged, {refused} refused."));
    let more = if plan.truncated { "more than " } else { "" };
    lines.push(format!(
        "New problems: {}. Changed calls: {more}{}.",
        plan.new_problems.len(),
        plan.calls.len()
    ));
    if plan.is_filtered {
        lines.push(
            "This plan may be incomplete, because the token cannot read all entries, services and nodes."
                .to_owned(),
        );
    }
    lines
}

fn change(change: &Change) -> Vec<String> {
    let mut lines = vec![format!("{} {}", word(change.action), change.entry)];
    lines.extend(change.fields.iter().map(|field| match (&field.before, &field.after) {
        (Value::Null, after) => format!("  + {} = {after}", field.path),
        (before, Value::Null) => format!("  - {} = {before}", field.path),
        (before, after) => format!("  ~ {} = {before} -> {after}", field.path),
    }));
    if !change.error.is_empty() {
        lines.push(format!("  refused: {}", with_remedy(&change.error)));
    }
    lines
}

fn call(call: &Call) -> Vec<String> {
    let outcome = |one: &report::Outcome| {
        let share = if one.percent < 100.0 { format!("{}% to ", one.percent) } else { String::new() };
        format!("{share}{} ({})", one.target, word(one.access))
    };
    let [before, after] = [&call.before, &call.after].map(|all| {
        if all.is_empty() {
            "no route".to_owned()
        } else {
            Vec::from_iter(all.iter().map(outcome)).join("; ")
        }
    });
    let effects = Vec::from_iter(call.effects.iter().map(word)).join(", ");
    let title = format!("{effects}: {} => {} {}", call.source, call.destination, call.request);
    let mut lines =
        vec![title.trim_end().to_owned(), format!("  before: {before}"), format!("  after:  {after}")];
    lines.extend(
        call.may_fail_meanwhile.then(|| {
            "  may be denied for a moment, until the proxies of both sides have the change".to_owned()
        }),
    );
    lines
}
