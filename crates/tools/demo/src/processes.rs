//! The demo's child processes. None outlives the demo, however that ends.

use crate::Error;
use futures_util::future::select_all;
use platform::{
    fs::Existing,
    process::{Group, Options},
};
use std::{
    collections::BTreeMap,
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
};
use tokio::io::AsyncWriteExt as _;

/// The only variables that children inherit. Others, such as `CONSUL_HTTP_ADDR` or `http_proxy`, would redirect them.
const INHERITED: [&str; 3] = ["LD_LIBRARY_PATH", "RUST_BACKTRACE", "TZ"];

/// Runs its arguments once it has read a line. The line is sent when the process is guarded, so a demo that is killed between the two
/// steps leaves nothing behind.
const ON_SIGNAL_TO_GO: &str = r#"read -r line && exec "$0" "$@""#;

#[derive(Debug)]
pub(crate) struct Processes {
    program: PathBuf,
    directory: PathBuf,
    running: BTreeMap<String, Group>,
}

impl Processes {
    pub(crate) fn new(program: PathBuf, directory: &Path) -> Self {
        Self { program, directory: directory.to_owned(), running: BTreeMap::new() }
    }

    pub(crate) fn log(&self, name: &str) -> PathBuf {
        self.directory.join(name).join("log")
    }

    fn pid_file(&self, name: &str) -> PathBuf {
        self.directory.join(name).join("pid")
    }

    pub(crate) fn is_running(&self, name: &str) -> bool {
        self.running.contains_key(name)
    }

    /// Starts this program in the subdirectory `name`. `arguments` are separated by spaces.
    pub(crate) async fn start(&mut self, name: &str, arguments: &str) -> Result<(), Error> {
        self.spawn(name, arguments).await.map_err(Error::io(format!("start {name}")))
    }

    async fn spawn(&mut self, name: &str, arguments: &str) -> io::Result<()> {
        let mut log = platform::fs::create(self.log(name), Existing::Append, 0o644)?;
        writeln!(log, "$ praetor {arguments}")?;
        let mut command = platform::process::in_shell(None, ON_SIGNAL_TO_GO.as_ref());
        command.arg(&self.program).args(arguments.split(' ')).current_dir(self.directory.join(name));
        command.env_clear().envs(INHERITED.iter().filter_map(|name| Some((name, std::env::var_os(name)?))));
        command.stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log);

        let mut child = Group::spawn(command, Options { is_guarded: true, ..Options::default() })?;
        let (pid, stdin) = (child.id(), child.stdin());
        self.running.insert(name.to_owned(), child);
        if let (Some(pid), Some(mut stdin)) = (pid, stdin) {
            stdin.write_all(b"\n").await?;
            std::fs::write(self.pid_file(name), format!("{pid}\n"))?;
        }
        Ok(())
    }

    /// Waits until a process ends by itself or is killed by someone else. Cancel safe.
    pub(crate) async fn next_exit(&mut self) -> Result<(String, ExitStatus), Error> {
        if self.running.is_empty() {
            return std::future::pending().await;
        }
        let waits =
            self.running.iter_mut().map(|(name, child)| Box::pin(async move { (name, child.wait().await) }));
        let (name, status) = select_all(waits).await.0;
        let name = name.clone();
        self.forget(&name);
        let status = status.map_err(Error::io(format!("wait for {name}")))?;
        Ok((name, status))
    }

    /// Kills a process with SIGKILL, and waits until it is gone. Cancel safe.
    pub(crate) async fn kill(&mut self, name: &str) {
        if let Some(child) = self.running.get_mut(name) {
            child.kill();
            let _killed = child.wait().await;
            self.forget(name);
        }
    }

    /// Kills all processes. The next run discards their state, so a graceful shutdown would only take time.
    pub(crate) async fn kill_all(&mut self) {
        self.running.values_mut().for_each(Group::kill);
        while let Some(name) = self.running.keys().next().cloned() {
            self.kill(&name).await;
        }
    }

    fn forget(&mut self, name: &str) {
        self.running.remove(name);
        // The PID may be reused from now on.
        let _missing = std::fs::remove_file(self.pid_file(name));
    }
}
