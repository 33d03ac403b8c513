//! `connect explain`: reports whether one service can reach another and, if not, what blocks the request.
//!
//! `fetch` makes the API requests, `decide` turns the responses into steps, and `print` formats them.

mod call;
mod decide;
mod fetch;
mod json;
mod print;
mod step;

use crate::{
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind},
};
use call::{Attributes, Call, Service, parse_service};
use decide::dry_run;
use json::or_default;
use std::str::FromStr;
use types::names::DEFAULT;

pub(crate) static COMMAND: Command = Command {
    path: "connect explain",
    synopsis: "Explain whether one service can reach another",
    usage: "[options] SOURCE DESTINATION",
    about: "Traces a request from the upstream of SOURCE's proxy through intentions,\n\
            routes and traffic splits to healthy instances of DESTINATION, and checks the\n\
            proxies that this agent configures. Exits with status 2 if the request is\n\
            blocked.\n\n\
            Write a service in another namespace as NAMESPACE/NAME, one in another\n\
            partition as PARTITION/NAMESPACE/NAME, and one of a cluster peer as\n\
            peer:PEER/NAME or peer:PEER/NAMESPACE/NAME.\n\n    \
            praetor connect explain -path /admin web api",
    flags: &[
        Flag::new("path", Kind::Text, "Request path, for HTTP services. Default: /."),
        Flag::new("method", Kind::Text, "Request method. Default: GET."),
        Flag::new("host", Kind::Text, "Request host, for permissions with Hosts."),
        Flag::new("port", Kind::Text, "Port of the application, for permissions with Ports."),
        Flag::new("source-ip", Kind::Text, "Address of the connection, for permissions with IPs."),
        Flag::new("client-ip", Kind::Text, "Address of the client, for permissions with RemoteIPs."),
        Flag::new(
            "envoy-admin-endpoint",
            Kind::Text,
            "Admin address of DESTINATION's proxy, for the counts of a dry run.",
        ),
    ],
    common: Common::ServerTenancy,
    run,
};

fn run(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(2)?;
    let [source, destination] = session.flags.args.as_slice() else {
        return Err(Failure::with_help("Two services are needed: SOURCE and DESTINATION"));
    };
    let given = |flag: &str, default: &str| session.flags.given(flag).unwrap_or(default).to_owned();
    let (written, asked) = (source.clone(), destination.clone());
    let (path, method) = (given("path", "/"), given("method", "GET").to_ascii_uppercase());
    let given = &conditions(session)?;
    let client = session.client()?;
    let defaults =
        Service { peer: "", partition: DEFAULT, namespace: or_default(client.namespace()), name: "" };
    let partition = fetch::own_partition(&client, parse_service(&asked, defaults)?)?;
    let defaults = Service { partition: &partition, ..defaults };
    let (mut source, mut destination) =
        (parse_service(&written, defaults)?, parse_service(&asked, defaults)?);
    // If one side is in a peer, give it the local side's partition, because that is where the peering is stored.
    match (source.peer, destination.peer) {
        ("", "") => {}
        ("", _) => destination.partition = source.partition,
        (_, "") => source.partition = destination.partition,
        _ => return Err(Failure::new("SOURCE or DESTINATION must be a local service")),
    }
    let call = Call { source, destination, path: &path, method: &method, given, mode: "" };
    let mut steps = fetch::trace_request(&client, &call)?;
    if let Some(last) = steps.iter().rposition(|step| step.about == dry_run::ABOUT) {
        steps.insert(last + 1, fetch::dry_run_counts(session));
    }
    session.io.say(print::table(&steps));
    match print::blocker(&steps, &written, &asked) {
        None => Ok(()),
        Some(blocker) => {
            session.io.say(blocker);
            Err(Failure::silent(2))
        }
    }
}

fn conditions(session: &Context<'_, '_>) -> Result<Attributes, Failure> {
    Ok(Attributes {
        source_ip: flag(session, "source-ip")?,
        client_ip: flag(session, "client-ip")?,
        port: flag(session, "port")?,
        host: flag(session, "host")?,
    })
}

fn flag<T: FromStr<Err: std::fmt::Display>>(
    session: &Context<'_, '_>,
    name: &str,
) -> Result<Option<T>, Failure> {
    let parse = |text: &str| text.parse().map_err(|e| Failure::new(format!("-{name} {text}: {e}")));
    session.flags.given(name).map(parse).transpose()
}
