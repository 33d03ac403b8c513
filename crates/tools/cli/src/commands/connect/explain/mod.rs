//! `connect explain`: reports whether one service can reach another and, if not, what blocks the request.
//!
//! `fetch` makes the API requests, `decide` turns the responses into steps, and `print` formats them. Requests are matched and rewritten
//! by [`mesh::predict`], with the proxy's own code.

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
use call::{Call, Service, parse_service};
use decide::dry_run;
use json::or_default;
use mesh::predict::Request;
use std::str::FromStr;
use types::names::DEFAULT;

pub(crate) static COMMAND: Command = Command {
    path: "connect explain",
    synopsis: "Explain whether one service can reach another",
    usage: "[options] SOURCE DESTINATION",
    about: "Traces a request from the upstream of SOURCE's proxy through routes, traffic splits,\n\
            intentions and extensions to healthy instances of DESTINATION, and checks the\n\
            proxies that this agent configures. Exits with status 2 if the request is\n\
            blocked, and also if only a share of such requests is.\n\n\
            Write a service in another namespace as NAMESPACE/NAME, one in another\n\
            partition as PARTITION/NAMESPACE/NAME, and one of a cluster peer as\n\
            peer:PEER/NAME or peer:PEER/NAMESPACE/NAME.\n\n    \
            praetor connect explain -path /admin web api",
    flags: &[
        Flag::new("path", Kind::Text, "Request path, for HTTP services. Default: /."),
        Flag::new("method", Kind::Text, "Request method. Default: GET."),
        Flag::new("header", Kind::List, "Request header, as NAME:VALUE. May be repeated."),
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
    let (written, asked) = (source.clone(), destination.clone());
    let (request, port) = (&request(session)?, flag(session, "port")?);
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
    let call = Call { source, destination, request, port, mode: "" };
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

fn request(session: &Context<'_, '_>) -> Result<Request, Failure> {
    let flags = &session.flags;
    let (method, path) = (flags.given("method").unwrap_or("GET").to_ascii_uppercase(), flags.text("path"));
    let mut request = Request::new(&method, &format!("/{}", path.strip_prefix('/').unwrap_or(path)))
        .map_err(|_malformed| {
            Failure::new(format!("-method {method:?} and -path {path:?} are not a valid request"))
        })?;
    for header in
        flags.list("header").iter().cloned().chain(flags.given("host").map(|host| format!("Host:{host}")))
    {
        let added =
            header.split_once(':').and_then(|(name, value)| request.add_header(name, value.trim()).ok());
        added.ok_or_else(|| Failure::new(format!("{header:?} is not a valid header: write NAME:VALUE")))?;
    }
    request.set_addresses(flag(session, "source-ip")?, flag(session, "client-ip")?);
    Ok(request)
}

fn flag<T: FromStr<Err: std::fmt::Display>>(
    session: &Context<'_, '_>,
    name: &str,
) -> Result<Option<T>, Failure> {
    let parse = |text: &str| text.parse().map_err(|e| Failure::new(format!("-{name} {text}: {e}")));
    session.flags.given(name).map(parse).transpose()
}
