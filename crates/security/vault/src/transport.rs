//! HTTP requests to one Vault server, over pooled connections.

use crate::{Error, files};
use connect_ca::VaultServer;
use poll::Backoff;
use reqwest::{
    Method, Url,
    dns::{Addrs, Name, Resolve, Resolving},
    header::{HOST, HeaderValue},
    redirect::Policy,
};
use serde_json::Value;
use std::{net::IpAddr, time::Duration};
use tls::HostAuthorities;
use tokio::{
    sync::{Mutex, Semaphore},
    time::{Instant, sleep},
};

/// Maximum number of concurrent requests, which also bounds connections.
const REQUESTS_MAX: usize = 32;
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// The connect timeout. It is divided among a host's addresses, so that an unreachable address leaves time to try the next.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(6);

/// How long to retry after a lagging Vault standby returns 412. It is below the call timeout, because a timeout counts as an outage.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(4);
/// Backoff between retries after status 412.
const CATCH_UP_PAUSE: Backoff = Backoff::new(Duration::from_millis(25), Duration::from_millis(400));

/// One call of Vault's API.
#[derive(Clone)]
pub(crate) struct Request<'a> {
    pub(crate) method: Method,
    pub(crate) namespace: &'a str,
    /// The path after `/v1/`.
    pub(crate) path: String,
    pub(crate) body: Option<Value>,
}

pub(crate) struct Transport {
    pub(crate) server: VaultServer,
    host_cas: HostAuthorities,
    /// The connection pool. It is dropped after a connection error, so that the next pool picks up renewed certificate files.
    pool: Mutex<Option<Pool>>,
    in_flight: Semaphore,
}

#[derive(Clone)]
struct Pool {
    http: reqwest::Client,
    /// The base URL of requests: Vault's address, with the host replaced by `TLSServerName` if that is set.
    base: String,
    /// The original host and port for the `Host` header, if `base` replaced them.
    host: Option<String>,
}

impl Transport {
    pub(crate) fn new(server: VaultServer, host_cas: HostAuthorities) -> Self {
        Self { server, host_cas, pool: Mutex::default(), in_flight: Semaphore::new(REQUESTS_MAX) }
    }

    /// Sends a request and returns the body on success. `token` and `secrets` are redacted from errors. The caller sets the deadline.
    pub(crate) async fn send(
        &self,
        request: &Request<'_>,
        token: &str,
        secrets: &[&str],
    ) -> Result<String, Error> {
        let (deadline, mut backoff) = (Instant::now() + CATCH_UP_TIMEOUT, CATCH_UP_PAUSE);
        loop {
            match self.send_once(request, token, secrets).await {
                // A performance standby has not replicated a new token or issuer yet. It did not execute the request, so a retry is
                // safe.
                Err(error) if error.has_status(412) && Instant::now() < deadline => {
                    sleep(backoff.advance()).await;
                }
                other => return other,
            }
        }
    }

    async fn send_once(&self, request: &Request<'_>, token: &str, secrets: &[&str]) -> Result<String, Error> {
        // Acquiring cannot fail, because the semaphore is never closed.
        let _permit = self.in_flight.acquire().await;
        let Pool { http, base, host } = self.pool().await?;
        let mut builder = http.request(request.method.clone(), format!("{base}/v1/{}", request.path));
        // Vault Proxy may require this header.
        builder = builder.header("X-Vault-Request", "true");
        if let Some(host) = host {
            builder = builder.header(HOST, host);
        }
        if !token.is_empty() {
            let mut token = HeaderValue::from_str(token)
                .map_err(|_invalid| Error::Unusable("the Vault token has invalid characters".into()))?;
            token.set_sensitive(true);
            builder = builder.header("X-Vault-Token", token);
        }
        if !request.namespace.is_empty() {
            builder = builder.header("X-Vault-Namespace", request.namespace);
        }
        if let Some(body) = &request.body {
            builder = builder.json(body);
        }
        let (status, body) = match exchange(builder).await {
            Ok(response) => response,
            Err(cause) => {
                *self.pool.lock().await = None;
                return Err(Error::Unreachable(format!("{}: {cause}", self.server.address)));
            }
        };
        if (200..300).contains(&status) {
            return Ok(body);
        }
        let secrets = [secrets, &[token]].concat();
        Err(Error::of_response(format!("{} {}", request.method, request.path), status, &body, &secrets))
    }

