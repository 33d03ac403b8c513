//! Copies the plugin to the node, and keeps it in the node's network configuration.
//!
//! A broken plugin in the chain fails every pod of the node, so the plugin is added only after a successful test run.

use crate::program;
use anyhow::{Context as _, Result, ensure};
use k8s_core::cni::{
    PLUGIN,
    chain::{Chain, DROP_IN, Plugin, Unchainable, is_configuration},
};
use poll::Backoff;
use std::{
    fs::{self, File},
    io::{self, Read},
    os::unix::fs::{MetadataExt as _, fchown},
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{process::Command, time::Instant};

/// This binary, which is also the plugin.
const OWN_BINARY: &str = "/proc/self/exe";
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Backoff after a failed copy. It is long because each attempt writes the whole binary.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(300));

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

/// Installs the CNI plugin on this node and tracks the installation's state.
pub(super) struct Installer {
    directories: Directories,
    /// The result of the last attempt to test-run and install the plugin binary on the node.
    runs: Result<(), String>,
    retry_at: Instant,
    backoff: Backoff,
    /// The last installation error, kept so that repeats are not logged.
    problem: Option<String>,
}

impl Installer {
    /// Creates the installer without touching the node.
    pub(super) fn new(directories: Directories) -> Self {
        Self {
            directories,
            runs: Err(String::new()),
            retry_at: Instant::now(),
            backoff: BACKOFF,
            problem: None,
        }
    }

    /// Adds the plugin to the active CNI configuration. The network provider's agent may replace that file at any time.
    pub(super) async fn repair(&mut self) {
        let problem = self.chain().await.err().map(|error| format!("{error:#}"));
        if let Some(problem) = problem.as_ref().filter(|_| problem != self.problem) {
            tracing::warn!("the plugin is not chained, so mesh pods can start up to 2 s later: {problem}");
        }
        self.problem = problem;
    }

    /// Removes the plugin from all CNI configurations. Its binary stays, as the runtime may still call it to delete a running pod.
    pub(super) fn unchain(&self) -> Result<()> {
        // Continue after a write error, so that the plugin is still removed from the other files.
        let mut outcome = self.remove_drop_ins();
        for path in self.configurations()? {
            outcome = outcome.and(remove_from_list(&path));
        }
        outcome
    }

    fn remove_drop_ins(&self) -> Result<()> {
        for path in list(&self.directories.net_dir)?.iter().map(|directory| directory.join(DROP_IN)) {
            if path.exists() {
                fs::remove_file(&path).with_context(|| format!("removing {}", path.display()))?;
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
        let network = Network::read(&path).with_context(shown)?;
        // Remove the plugin if the configuration has become incompatible with it. Left in the chain, it would fail every pod.
        if let Err(error) = network.check().with_context(shown) {
            return self.unchain().and(Err(error));
        }
        let bin_dir = &self.directories.bin_dir;
        ensure!(
            network.others.iter().any(|plugin| bin_dir.join(plugin).symlink_metadata().is_ok()),
            "{} has none of the plugins of {}; check connectInject.cni.cniBinDir",
            bin_dir.display(),
            shown()
        );
        if let Err(error) = self.binary().await {
            return self.unchain().and(Err(error));
        }
        if let Some(directory) = &network.directory {
            remove_from_list(&path)?;
            return add_drop_in(&path, directory);
        }
        if let Some(after) = network.chain.with_plugin() {
            rewrite(&path, &network.text, &after)?;
            tracing::info!(file = shown(), "added the plugin to the chain");
        }
        self.remove_drop_ins()
    }

    /// Ensures that a working plugin binary is installed on the node.
    async fn binary(&mut self) -> Result<()> {
        let plugin = self.directories.bin_dir.join(PLUGIN);
        let is_due = if self.runs.is_ok() { !plugin.exists() } else { Instant::now() >= self.retry_at };
        if is_due {
            self.runs =
                copy_binary(&plugin, &self.directories.root_dir).await.map_err(|error| format!("{error:#}"));
            self.retry_at = Instant::now() + self.backoff.delay();
            self.backoff.record(self.runs.is_ok());
        }
        self.runs.clone().map_err(anyhow::Error::msg)
    }

    /// Returns the configuration files in the order in which a runtime tries them.
    fn configurations(&self) -> Result<Vec<PathBuf>> {
        let mut paths = list(&self.directories.net_dir)?;
        paths.retain(|path| path.to_str().is_some_and(is_configuration) && !path.is_dir());
        paths.sort();
        Ok(paths)
    }
}

/// A network configuration, including its drop-in plugins.
struct Network {
    text: Vec<u8>,
    chain: Chain,
    /// The network's drop-in plugin directory. `None` if the configuration file lists the plugins itself.
    directory: Option<PathBuf>,
    /// The binary names of the other CNI plugins in this network configuration.
    others: Vec<String>,
}

impl Network {
    fn read(path: &Path) -> Result<Self> {
        let text = fs::read(path)?;
        let chain = Chain::parse(&text)?;
        let directory = chain.directory().map(|name| path.with_file_name(name));
        let directory = directory.filter(|directory| has_extension(path, "conflist") && directory.is_dir());
        let others = match &directory {
            Some(directory) => other_plugins(directory)?,
            None => chain.others().map(str::to_owned).collect(),
        };
        Ok(Self { text, chain, directory, others })
    }

    fn check(&self) -> Result<(), Unchainable> {
        if self.others.is_empty() { Err(Unchainable::NoList) } else { self.chain.check_versions() }
    }
}

fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|own| own == extension)
}

