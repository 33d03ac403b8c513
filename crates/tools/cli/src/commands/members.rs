//! `members`.

use super::{Command, Common, Context, Failure, Outcome, lookup::try_read};
use crate::{
    flags::{Flag, Kind},
    table::{columns, row},
    text::choices,
};
use api_client::blocking::{Client, Params};
use serde::Deserialize;
use std::collections::BTreeMap;

pub(super) static COMMAND: Command = Command {
    path: "members",
    synopsis: "List the members of a cluster",
    usage: "[options]",
    about: "Lists the cluster members known to the agent. Exits with status 2 if none\n\
            match. Build is the version of Consul's API that a member implements.",
    flags: &[
        Flag::new("detailed", Kind::Bool, "Show all tags."),
        Flag::new("versions", Kind::Bool, "Add a column with Praetor's version. Default: on a terminal."),
        Flag::new("wan", Kind::Bool, "List the WAN pool (servers only)."),
        Flag::new("status", Kind::Text, "Only members whose status matches this regular expression."),
        Flag::new("segment", Kind::Text, "Only members of this network segment."),
        Flag::new("filter", Kind::Text, "Filter expression for members, @file, or - for stdin."),
    ],
    common: Common::ClientPartition,
    run,
};

/// By their number in the API.
const STATUSES: [&str; 5] = ["none", "alive", "leaving", "left", "failed"];

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Member {
    name: String,
    addr: String,
    port: u16,
    tags: Option<BTreeMap<String, String>>,
    status: u8,
}

impl Member {
    fn tag(&self, name: &str) -> &str {
        self.tags.as_ref().and_then(|t| t.get(name)).map_or("", String::as_str)
    }
    fn is_server(&self) -> bool {
        self.tag("role") == "consul"
    }
    fn status(&self) -> &'static str {
        STATUSES.get(usize::from(self.status)).unwrap_or(&STATUSES[0])
    }
    fn address(&self) -> String {
        self.address_at(&self.port.to_string())
    }
    fn address_at(&self, port: &str) -> String {
        if self.addr.contains(':') {
            format!("[{}]:{port}", self.addr)
        } else {
            format!("{}:{port}", self.addr)
        }
    }
    /// Praetor's version. Servers have a tag for it; `build` has it without dots.
    fn release(&self) -> String {
        let digits = self.tag("build").split_once(":praetor").map_or("-", |(_, digits)| digits);
        let (number, suffix) = digits.split_at(digits.find('-').unwrap_or(digits.len()));
        match (self.tag("release"), number.as_bytes()) {
            ("", &[major, minor, patch]) if number.is_ascii() => {
                format!("{}.{}.{}{suffix}", char::from(major), char::from(minor), char::from(patch))
            }
            ("", _) => digits.to_owned(),
            (release, _) => release.to_owned(),
        }
    }
    fn partition(&self) -> &str {
        Some(self.tag("ap")).filter(|p| !p.is_empty()).unwrap_or("default")
    }
}

/// The status of the member `name`, if the agent tells it and the name is unique.
pub(super) fn status_of(client: &Client, name: &str, wan: bool) -> Option<&'static str> {
    let query = if wan { Params::new().with("wan", "1") } else { Params::new().with("segment", "_all") };
    let all: Vec<Member> = try_read(client, "/v1/agent/members", query)?;
    let mut named = all.iter().filter(|member| member.name == name);
    named.next().filter(|_| named.next().is_none()).map(Member::status)
}

/// The names of the members that are alive, unless the agent does not tell.
pub(super) fn alive(client: &Client) -> Option<Vec<String>> {
    // Without the command's scope, as for an event.
    let answer = client.get("/v1/agent/members", Params::new().with("segment", "_all")).ok()?;
    let all: Vec<Member> = answer.json().ok()?;
    Some(all.into_iter().filter(|member| member.status() == "alive").map(|member| member.name).collect())
}

