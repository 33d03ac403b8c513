//! Copies the plugin to the node, and keeps it in the node's network configuration.
//!
//! A chain with a plugin that does not run fails every pod of the node, so the plugin is added only once it has run there.

use crate::program;
use anyhow::{Context as _, Result, ensure};
use k8s_core::cni::{
    PLUGIN,
    chain::{Chain, is_configuration},
};
use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{process::Command, time::Instant};

/// This binary, which is also the plugin.
const OWN_BINARY: &str = "/proc/self/exe";
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before a failed copy is repeated. It doubles up to [`RETRY_MAX`], because each attempt writes the whole binary.
const RETRY_MIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(300);

/// Where the node's directories are mounted. Without them, the agent leaves the network configuration alone.
#[derive(Debug, clap::Args)]
#[group(requires_all = ["net_dir", "bin_dir", "root_dir"])]
pub(super) struct Directories {
    /// Where the node's network configurations are mounted.
    #[arg(long, value_name = "DIR", required = false)]
    net_dir: PathBuf,
    /// The directory of the node's plugins, which is mounted at the same path.
    #[arg(long, value_name = "DIR", required = false)]
    bin_dir: PathBuf,
    /// Where the node's root directory is mounted.
    #[arg(long, value_name = "DIR", required = false)]
    root_dir: PathBuf,
}

/// The plugin's state on this node.
pub(super) struct Installer {
    directories: Directories,
    /// Whether the copy of this binary runs on the node.
    runs: Result<(), String>,
    /// When a failed copy is repeated, and the pause after that.
    retry: (Instant, Duration),
    /// The last problem, which is logged once.
    problem: Option<String>,
}

impl Installer {
    /// Changes nothing yet.
    pub(super) fn new(directories: Directories) -> Self {
        Self { directories, runs: Err(String::new()), retry: (Instant::now(), RETRY_MIN), problem: None }
    }

    /// Adds the plugin to the configuration in use, which the network's own agent may replace at any time.
    pub(super) async fn repair(&mut self) {
        let problem = self.chain().await.err().map(|error| format!("{error:#}"));
        if let Some(problem) = problem.as_ref().filter(|_| problem != self.problem) {
            tracing::warn!("the plugin is not chained, so mesh pods can start up to 2 s later: {problem}");
        }
        self.problem = problem;
    }

    /// Removes the plugin from all configurations. Its binary stays, because a runtime may call it to delete a running pod.
    pub(super) fn unchain(&self) -> Result<()> {
        for path in self.configurations()? {
            let Ok(before) = fs::read(&path) else { continue };
            if let Some(after) = Chain::parse(&before).ok().and_then(|chain| chain.without_plugin()) {
                rewrite(&path, &before, &after)?;
                tracing::info!(file = %path.display(), "removed the plugin from the chain");
            }
        }
        Ok(())
    }

    async fn chain(&mut self) -> Result<()> {
        let path = self.configurations()?.into_iter().next();
        let path = path.context("there is no network configuration; check connectInject.cni.cniNetDir")?;
        let shown = || path.display().to_string();
        ensure!(!path.is_symlink(), "{} is a symbolic link", shown());
        let before = fs::read(&path).with_context(shown)?;
        let chain = Chain::parse(&before).with_context(shown)?;
        let bin_dir = &self.directories.bin_dir;
        ensure!(
            chain.others().any(|plugin| bin_dir.join(plugin).symlink_metadata().is_ok()),
            "{} has none of the plugins of {}; check connectInject.cni.cniBinDir",
            bin_dir.display(),
            shown()
        );
        if let Err(error) = self.binary().await {
            return self.unchain().and(Err(error));
        }
        if let Some(after) = chain.with_plugin().with_context(shown)? {
            rewrite(&path, &before, &after)?;
            tracing::info!(file = shown(), "added the plugin to the chain");
        }
        Ok(())
    }

    /// Makes sure that the node has a plugin that runs.
    async fn binary(&mut self) -> Result<()> {
        let plugin = self.directories.bin_dir.join(PLUGIN);
        let (due, pause) = self.retry;
        let is_due = if self.runs.is_ok() { !plugin.exists() } else { Instant::now() >= due };
        if is_due {
            self.runs =
                copy_binary(&plugin, &self.directories.root_dir).await.map_err(|error| format!("{error:#}"));
            self.retry = (
                Instant::now() + pause,
                if self.runs.is_ok() { RETRY_MIN } else { (pause * 2).min(RETRY_MAX) },
            );
        }
        self.runs.clone().map_err(anyhow::Error::msg)
    }

    /// In the order in which a runtime tries them.
    fn configurations(&self) -> Result<Vec<PathBuf>> {
        let directory = &self.directories.net_dir;
        let list = || fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>();
        let mut paths = list().with_context(|| format!("listing {}", directory.display()))?;
        paths.retain(|path| path.to_str().is_some_and(is_configuration) && !path.is_dir());
        paths.sort();
        Ok(paths)
    }
}

/// Replaces `plugin` with this binary, unless that cannot run with the node's libraries.
async fn copy_binary(plugin: &Path, root: &Path) -> Result<()> {
    // The plugin is told by its file name, so the candidate gets a directory of its own.
    let staging = plugin.with_file_name(format!(".{PLUGIN}"));
    let candidate = staging.join(PLUGIN);
    let attempt = async {
        fs::create_dir_all(&staging)?;
        write(&candidate, File::open(OWN_BINARY)?, Path::new(OWN_BINARY))?;
        let mut probe = Command::new(OWN_BINARY);
        probe.arg("cni-probe").arg(root).arg(&candidate);
        program::run(&mut probe, "", PROBE_TIMEOUT).await.context("it does not run on this node")?;
        anyhow::Ok(fs::rename(&candidate, plugin)?)
    };
    let outcome = attempt.await.with_context(|| format!("installing {}", plugin.display()));
    let _absent = fs::remove_dir_all(&staging);
    outcome
}

/// Replaces a configuration in one step, unless its owner has changed it since it was read as `before`.
fn rewrite(path: &Path, before: &[u8], after: &str) -> Result<()> {
    let temporary = path.with_extension(PLUGIN);
    let attempt = || {
        write(&temporary, after.as_bytes(), path)?;
        ensure!(fs::read(path)? == before, "it has just changed");
        Ok(fs::rename(&temporary, path)?)
    };
    let outcome = attempt().with_context(|| format!("writing {}", path.display()));
    let _absent = fs::remove_file(&temporary);
    outcome
}

/// Writes a file with the permissions of `model`, and syncs it, so that a crash cannot leave the node with an empty one.
fn write(path: &Path, mut content: impl Read, model: &Path) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.set_permissions(fs::metadata(model)?.permissions())?;
    io::copy(&mut content, &mut file)?;
    file.sync_all()
}