fn list(directory: &Path) -> Result<Vec<PathBuf>> {
    let paths = || fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>();
    paths().with_context(|| format!("listing {}", directory.display()))
}

fn other_plugins(directory: &Path) -> Result<Vec<String>> {
    let mut binaries = Vec::new();
    for path in list(directory)?.iter().filter(|path| has_extension(path, "conf") && !path.is_dir()) {
        let shown = || path.display().to_string();
        let plugin: Plugin =
            serde_json::from_slice(&fs::read(path).with_context(shown)?).with_context(shown)?;
        if !plugin.is_ours() {
            binaries.push(plugin.binary);
        }
    }
    Ok(binaries)
}

fn add_drop_in(configuration: &Path, directory: &Path) -> Result<()> {
    let path = directory.join(DROP_IN);
    if !path.exists() {
        publish(configuration, &path, &serde_json::to_string(&Plugin::ours())?, || Ok(()))?;
        tracing::info!(file = %path.display(), "added the plugin to the chain");
    }
    Ok(())
}

fn remove_from_list(path: &Path) -> Result<()> {
    let Ok(before) = fs::read(path) else { return Ok(()) };
    if let Some(after) = Chain::parse(&before).ok().and_then(|chain| chain.without_plugin()) {
        rewrite(path, &before, &after)?;
        tracing::info!(file = %path.display(), "removed the plugin from the chain");
    }
    Ok(())
}

/// Replaces `plugin` with this binary, unless this binary cannot run with the node's shared libraries.
async fn copy_binary(plugin: &Path, root: &Path) -> Result<()> {
    // The binary detects plugin mode by its file name, so stage the copy under the same name in a separate directory.
    let staging = plugin.with_file_name(format!(".{PLUGIN}"));
    let candidate = staging.join(PLUGIN);
    let attempt = async {
        fs::create_dir_all(&staging)?;
        write(File::create(&candidate)?, File::open(OWN_BINARY)?, &fs::metadata(OWN_BINARY)?)?;
        let mut probe = Command::new(OWN_BINARY);
        probe.arg("cni-probe").arg(root).arg(&candidate);
        program::run(&mut probe, "", PROBE_TIMEOUT).await.context("it does not run on this node")?;
        fs::rename(&candidate, plugin)?;
        // Sync the directory, so that after a power loss the CNI configuration cannot name a missing binary.
        anyhow::Ok(File::open(plugin.with_file_name("."))?.sync_all()?)
    };
    let outcome = attempt.await.with_context(|| format!("installing {}", plugin.display()));
    let _absent = fs::remove_dir_all(&staging);
    outcome
}

