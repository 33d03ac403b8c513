//! The binary with one injected fault, selected by `PRAETOR_FAULT`. It checks that the tests detect faults. Never deploy it.

use faults::Fault;
use praetor::allocator::Allocator;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

#[expect(clippy::print_stderr, reason = "a developer tool, and logging is not set up yet")]
fn main() -> ExitCode {
    if let Some(name) = std::env::var_os("PRAETOR_FAULT") {
        let Some(fault) = Fault::of(&name.to_string_lossy()) else {
            let known = Fault::ALL.map(Fault::name).join(", ");
            eprintln!("PRAETOR_FAULT: unknown fault {name:?}; expected one of {known}");
            return ExitCode::FAILURE;
        };
        faults::arm(fault);
    }
    let code = cli::run(
        std::env::args_os().collect(),
        cli::Env::from_process(),
        &mut cli::StdIo,
        &praetor::local_commands::Program,
    );
    ExitCode::from(u8::try_from(code).unwrap_or(1))
}
