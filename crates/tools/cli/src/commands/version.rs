//! `version`.

use super::{Command, Common, Context, Failure, Outcome};
use crate::{
    flags::{Flag, Kind},
    product,
    product::CONSUL,
};
use types::API_LEVEL;

pub(super) static COMMAND: Command = Command {
    path: "version",
    synopsis: "Print the version",
    usage: "[options]",
    about: "Prints the version. With -format=json, the Version field is the Consul API\n\
            level.",
    flags: &[Flag::new("format", Kind::Text, "Output format: pretty (default) or json.")],
    common: Common::None,
    run,
};

/// Set when a release is built.
const REVISION: Option<&str> = option_env!("PRAETOR_REVISION");
const COMMIT_DATE: Option<&str> = option_env!("PRAETOR_BUILD_DATE");
/// The commit's time in a package, and otherwise Consul's placeholder.
pub const BUILD_DATE: &str = match COMMIT_DATE {
    Some(date) => date,
    None => "1970-01-01T00:00:01Z",
};
const PROTOCOL: (u8, u8, u8) = (2, 2, 3);

fn run(session: &mut Context<'_, '_>) -> Outcome {
    match session.flags.given("format").unwrap_or("pretty") {
        "pretty" => {
            let own = format!("Praetor v{}", env!("CARGO_PKG_VERSION"));
            // Scripts that call `consul` read its version from the first line.
            let lines = match product(session.program) {
                CONSUL => [format!("{CONSUL} v{API_LEVEL}"), own],
                _ => [own, format!("Consul API level v{API_LEVEL}")],
            };
            session.io.say(lines.join("\n"));
            if let Some(revision) = REVISION {
                session.io.say(format!("Revision {revision}"));
            }
            if let Some(date) = COMMIT_DATE {
                session.io.say(format!("Build Date {date}"));
            }
            let (default, min, max) = PROTOCOL;
            session.io.say(format!(
                "Protocol {default} spoken by default, understands {min} to {max} (agent will automatically use protocol >{default} when speaking to compatible agents)\n"
            ));
            Ok(())
        }
        "json" => {
            let (default, min, max) = PROTOCOL;
            let revision = REVISION.unwrap_or("");
            // Programs compare this text with three blanks; its order matters to some.
            session.io.say(format!(
                "{{\n   \"Version\": \"{API_LEVEL}\",\n   \"Revision\": \"{revision}\",\n   \"Prerelease\": \"\",\n   \"BuildDate\": \"{BUILD_DATE}\",\n   \"RPC\": {{\n      \"Default\": {default},\n      \"Min\": {min},\n      \"Max\": {max}\n   }}\n}}"
            ));
            Ok(())
        }
        other => Err(Failure::unknown_format(other)),
    }
}