/// Atomically replaces a configuration, unless its content is no longer `before`.
fn rewrite(path: &Path, before: &[u8], after: &str) -> Result<()> {
    publish(path, path, after, || {
        ensure!(fs::read(path)? == before, "it has just changed");
        Ok(())
    })
}

/// Atomically writes `text` to `path`, with the owner and mode of the file `configuration`. It checks `precondition` just before the
/// rename.
fn publish(
    configuration: &Path,
    path: &Path,
    text: &str,
    precondition: impl Fn() -> Result<()>,
) -> Result<()> {
    // Create the temporary file in the CNI configuration directory, because container runtimes watch no other directory.
    let temporary = configuration.with_extension(PLUGIN);
    let attempt = || -> Result<()> {
        let model = fs::metadata(configuration)?;
        let file = File::create(&temporary)?;
        fchown(&file, Some(model.uid()), Some(model.gid()))?;
        write(file, text.as_bytes(), &model)?;
        precondition()?;
        Ok(fs::rename(&temporary, path)?)
    };
    let outcome = attempt().with_context(|| format!("writing {}", path.display()));
    let _absent = fs::remove_file(&temporary);
    outcome
}

/// Writes a file with the permissions of `model`. Syncs it, so that a crash cannot leave an empty file on the node.
fn write(mut file: File, mut content: impl Read, model: &fs::Metadata) -> io::Result<()> {
    file.set_permissions(model.permissions())?;
    io::copy(&mut content, &mut file)?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    /// A test node with the plugin binary installed and all files in one directory.
    struct Node(Installer);

    impl Node {
        fn new() -> Self {
            let root = std::env::temp_dir().join(format!("praetor-cni-{}", uuid::Uuid::new_v4()));
            fs::create_dir_all(root.join("net")).unwrap();
            for binary in ["bridge", PLUGIN] {
                File::create(root.join(binary)).unwrap();
            }
            let directories = Directories { net_dir: root.clone(), bin_dir: root.clone(), root_dir: root };
            Self(Installer { runs: Ok(()), ..Installer::new(directories) })
        }

        fn write(&self, name: &str, content: &Value) -> PathBuf {
            let path = self.0.directories.net_dir.join(name);
            fs::write(&path, content.to_string()).unwrap();
            path
        }
    }

    impl Drop for Node {
        fn drop(&mut self) {
            fs::remove_dir_all(&self.0.directories.net_dir).unwrap();
        }
    }

    fn read(path: &Path) -> Value {
        serde_json::from_slice(&fs::read(path).unwrap()).unwrap()
    }

    #[tokio::test]
    async fn the_plugin_leaves_a_list_that_gains_an_unknown_version() {
        let mut node = Node::new();
        let list = json!({ "cniVersions": ["1.1.0"], "name": "net", "plugins": [{ "type": "bridge" }] });
        let path = node.write("10.conflist", &list);
        node.0.chain().await.unwrap();
        let mut chained = read(&path);
        assert_eq!(chained["plugins"][1]["type"], PLUGIN);
        chained["cniVersions"] = json!(["1.1.0", "2.0.0"]);
        node.write("10.conflist", &chained);
        node.0.chain().await.unwrap_err();
        assert_eq!(read(&path)["plugins"], list["plugins"]);
    }

    #[tokio::test]
    async fn the_plugin_joins_a_directory_but_never_stays_there_alone() {
        let mut node = Node::new();
        let list = json!({ "cniVersion": "1.1.0", "name": "net" });
        let path = node.write("10.conflist", &list);
        let bridge = node.write("net/10-bridge.conf", &json!({ "type": "bridge" }));
        let drop_in = bridge.with_file_name(DROP_IN);
        node.0.chain().await.unwrap();
        assert_eq!((read(&path), read(&drop_in)), (list, json!({ "type": PLUGIN })));
        fs::remove_file(bridge).unwrap();
        node.0.chain().await.unwrap_err();
        assert!(!drop_in.exists());
    }
}
