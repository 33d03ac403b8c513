//! `praetor demo`: runs the federation of `configs/federation` on one machine, with a bookshop in its mesh.
//!
//! Agents, gateways, sidecars and applications are child processes of the `praetor` binary, and the demo uses only their public
//! interfaces. `layout` says what runs where, `directory` writes the files, `startup` starts the processes, `checks` proves that they
//! work, and `supervisor` watches them until a signal arrives.

mod bookshop;
mod checks;
mod client;
mod control;
mod credentials;
mod directory;
mod error;
mod files;
mod guide;
mod layout;
mod metrics;
mod ports;
mod processes;
mod server;
mod startup;
mod supervisor;
mod watchers;

pub use control::Action;
pub use error::Error;

use credentials::Credentials;
use directory::Directory;
use guide::Guide;
use platform::{
    Os,
    signal::{Signal, Signals},
};
use processes::Processes;
use runtime::{Shutdown, Tasks};
use std::{convert::Infallible, io, path::Path};

/// The directory of the demo's files, unless the user chooses another.
pub const DEFAULT_DIRECTORY: &str = "praetor-demo";

/// Enough for the pipes and connections to all processes.
const OPEN_FILES_WANTED: u64 = 1024;

/// Prints text for the user.
pub type Print<'a> = &'a mut dyn FnMut(&str) -> io::Result<()>;

/// Runs the demo in `directory` until a signal stops it. No child process outlives the call.
///
/// # Errors
/// The directory, its disk space or a port is not available, a step of the startup fails, or `print` does.
pub fn run(directory: &Path, print: Print<'_>) -> Result<(), Error> {
    block_on(async |tasks| {
        platform::process::raise_open_files(OPEN_FILES_WANTED);
        let mut signals = stop_signals().map_err(Error::io("listen for signals"))?;
        let program = std::env::current_exe().map_err(Error::io("find this program"))?;
        let directory = Directory::claim(directory)?;
        ports::check(layout::ports())?;
        let credentials = Credentials::generate()?;
        directory.write(&program, &credentials)?;

        let mut guide = Guide::new(directory.path(), print);
        let mut processes = Processes::new(program, directory.path());
        let outcome = tokio::select! {
            biased;
            _signal = signals.next() => Ok(()),
            Err(error) = start_and_supervise(&mut processes, &credentials, &mut guide, tasks) => Err(error),
        };
        processes.kill_all().await;
        if outcome.is_ok() {
            // After SIGHUP there is no terminal to print to.
            let _closed = guide.stopped();
        }
        outcome
    })
}

/// Asks the demo that runs in `directory` to kill or start a process. Returns its reply.
///
/// # Errors
/// No demo runs there, or it refuses.
pub fn request(directory: &Path, action: &Action) -> Result<String, Error> {
    block_on(async |tasks| control::send(directory, action, tasks).await)
}

/// Runs one instance of the bookshop's application, such as `reviews-v2`, until the process is killed.
///
/// # Errors
/// There is no such instance, or its port is taken.
pub fn serve(instance: &str) -> Result<(), Error> {
    block_on(async |tasks| match bookshop::serve(instance, tasks).await? {})
}

async fn start_and_supervise(
    processes: &mut Processes,
    credentials: &Credentials,
    guide: &mut Guide<'_>,
    tasks: &Tasks,
) -> Result<Infallible, Error> {
    let requests = control::listen(&credentials.management, tasks).await?;
    let metrics = ports::listen(layout::METRICS).await?;
    let clients = client::Clients::new(&credentials.management, tasks)?;
    let checked = startup::run(processes, credentials, &clients, guide).await?;
    metrics::start(metrics, &clients, tasks);
    guide.ready(&checked, &credentials.management)?;
    supervisor::run(processes, requests, &clients, guide, tasks).await
}

fn stop_signals() -> io::Result<Signals> {
    let mut wanted = vec![Signal::Interrupt, Signal::Terminate, Signal::Quit];
    // Under nohup, the demo is meant to outlive its terminal.
    if !Signal::Hangup.is_ignored() {
        wanted.push(Signal::Hangup);
    }
    Signals::new(&wanted)
}

fn block_on<T>(work: impl AsyncFnOnce(&Tasks) -> Result<T, Error>) -> Result<T, Error> {
    if Os::CURRENT != Os::Linux {
        return Err(Error::Unsupported(Os::CURRENT));
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(Error::io("start the runtime"))?;
    runtime.block_on(async { work(&Tasks::new(Shutdown::new())).await })
}
