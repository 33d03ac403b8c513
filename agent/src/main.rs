//! The `praetor` binary. Under a link named `consul` it behaves the same.

use praetor::allocator::Allocator;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// The commands that can run as a Windows service.
const DAEMONS: [&[&str]; 5] = [
    &["agent"],
    &["connect", "proxy"],
    &["connect", "envoy"],
    &["connect", "gateway"],
    &["snapshot", "agent"],
];

fn main() -> ExitCode {
    if std::env::args_os().nth(1).is_some_and(|command| command == "agent") {
        praetor::allocator::purge_sooner();
    }
    let is_daemon =
        DAEMONS.iter().any(|words| std::env::args_os().skip(1).take(words.len()).eq(words.iter().copied()));
    let code = platform::service::run(is_daemon, || {
        cli::run(
            std::env::args_os().collect(),
            cli::Env::from_process(),
            &mut cli::StdIo,
            &praetor::local_commands::Program,
        )
    });
    ExitCode::from(u8::try_from(code).unwrap_or(1))
}