/// The name of the server that is alive in gossip and has this ID or RPC address. An empty `datacenter` is the agent's own.
pub(super) fn live_server(client: &Client, datacenter: &str, id_or_address: &str) -> Option<String> {
    let is_meant = |member: &Member| {
        let address = member.address_at(member.tag("port"));
        member.is_server()
            && member.status() == "alive"
            && (datacenter.is_empty() || member.tag("dc").eq_ignore_ascii_case(datacenter))
            && (member.tag("id").eq_ignore_ascii_case(id_or_address) || address == id_or_address)
    };
    let find =
        |query| try_read::<Vec<Member>>(client, "/v1/agent/members", query)?.into_iter().find(is_meant);
    let in_wan = || (!datacenter.is_empty()).then(|| find(Params::new().with("wan", "1")))?;
    find(Params::new()).or_else(in_wan).map(|member| member.name)
}

fn run(session: &mut Context<'_, '_>) -> Outcome {
    let pattern = session.flags.given("status").unwrap_or(".*");
    let status = pattern::Regex::new(pattern)
        .map_err(|e| Failure::new(format!("Failed to compile status regexp: {e}")))?;
    let filter = session.filter()?;
    let client = session.client()?;
    let wan = session.flags.bool("wan");
    let segment = session.flags.given("segment").map(str::to_owned);
    let query = if wan {
        Params::new().with("wan", "1").with_some("segment", segment.as_deref().unwrap_or_default())
    } else {
        Params::new().with("segment", segment.as_deref().unwrap_or("_all"))
    };
    let answer = client.get("/v1/agent/members", client.scoped(query.with_some("filter", &filter)));
    let found: Option<Vec<Member>> =
        answer.and_then(|a| a.json()).map_err(Failure::request("Error retrieving members"))?;
    let mut found: Vec<Member> = found.unwrap_or_default();
    found.retain(|m| status.is_match(m.status()));
    if found.is_empty() {
        if STATUSES.iter().any(|name| status.is_match(name)) {
            session.warn_if_filtered(&client);
        } else {
            session.io.warn(format!(
                "-status matches no status. {}",
                choices(session.flags.text("status"), &STATUSES)
            ));
        }
        return Err(Failure::silent(2));
    }
    found.sort_by_cached_key(|m| (!m.is_server(), m.tag("segment").to_owned(), m.name.clone()));
    let mut rows =
        if session.flags.bool("detailed") { detailed(&found) } else { standard(&found, segment.is_none()) };
    // Scripts count the columns, so a pipe gets this one only on request.
    let by_default = session.io.is_terminal() && !session.flags.bool("detailed");
    if session.flags.given("versions").map_or(by_default, |_| session.flags.bool("versions")) {
        let cells = std::iter::once("Praetor".to_owned()).chain(found.iter().map(Member::release));
        rows.iter_mut().zip(cells).for_each(|(row, cell)| row.push(cell));
    }
    session.io.say(columns(&rows));
    Ok(())
}

fn standard(found: &[Member], all_segments: bool) -> Vec<Vec<String>> {
    let mut rows =
        vec![row(["Node", "Address", "Status", "Type", "Build", "Protocol", "DC", "Partition", "Segment"])];
    for m in found {
        let (name, address) = (m.name.as_str(), m.address());
        let build = m.tag("build");
        let build = if build.is_empty() { "< 0.3" } else { build.split(':').next().unwrap_or_default() };
        let segment = match m.tag("segment") {
            "" if m.is_server() && all_segments => "<all>",
            "" => "<default>",
            named => named,
        };
        let kind = match m.tag("role") {
            "consul" => "server",
            "node" => "client",
            _ => "unknown",
        };
        rows.push(if kind == "unknown" {
            row([name, &address, m.status(), kind, "", "", "", "", ""])
        } else {
            row([name, &address, m.status(), kind, build, m.tag("vsn"), m.tag("dc"), m.partition(), segment])
        });
    }
    rows
}

fn detailed(found: &[Member]) -> Vec<Vec<String>> {
    let mut rows = vec![row(["Node", "Address", "Status", "Tags"])];
    for m in found {
        let mut tags = m.tags.clone().unwrap_or_default();
        tags.insert("ap".to_owned(), m.partition().to_owned());
        let segment = tags.entry("segment".to_owned()).or_default();
        if segment.is_empty() {
            (if m.is_server() { "<all>" } else { "<default>" }).clone_into(segment);
        }
        let tags: Vec<String> = tags.iter().map(|(k, v)| format!("{k}={v}")).collect();
        rows.push(row([&m.name, &m.address(), m.status(), &tags.join(",")]));
    }
    rows
}
