//! A client for the agent's HTTP API that reloads its token file.

use api_client::{ApiResponse, Client, ClientError, Path};
use http::Method;
use parking_lot::Mutex;
use std::time::Duration;
use types::SecretToken;

/// A client of the agent's HTTP API that re-reads its ACL token file before each use.
pub struct Agent {
    pub(super) client: Client,
    /// The last logged error from reading the token file, kept to avoid repeating it.
    logged: Mutex<Option<String>>,
}

impl Agent {
    /// Wraps a client.
    pub fn new(client: Client) -> Self {
        Self { client, logged: Mutex::default() }
    }

    /// The client, with the current token.
    pub fn client(&self) -> &Client {
        self.reload_token();
        &self.client
    }

    /// Re-reads the ACL token from its file. Returns the previous token if the file is unusable.
    pub(super) fn current_token(&self) -> SecretToken {
        self.reload_token();
        self.client.token()
    }

    /// Sends a request in the proxy's namespace and partition.
    pub(super) async fn call(
        &self,
        method: Method,
        path: Path,
        mut query: Vec<(&'static str, String)>,
        body: String,
        timeout: Duration,
    ) -> Result<ApiResponse, ClientError> {
        self.reload_token();
        query.extend(self.client.tenancy());
        self.client.call(method, path, &query, body, timeout).await
    }

    fn reload_token(&self) {
        let outcome = self.client.reload_token().map_err(|error| error.to_string());
        let mut logged = self.logged.lock();
        match &outcome {
            Ok(true) => tracing::info!("read a new token from the token file"),
            Err(error) if logged.as_ref() != Some(error) => {
                tracing::warn!(%error, "cannot use the token file; keeping the previous token");
            }
            Ok(false) | Err(_) => {}
        }
        *logged = outcome.err();
    }
}
