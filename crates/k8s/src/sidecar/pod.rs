//! The pod's settings, its client of the servers, and the directory that its containers share.

use super::ca;
use crate::{
    ca_file,
    component::start_logs,
    consul::{Consul, Credentials, SERVICE_ACCOUNT_TOKEN},
};
use anyhow::{Context as _, Result};
use k8s_core::sidecar::{
    PROBES_VARIABLE, SHARED_DIR, Settings, VARIABLE,
    report::{Installed, fingerprints},
};
use runtime::{Shutdown, Tasks};
use std::{
    collections::BTreeSet,
    fs::{self, Permissions},
    io::Write as _,
    os::unix::fs::PermissionsExt as _,
    time::Duration,
};
use types::{SecretToken, names::DEFAULT};

/// The environment variable that overrides the shared volume's path, for running outside a pod.
const DIRECTORY_VARIABLE: &str = "PRAETOR_SIDECAR_DIR";
const CA_FILE: &str = "consul-ca.pem";
const REDIRECTION_FILE: &str = "redirection.json";
/// The kubelet copies this file into the container's status.
const TERMINATION_LOG: &str = "/dev/termination-log";

pub(super) struct Pod {
    pub(super) settings: Settings,
    pub(super) uid: String,
    pub(super) node: String,
    pub(super) directory: String,
    pub(super) consul: Consul,
    pub(super) tasks: Tasks,
}

/// An environment variable, unless it is empty.
pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Reads a text file. Errors include the path.
pub(super) fn read(path: &str) -> Result<String> {
    api_client::text::text_file(path).map_err(anyhow::Error::msg).with_context(|| format!("reading {path}"))
}

impl Pod {
    /// Reads the settings, starts logging and writes the CA certificate to the shared directory. Does not connect yet.
    pub(super) fn from_environment() -> Result<Self> {
        let required =
            |name| variable(name).with_context(|| format!("the environment variable {name} is not set"));
        let mut settings: Settings = serde_json::from_str(&required(VARIABLE)?).context(VARIABLE)?;
        if let Some(probes) = variable(PROBES_VARIABLE) {
            settings.probes = serde_json::from_str(&probes).context(PROBES_VARIABLE)?;
        }
        let (uid, node) = (required("POD_UID")?, format!("{}-virtual", required("NODE_NAME")?));
        start_logs(&settings.log)?;
        for name in [&mut settings.namespace, &mut settings.partition] {
            if name.is_empty() {
                DEFAULT.clone_into(name);
            }
        }
        let directory = variable(DIRECTORY_VARIABLE).unwrap_or_else(|| SHARED_DIR.to_owned());
        let ca_pem = settings.ca_pem.clone().map(|injected| ca::published().unwrap_or(injected));
        if let Some(pem) = &ca_pem {
            share(&directory, CA_FILE, pem)?;
            settings.servers.ca_file = Some(share(&directory, &ca::own_file(), pem)?);
        } else if let Some(pem) = ca_file::current(&settings.servers)? {
            share(&directory, CA_FILE, &pem)?;
        }
        let credentials = match settings.login.clone() {
            Some(login) => {
                let file = settings.bearer_token_file.as_deref().unwrap_or(SERVICE_ACCOUNT_TOKEN);
                Credentials::Login { login, bearer_token_file: file.to_owned() }
            }
            None => Credentials::Token(SecretToken::default()),
        };
        let tasks = Tasks::new(Shutdown::new());
        let consul = Consul::new(settings.servers.clone(), &settings.partition, credentials, tasks.clone())?;
        let pod = Self { settings, uid, node, directory, consul, tasks };
        if let Some(pem) = ca_pem {
            pod.spawn("ca bundle", ca::watch_bundle(pod.directory.clone(), pem));
        }
        Ok(pod)
    }

    /// Returns the fingerprints of the CAs that new server connections trust. Empty without TLS or with the system trust store.
    pub(super) fn ca_fingerprints(&self) -> Result<BTreeSet<String>> {
        Ok(ca_file::current(&self.settings.servers)?.map(|pem| fingerprints(&pem)).unwrap_or_default())
    }

    /// Writes the proxy's service ID to the shared volume, as `proxyid` or, in a multi-port pod, `proxyid-<service>`.
    pub(super) fn share_proxy_id(&self, id: &str) -> Result<()> {
        let name =
            self.settings.service.as_ref().map_or("proxyid".to_owned(), |name| format!("proxyid-{name}"));
        share(&self.directory, &name, id).map(drop)
    }

    /// Saves the report of the installed rules in the shared directory, so that a rerun of the init container can read it.
    pub(super) fn record_redirection(&self, installed: &Installed) -> Result<()> {
        share(&self.directory, REDIRECTION_FILE, &serde_json::to_string(installed)?).map(drop)
    }

    pub(super) fn has_recorded_redirection(&self) -> bool {
        fs::exists(format!("{}/{REDIRECTION_FILE}", self.directory)).unwrap_or(true)
    }

    /// Copies the saved report of the installed rules to the container's termination log.
    /// Does nothing outside a pod, where that file is missing.
    pub(super) fn report_redirection(&self) {
        let Ok(mut log) = fs::File::options().write(true).truncate(true).open(TERMINATION_LOG) else {
            return;
        };
        let record = fs::read(format!("{}/{REDIRECTION_FILE}", self.directory));
        if let Err(error) = record.and_then(|record| log.write_all(&record)) {
            tracing::warn!("cannot report the redirection in the pod's status: {error}");
        }
    }

    /// Creates the sidecar's private directory, which other users cannot access.
    pub(super) fn private_directory(&self) -> Result<String> {
        let path = format!("{}/sidecar-{}", self.directory, self.settings.position);
        fs::create_dir_all(&path)
            .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(0o700)))
            .with_context(|| format!("creating {path}"))?;
        Ok(path)
    }

    /// Spawns a task that ends with the process.
    pub(super) fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn_cancellable(name, task);
    }

    /// Logs out and stops the tasks.
    pub(super) async fn close(&self) {
        self.consul.logout().await;
        self.tasks.shutdown().trigger();
        self.tasks.join(Duration::from_millis(500)).await;
    }
}

/// Writes a file that every container can read, and returns its path.
///
/// The init container and the sidecar run as different users, so on a volume with the sticky bit they cannot replace each other's files. An
/// existing file with the same content is therefore reused. If a different one cannot be replaced, the content gets another file name.
pub(super) fn share(directory: &str, name: &str, content: &str) -> Result<String> {
    let path = format!("{directory}/{name}");
    if fs::read(&path).is_ok_and(|existing| existing == content.as_bytes()) {
        return Ok(path);
    }
    let own = format!("{path}.{:08x}", rand::random::<u32>());
    fs::write(&own, content)
        .and_then(|()| fs::set_permissions(&own, Permissions::from_mode(0o644)))
        .with_context(|| format!("writing {path}"))?;
    if let Err(error) = fs::rename(&own, &path) {
        tracing::warn!("{path} is out of date and cannot be replaced: {error}");
        return Ok(own);
    }
    Ok(path)
}
