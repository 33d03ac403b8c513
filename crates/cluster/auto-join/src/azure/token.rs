//! Access tokens from Microsoft Entra ID or a managed identity, through `azure_identity`.

use crate::Host;
use azure_core::{
    credentials::{Secret, TokenCredential},
    error::{Error, ErrorKind},
    http::{
        AsyncRawResponse, Body, ClientOptions, HttpClient, Request, RetryOptions, Transport, headers::Headers,
    },
};
use azure_identity::{
    ClientAssertionCredentialOptions, ClientSecretCredential, ClientSecretCredentialOptions,
    ManagedIdentityCredential, ManagedIdentityCredentialOptions, UserAssignedId, WorkloadIdentityCredential,
    WorkloadIdentityCredentialOptions,
};
use cloud_credentials::{Fetch, causes::root_cause};
use config::auto_join::Azure;
use runtime::BoxFuture;
use std::{fmt, sync::Arc};

/// The address of the instance metadata service, which is hard-coded in `azure_identity`.
const METADATA: &str = "http://169.254.169.254";

/// Fetches an access token for `scope`. It uses the first available of a client secret, workload identity and a managed identity.
pub(super) async fn get(host: &Host, query: &Azure, scope: &str) -> Result<String, String> {
    let tenant_id = query.tenant_id.clone().or_else(|| host.variable(&["ARM_TENANT_ID", "AZURE_TENANT_ID"]));
    let client_id = query.client_id.clone().or_else(|| host.variable(&["ARM_CLIENT_ID", "AZURE_CLIENT_ID"]));
    let secret = (!query.client_secret.is_empty()).then(|| query.client_secret.expose().to_owned());
    let secret = secret.or_else(|| host.variable(&["ARM_CLIENT_SECRET", "AZURE_CLIENT_SECRET"]));
    let failed = |error: Error| format!("Azure credentials: {}", root_cause(&error));
    let credential: Arc<dyn TokenCredential> = if let Some(secret) = secret {
        let (tenant_id, client_id) =
            tenant_id.zip(client_id).ok_or("a client secret requires tenant_id and client_id")?;
        let options = ClientSecretCredentialOptions { client_options: options(&host.web, None) };
        ClientSecretCredential::new(&tenant_id, client_id, Secret::new(secret), Some(options))
            .map_err(failed)?
    } else if let Some(file) = host.variable(&["AZURE_FEDERATED_TOKEN_FILE"]) {
        let credential_options =
            ClientAssertionCredentialOptions { client_options: options(&host.web, None) };
        let options = WorkloadIdentityCredentialOptions {
            credential_options,
            client_id,
            tenant_id,
            token_file_path: Some(file.into()),
        };
        WorkloadIdentityCredential::new(Some(options)).map_err(failed)?
    } else {
        let options = ManagedIdentityCredentialOptions {
            user_assigned_id: client_id.map(UserAssignedId::ClientId),
            client_options: options(&host.metadata, host.variable(&["AZURE_POD_IDENTITY_AUTHORITY_HOST"])),
        };
        ManagedIdentityCredential::new(Some(options)).map_err(failed)?
    };
    Ok(credential.get_token(&[scope], None).await.map_err(failed)?.token.secret().to_owned())
}

fn options(fetch: &Arc<dyn Fetch>, metadata: Option<String>) -> ClientOptions {
    let transport = Transport::new(Arc::new(Client { fetch: fetch.clone(), metadata }));
    ClientOptions { transport: Some(transport), retry: RetryOptions::none(), ..ClientOptions::default() }
}

/// An adapter that sends `azure_identity`'s requests through our HTTP client, with its proxy rules, CAs and limits.
struct Client {
    fetch: Arc<dyn Fetch>,
    /// An override for [`METADATA`], the address of the instance metadata service.
    metadata: Option<String>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

impl HttpClient for Client {
    // Sends one request. The signature spells out what `async_trait` would generate.
    fn execute_request<'s, 'r, 'f>(
        &'s self,
        request: &'r Request,
    ) -> BoxFuture<'f, azure_core::Result<AsyncRawResponse>>
    where
        's: 'f,
        'r: 'f,
        Self: 'f,
    {
        let url = request.url().as_str();
        let request = cloud_credentials::Request {
            method: request.method().as_str(),
            url: match (&self.metadata, url.strip_prefix(METADATA)) {
                (Some(host), Some(path)) => format!("{}{path}", host.trim_end_matches('/')),
                _ => url.to_owned(),
            },
            headers: request
                .headers()
                .iter()
                .map(|(name, value)| (name.as_str().to_owned(), value.as_str().to_owned()))
                .collect(),
            body: match request.body() {
                Body::Bytes(form) => String::from_utf8_lossy(form).into_owned(),
                // This case does not occur, because token requests never have a streaming body.
                Body::SeekableStream(_) => String::new(),
            },
            ..cloud_credentials::Request::default()
        };
        Box::pin(async move {
            // Report I/O errors as `Other`. `azure_identity` would retry an I/O error until the lookup timed out, which would hide the
            // cause.
            let answer = self
                .fetch
                .fetch(request)
                .await
                .map_err(|e| Error::with_message(ErrorKind::Other, e.to_string()))?;
            Ok(AsyncRawResponse::from_bytes(answer.status.into(), Headers::new(), answer.body))
        })
    }
}
