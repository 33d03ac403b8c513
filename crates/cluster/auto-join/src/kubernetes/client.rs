//! A Kubernetes client from a kubeconfig file or the pod's service account.

use crate::Host;
use cloud_credentials::causes::with_causes;
use kube::{
    Client, Config, Error,
    client::AuthError,
    config::{ExecInteractiveMode, Kubeconfig, KubeconfigError},
};
use std::{path::Path, sync::Arc};
use tokio::sync::Semaphore;

/// Creates a client from `kubeconfig`, else from `KUBECONFIG` or `~/.kube/config`, else from the pod's service account.
pub(super) async fn connect(
    host: &Host,
    kubeconfig: Option<String>,
    blocking: &Arc<Semaphore>,
) -> Result<Client, String> {
    tls::install_default_provider();
    let has_default = host.variable(&["KUBECONFIG"]).is_some()
        || host.variable(&["HOME"]).is_some_and(|home| Path::new(&home).join(".kube/config").exists());
    let permit = blocking.clone().try_acquire_owned();
    let permit = permit.map_err(|_busy| "the exec plugin of the previous lookup is still running")?;
    // Use a blocking thread, because `kube` runs exec credential plugins synchronously.
    let built = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        let from_file =
            |file: Result<Kubeconfig, _>| file.and_then(Config::try_from).map_err(|e| describe_file(&e));
        let mut config = match kubeconfig {
            Some(path) => from_file(Kubeconfig::read_from(path))?,
            None if has_default => from_file(Kubeconfig::read())?,
            None => Config::incluster().map_err(|e| format!("no kubeconfig found, and not in a pod: {e}"))?,
        };
        // Disable the client's retries, because the next join attempt repeats the lookup anyway.
        config.default_retry = false;
        if let Some(exec) = &mut config.auth_info.exec {
            exec.interactive_mode = Some(ExecInteractiveMode::Never);
        }
        Client::try_from(config).map_err(|e| describe(&e))
    });
    built.await.map_err(|e| e.to_string())?
}

/// Describes an error without the library's message, which may quote credentials from plugin output or a proxy URL.
pub(super) fn describe(error: &Error) -> String {
    match error {
        Error::Auth(AuthError::AuthExecRun { cmd, out }) => {
            format!(
                "the exec plugin {cmd} failed with {}: {}",
                out.status,
                String::from_utf8_lossy(&out.stderr).trim()
            )
        }
        Error::Auth(AuthError::AuthExecParse(_)) => {
            "the exec plugin did not print an ExecCredential".to_owned()
        }
        Error::ProxyProtocolDisabled { .. } | Error::ProxyProtocolUnsupported { .. } => {
            "the protocol of the proxy for Kubernetes is not supported".to_owned()
        }
        Error::Service(inner) if inner.is::<AuthError>() => {
            "the Kubernetes token cannot be refreshed".to_owned()
        }
        other => with_causes(other),
    }
}

/// Describes a kubeconfig error without quoting the file, which may contain tokens.
fn describe_file(error: &KubeconfigError) -> String {
    match error {
        KubeconfigError::Parse(error) => {
            let line = error.location().map(|at| format!(" at line {}", at.line()));
            format!("invalid kubeconfig{}", line.unwrap_or_default())
        }
        other => format!("kubeconfig: {other}"),
    }
}