    async fn pool(&self) -> Result<Pool, Error> {
        let mut pool = self.pool.lock().await;
        if let Some(pool) = &*pool {
            return Ok(pool.clone());
        }
        let (server, host_cas) = (self.server.clone(), self.host_cas.clone());
        let new = runtime::beside(true, move || Pool::new(&server, &host_cas)).await?;
        Ok(pool.insert(new).clone())
    }
}

impl Pool {
    fn new(server: &VaultServer, host_cas: &HostAuthorities) -> Result<Self, Error> {
        let mut url = Url::parse(&server.address).map_err(|e| Error::Unusable(format!("Address: {e}")))?;
        let real_host = url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let mut builder = reqwest::Client::builder()
            .tls_backend_preconfigured(files::tls_config(server, host_cas)?)
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_max_idle_per_host(REQUESTS_MAX)
            .redirect(redirects());
        if real_host == "localhost" || real_host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()) {
            builder = builder.no_proxy();
        }
        let (name, mut host) = (server.tls_server_name.to_ascii_lowercase(), None);
        if url.scheme() == "https" && !name.is_empty() && name != real_host {
            // reqwest takes the TLS server name from the URL, so put `TLSServerName` there and keep the real host separately.
            host = Some(url.authority().to_owned());
            if url.set_host(Some(&name)).is_err() || url.domain() != Some(&name) {
                return Err(Error::Unusable(format!("TLSServerName: {name:?} is not a DNS name")));
            }
            builder = builder.no_proxy();
        }
        let builder = builder.dns_resolver(Alias { name: host.is_some().then_some(name), real_host });
        let http = builder.build().map_err(|e| Error::Unusable(cause(&e)))?;
        Ok(Self { http, base: url.as_str().trim_end_matches('/').to_owned(), host })
    }
}

/// Follows a standby's redirect to the active server, but never from HTTPS to HTTP, because the token is forwarded.
fn redirects() -> Policy {
    Policy::custom(|attempt| match attempt.previous() {
        [first]
            if attempt.status() == 307 && (first.scheme() == "http" || attempt.url().scheme() == "https") =>
        {
            attempt.follow()
        }
        _ => attempt.stop(),
    })
}

/// A DNS resolver that resolves `name` to the addresses of `real_host`, and other names normally.
struct Alias {
    name: Option<String>,
    real_host: String,
}

impl Resolve for Alias {
    fn resolve(&self, name: Name) -> Resolving {
        let host = if Some(name.as_str()) == self.name.as_deref() {
            self.real_host.clone()
        } else {
            name.as_str().to_owned()
        };
        Box::pin(async move {
            let found: Addrs = Box::new(runtime::resolver::lookup(&host, 0).await?.into_iter());
            Ok(found)
        })
    }
}

async fn exchange(request: reqwest::RequestBuilder) -> Result<(u16, String), String> {
    let mut response = request.send().await.map_err(|e| cause(&e))?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|e| cause(&e))? {
        if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
            return Err(format!("the response is larger than {RESPONSE_BYTES_MAX} bytes"));
        }
        body.extend_from_slice(&chunk);
    }
    Ok((response.status().as_u16(), String::from_utf8_lossy(&body).into_owned()))
}

/// The innermost error, such as "Connection refused".
fn cause(error: &(dyn std::error::Error + 'static)) -> String {
    error.source().map_or_else(|| error.to_string(), cause)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::{
        io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
        net::TcpListener,
    };

    #[tokio::test]
    async fn only_status_412_is_retried() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let transport =
            Transport::new(VaultServer { address, ..VaultServer::default() }, HostAuthorities::default());
        let server = async {
            for status in [412, 412, 200, 500] {
                let mut stream = BufReader::new(listener.accept().await.unwrap().0);
                while stream.read_line(&mut String::new()).await.unwrap() > 2 {}
                let response =
                    format!("HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok");
                stream.write_all(response.as_bytes()).await.unwrap();
            }
            std::future::pending::<()>().await;
        };
        let client = async {
            let request = Request { method: Method::GET, namespace: "", path: "x".into(), body: None };
            assert_eq!(transport.send(&request, "t", &[]).await.as_deref(), Ok("ok"));
            assert!(transport.send(&request, "t", &[]).await.unwrap_err().has_status(500));
        };
        tokio::select! {
            () = server => {}
            () = client => {}
        }
    }
}
