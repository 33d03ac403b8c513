//! Listens in the network namespace of each pod, and installs the rules that its init container sends.

use super::{listen, receive, send};
use crate::iptables;
use anyhow::{Context as _, Result, anyhow, ensure};
use k8s_core::{
    cni::{Outcome, POD_SOCKET},
    sidecar::{INIT_UID, redirect::Rules},
};
use parking_lot::Mutex;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File, Metadata},
    os::{fd::AsFd as _, unix::fs::MetadataExt as _},
    path::PathBuf,
    sync::Arc,
    thread,
    time::Duration,
};
use tokio::{
    net::{UnixListener, UnixStream},
    runtime::Builder,
    task::{AbortHandle, JoinSet, spawn_blocking},
    time::{sleep, timeout},
};

/// The timeout for reading a request, and separately for writing the reply.
const IO_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after each connection, so that no pod keeps the agent busy.
const CONNECTION_GAP: Duration = Duration::from_millis(500);

/// The device and inode that identify a namespace.
type Identity = (u64, u64);

pub(super) fn identity(metadata: &Metadata) -> Identity {
    (metadata.dev(), metadata.ino())
}

/// The network namespace of a pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Sandbox {
    path: PathBuf,
    identity: Identity,
}

/// The pod sandboxes in which this node agent has installed or found redirection rules.
type Redirected = Arc<Mutex<BTreeSet<Sandbox>>>;

/// The network namespaces of the pods on this node.
pub(super) struct Sandboxes {
    directory: PathBuf,
    /// The node's own network namespace, which the agent runs in and never changes.
    node: Identity,
    served: BTreeMap<Sandbox, AbortHandle>,
    /// The sandboxes in which listening failed, so that each failure is logged once.
    failed: BTreeSet<Sandbox>,
    redirected: Redirected,
    tasks: JoinSet<()>,
}

impl Sandboxes {
    /// Starts with no known pods. `directory` is where the container runtime mounts the pods' network namespaces.
    pub(super) fn new(directory: PathBuf) -> Result<Self> {
        let node = identity(&fs::metadata("/proc/self/ns/net").context("reading the network namespace")?);
        Ok(Self {
            directory,
            node,
            served: BTreeMap::new(),
            failed: BTreeSet::new(),
            redirected: Redirected::default(),
            tasks: JoinSet::new(),
        })
    }

    /// Starts listening in new pods. Closes the sockets of deleted pods, because an open socket keeps a network namespace alive.
    pub(super) fn scan(&mut self) -> Result<()> {
        let found = self.list().with_context(|| format!("listing {}", self.directory.display()))?;
        self.served.extract_if(.., |sandbox, _| !found.contains(sandbox)).for_each(|(_, task)| task.abort());
        self.failed.retain(|sandbox| found.contains(sandbox));
        self.redirected.lock().retain(|sandbox| found.contains(sandbox));
        while self.tasks.try_join_next().is_some() {}
        for sandbox in found {
            if self.served.contains_key(&sandbox) {
                continue;
            }
            let listener = sandbox.enter(|| Ok(listen(POD_SOCKET)?));
            match listener.and_then(|listener| Ok(UnixListener::from_std(listener)?)) {
                Ok(listener) => {
                    let task = self.tasks.spawn(sandbox.clone().serve(listener, self.redirected.clone()));
                    self.served.insert(sandbox, task);
                }
                Err(error) if self.failed.insert(sandbox.clone()) => {
                    tracing::warn!(netns = %sandbox.path.display(), "cannot listen in the pod: {error:#}");
                }
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// Answers the plugin's `CHECK` in the background.
    pub(super) fn check(&mut self, mut stream: UnixStream) {
        if !stream.peer_cred().is_ok_and(|peer| peer.uid() == 0) {
            return;
        }
        let known: Vec<_> = self.served.keys().chain(&self.failed).cloned().collect();
        let redirected = self.redirected.clone();
        let answer = async move {
            let wanted: Identity = timeout(IO_TIMEOUT, receive(&mut stream)).await??;
            let damage = match known.into_iter().find(|sandbox| sandbox.identity == wanted) {
                Some(sandbox) => {
                    let had_rules = redirected.lock().contains(&sandbox);
                    sandbox.run(iptables::damage(had_rules)).await?
                }
                None => None,
            };
            timeout(IO_TIMEOUT, send(&mut stream, &damage)).await?
        };
        self.tasks.spawn(async {
            if let Err(error) = answer.await {
                tracing::warn!("cannot check the rules of a pod: {error:#}");
            }
        });
    }

    fn list(&self) -> Result<BTreeSet<Sandbox>> {
        let mut found = BTreeSet::new();
        for entry in fs::read_dir(&self.directory)? {
            let path = entry?.path();
            // Keep only mounted network namespaces, which have the same device number as the node's own.
            // Skip files that have just been removed.
            let Ok(identity) = fs::metadata(&path).as_ref().map(identity) else { continue };
            if identity.0 == self.node.0 && identity != self.node {
                found.insert(Sandbox { path, identity });
            }
        }
        Ok(found)
    }
}

impl Sandbox {
    /// Runs `work` on a new thread that enters this network namespace. Child processes inherit the namespace.
    fn enter<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        let namespace = File::open(&self.path)?;
        ensure!(identity(&namespace.metadata()?) == self.identity, "the network namespace is gone");
        in_thread(|| {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
                .context("entering the network namespace")?;
            work()
        })
    }

    /// Runs `work`, and any subprocess that it starts, in this pod's network namespace.
    async fn run<T: Send + 'static>(
        self,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        spawn_blocking(move || self.enter(|| block_on(work))).await?
    }

    /// Serves one connection at a time. Keeps listening, because the kubelet may rerun the init container.
    async fn serve(self, listener: UnixListener, redirected: Redirected) {
        loop {
            if let Ok((mut stream, _)) = listener.accept().await
                && stream.peer_cred().is_ok_and(|peer| peer.uid() == INIT_UID)
            {
                let (outcome, netns) = (self.install(&mut stream).await, self.path.display());
                let reply = outcome.map_err(|error| format!("{error:#}"));
                if reply.as_ref().is_ok_and(|outcome| *outcome != Outcome::Absent) {
                    redirected.lock().insert(self.clone());
                }
                match &reply {
                    Ok(Outcome::Installed { .. }) => tracing::info!(%netns, "traffic is redirected"),
                    Ok(Outcome::Unchanged) => tracing::debug!(%netns, "traffic is already redirected"),
                    Ok(Outcome::Absent) => {}
                    Err(error) => tracing::warn!(%netns, "cannot redirect traffic: {error}"),
                }
                // Ignore a failed send, because the client retries if it gets no reply.
                let _unsent = timeout(IO_TIMEOUT, send(&mut stream, &reply)).await;
            }
            sleep(CONNECTION_GAP).await;
        }
    }

    async fn install(&self, stream: &mut UnixStream) -> Result<Outcome> {
        let rules: Option<Rules> = timeout(IO_TIMEOUT, receive(stream)).await?.context("invalid request")?;
        let work = async move {
            match rules {
                Some(rules) => iptables::install(&rules).await,
                None if iptables::is_applied().await? => Ok(Outcome::Unchanged),
                None => Ok(Outcome::Absent),
            }
        };
        self.clone().run(work).await
    }
}

/// Runs `work` on a dedicated thread, so that entering a network namespace does not affect other tasks.
pub(super) fn in_thread<T: Send>(work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    thread::scope(|scope| {
        let thread = thread::Builder::new().spawn_scoped(scope, work)?;
        thread.join().unwrap_or_else(|_| Err(anyhow!("the thread panicked")))
    })
}

/// Polls `work` on this thread, so that its subprocesses inherit this thread's network namespace.
pub(super) fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    Builder::new_current_thread().enable_all().build()?.block_on(work)
}
