//! One request at a time, for commands. Must not be used within a runtime: it has its own.

use crate::{
    ClientError, Path, Settings, SetupError,
    connect::{Dialer, Failure},
    file_body::{BoxError, FileBody},
    redirect::{Ask, HOPS_MAX},
    request::{ask, authorize, circle, network, parameter, sent_on},
};
use bytes::Bytes;
use http::{Method, Request};
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper_util::rt::TokioIo;
use platform::signal::{Signal, Signals};
use serde::de::DeserializeOwned;
use std::{
    collections::BTreeMap,
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::{runtime::Runtime, sync::Notify};
use types::Tenancy;

/// An agent that leaves takes its time; nothing waits longer. An upload gets it anew whenever it advances.
const ANSWER_LIMIT: Duration = Duration::from_secs(600);
/// Most bytes of an answer that a command reads.
const ANSWER_BYTES: usize = 1 << 30;

/// Params parameters, sent in the order of their names.
#[derive(Clone, Default, Debug)]
pub struct Params(BTreeMap<&'static str, Vec<String>>);

impl Params {
    /// None.
    pub fn new() -> Self {
        Self::default()
    }
    /// Adds `name=value`.
    pub fn with(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.0.entry(name).or_default().push(value.into());
        self
    }
    /// Adds it unless empty.
    pub fn with_some(self, name: &'static str, value: &str) -> Self {
        if value.is_empty() { self } else { self.with(name, value) }
    }
    /// Adds `name=` if `on`.
    pub fn flag(self, name: &'static str, on: bool) -> Self {
        if on { self.with(name, "") } else { self }
    }

    /// Whether a parameter is there.
    pub fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    fn encode(&self) -> String {
        let pairs = self.0.iter().flat_map(|(name, values)| values.iter().map(move |v| (name, v)));
        pairs.map(|(n, v)| parameter(n, v)).collect::<Vec<_>>().join("&")
    }
}

/// An answer of status 200 (or another that the command allows).
#[derive(Debug)]
pub struct Answer {
    /// HTTP status.
    pub status: u16,
    /// The whole body.
    pub body: Bytes,
    /// What the agent remarks about the request (`X-Praetor-Warning`), a line each.
    pub warnings: Vec<String>,
    url: String,
}

impl Answer {
    /// The body as JSON.
    ///
    /// # Errors
    /// [`ClientError::Decode`]
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, ClientError> {
        serde_json::from_slice(&self.body)
            .map_err(|e| ClientError::Decode { url: self.url.clone(), reason: e.to_string() })
    }
    /// The body as text, without blanks around.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).trim().to_owned()
    }
}

/// The client.
pub struct Client {
    dialer: Dialer,
    runtime: Runtime,
    /// Notified whenever a part of a file is sent.
    uploading: Arc<Notify>,
    acl_hint: OnceLock<&'static str>,
}

impl Client {
    /// Opens no connection yet.
    ///
    /// # Errors
    /// Settings that cannot be used.
    pub fn new(settings: Settings) -> Result<Self, SetupError> {
        let dialer = Dialer::new(settings)?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(SetupError::Runtime)?;
        Ok(Self { dialer, runtime, uploading: Arc::default(), acl_hint: OnceLock::new() })
    }

    /// What tenancy and consistency flags add to a query. One that names its namespace or partition keeps that.
    pub fn scoped(&self, query: Params) -> Params {
        let s = &self.dialer.settings;
        let namespace = if query.has("ns") { "" } else { &s.namespace };
        let partition = if query.has("partition") { "" } else { &s.partition };
        query
            .with_some("dc", &s.datacenter)
            .flag("stale", s.stale)
            .with_some("ns", namespace)
            .with_some("partition", partition)
    }

    /// The namespace that was given, `""` for none.
    pub fn namespace(&self) -> &str {
        &self.dialer.settings.namespace
    }

    /// Whom requests are about that name nobody.
    pub fn tenancy(&self) -> Tenancy {
        let s = &self.dialer.settings;
        Tenancy::new(&s.partition, &s.namespace)
    }

    /// An explanation for missing results, if ACLs may have filtered a response to this client.
    pub fn acl_hint(&self) -> Option<&'static str> {
        self.acl_hint.get().copied()
    }

    fn note_filtering(&self, headers: &http::HeaderMap) {
        let has = |name: &str, value: &str| headers.get(name).is_some_and(|found| found == value);
        let hint = if has("x-consul-results-filtered-by-acls", "true") {
            "ACLs hide results that this token may not read. `acl token read -self` shows its policies."
        } else if has("x-consul-default-acl-policy", "deny") && self.dialer.settings.token().is_empty() {
            // Agents do not tell an anonymous caller whether anything was filtered.
            "ACLs may hide results, because no token was given. Use -token, -token-file or CONSUL_HTTP_TOKEN."
        } else {
            return;
        };
        self.acl_hint.get_or_init(|| hint);
    }

    /// GET
    ///
    /// # Errors
    /// No answer, or another status than 200.
    pub fn get(&self, path: impl Into<Path>, query: Params) -> Result<Answer, ClientError> {
        self.call(Method::GET, path, query, Bytes::new(), false)
    }
    /// A GET to which 404 is an answer, not an error.
    ///
    /// # Errors
    /// No answer, or another status than those two.
    pub fn find(&self, path: impl Into<Path>, query: Params) -> Result<Option<Answer>, ClientError> {
        let answer = self.call(Method::GET, path, query, Bytes::new(), true)?;
        Ok((answer.status == 200).then_some(answer))
    }
    /// PUT
    ///
    /// # Errors
    /// No answer, or another status than 200.
    pub fn put(
        &self,
        path: impl Into<Path>,
        query: Params,
        body: impl Into<Bytes>,
    ) -> Result<Answer, ClientError> {
        self.call(Method::PUT, path, query, body.into(), false)
    }
    /// POST
    ///
    /// # Errors
    /// No answer, or another status than 200.
    pub fn post(
        &self,
        path: impl Into<Path>,
        query: Params,
        body: impl Into<Bytes>,
    ) -> Result<Answer, ClientError> {
        self.call(Method::POST, path, query, body.into(), false)
    }
    /// DELETE
    ///
    /// # Errors
    /// No answer, or another status than 200.
    pub fn delete(
        &self,
        path: impl Into<Path>,
        query: Params,
        body: impl Into<Bytes>,
    ) -> Result<Answer, ClientError> {
        self.call(Method::DELETE, path, query, body.into(), false)
    }

    /// Sends a file as it is read; its size must be known to be `length`. `progress` is called with the bytes sent so far.
    ///
    /// # Errors
    /// No answer, or another status than 200.
    pub fn put_file(
        &self,
        path: impl Into<Path>,
        query: Params,
        file: std::fs::File,
        length: u64,
        progress: impl Fn(u64) + Send + Sync + 'static,
    ) -> Result<Answer, ClientError> {
        let uploading = self.uploading.clone();
        let progress = move |sent| {
            uploading.notify_one();
            progress(sent);
        };
        self.call_with(Method::PUT, path, query, FileBody::new(file, length, progress), false)
    }

    fn call(
        &self,
        method: Method,
        path: impl Into<Path>,
        query: Params,
        body: Bytes,
        missing_ok: bool,
    ) -> Result<Answer, ClientError> {
        self.call_with(method, path, query, Full::new(body), missing_ok)
    }

    fn call_with<B>(
        &self,
        method: Method,
        path: impl Into<Path>,
        query: Params,
        body: B,
        missing_ok: bool,
    ) -> Result<Answer, ClientError>
    where
        B: Body<Data = Bytes, Error: Into<BoxError>> + Clone + Send + Unpin + 'static,
    {
        let ask = self.ask(path, &query);
        self.runtime.block_on(async {
            let (ask, response) = self.send(&method, ask, body).await?;
            let status = response.status().as_u16();
            self.note_filtering(response.headers());
            let remarks = response.headers().get_all("x-praetor-warning").iter();
            let warnings = remarks.map(|v| String::from_utf8_lossy(v.as_bytes()).into_owned()).collect();
            let limited = http_body_util::Limited::new(response.into_body(), ANSWER_BYTES);
            let body =
                limited.collect().await.map_err(|e| self.network(&method, &ask, e.to_string(), None))?;
            let answer = Answer { status, body: body.to_bytes(), warnings, url: ask.path };
            if status == 200 || (missing_ok && status == 404) {
                Ok(answer)
            } else {
                Err(ClientError::Status { status, body: answer.text() })
            }
        })
    }

    /// Streams the body of `path` to `each` until the agent ends it or SIGINT or SIGTERM comes; answers whether it was a signal.
    ///
    /// # Errors
    /// No answer, or another status than 200.
    pub fn follow(
        &self,
        path: impl Into<Path>,
        query: Params,
        mut each: impl FnMut(&[u8]),
    ) -> Result<bool, ClientError> {
        let (method, ask) = (Method::GET, self.ask(path, &query));
        self.runtime.block_on(async {
            let mut signals =
                Signals::new(&Signal::STOP).map_err(|e| self.network(&method, &ask, e.to_string(), None))?;
            let (_, response) = self.send(&method, ask.clone(), Full::new(Bytes::new())).await?;
            let status = response.status().as_u16();
            let mut body = response.into_body();
            if status != 200 {
                let text = body.collect().await.map(|b| b.to_bytes()).unwrap_or_default();
                return Err(ClientError::Status {
                    status,
                    body: String::from_utf8_lossy(&text).trim().to_owned(),
                });
            }
            loop {
                // Whatever branch loses is asked again or the stream is given up: nothing is lost that matters.
                let frame = tokio::select! {
                    _ = signals.next() => return Ok(true),
                    frame = body.frame() => frame,
                };
                match frame {
                    Some(Ok(frame)) => {
                        if let Some(data) = frame.data_ref() {
                            each(data);
                        }
                    }
                    Some(Err(_)) | None => return Ok(false),
                }
            }
        })
    }

    fn ask(&self, path: impl Into<Path>, query: &Params) -> Ask {
        ask(&self.dialer.settings, &path.into(), &query.encode())
    }

    /// The answer, and who gave it to what: a request is sent on as often as answers say so.
    async fn send<B>(
        &self,
        method: &Method,
        mut ask: Ask,
        body: B,
    ) -> Result<(Ask, http::Response<Incoming>), ClientError>
    where
        B: Body<Data = Bytes, Error: Into<BoxError>> + Clone + Send + Unpin + 'static,
    {
        for _hop in 0..=HOPS_MAX {
            let response = self.send_once(method, &ask, body.clone()).await?;
            match sent_on(&self.dialer.settings, method, &ask, &response)? {
                Some(next) => ask = next,
                None => return Ok((ask, response)),
            }
        }
        Err(circle(&self.dialer.settings, method, &ask))
    }

    async fn send_once<B>(
        &self,
        method: &Method,
        ask: &Ask,
        body: B,
    ) -> Result<http::Response<Incoming>, ClientError>
    where
        B: Body<Data = Bytes, Error: Into<BoxError>> + Send + Unpin + 'static,
    {
        let open = self.dialer.open(&ask.place).await;
        let stream = open.map_err(|Failure { reason, hint }| self.network(method, ask, reason, hint))?;
        let fail = |e: &dyn std::fmt::Display| self.network(method, ask, e.to_string(), None);
        let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
        let (mut sender, connection) = handshake.map_err(|e| fail(&e))?;
        let mut request = Request::builder().method(method.clone()).uri(&ask.path);
        if let Some(headers) = request.headers_mut() {
            authorize(&self.dialer.settings, ask, headers).map_err(|e| fail(&e))?;
        }
        let request = request.body(body).map_err(|e| fail(&e))?;
        // The connection is driven for as long as its answer is read: the runtime ends with the command.
        self.runtime.spawn(async move {
            let _ = connection.await;
        });
        let answer = unless_idle(sender.send_request(request), &self.uploading).await;
        answer.ok_or_else(|| fail(&"no answer in time"))?.map_err(|e| {
            let broken = std::error::Error::source(&e).and_then(|s| s.downcast_ref::<std::io::Error>());
            // The agent looks at our certificate when its part of the handshake has ended for us.
            if let Some(why) = broken.and_then(::tls::refusal) {
                let hint = "Give a certificate that the agent takes, with -client-cert (CONSUL_CLIENT_CERT) and -client-key \
                            (CONSUL_CLIENT_KEY).";
                return self.network(method, ask, format!("tls: {why}"), Some(hint.to_owned()));
            }
            let text = if e.is_incomplete_message() { "EOF".to_owned() } else { e.to_string() };
            let hint = "No HTTP response came. Check that the address has the port of the HTTP API (8500 by default), and see \
                        the agent's log.";
            self.network(method, ask, text, Some(hint.to_owned()))
        })
    }

    fn network(&self, method: &Method, ask: &Ask, reason: String, hint: Option<String>) -> ClientError {
        network(&self.dialer.settings, method, ask, reason, hint)
    }
}

/// The result of `work`, or `None` once [`ANSWER_LIMIT`] has passed without `progress`.
async fn unless_idle<T>(work: impl Future<Output = T>, progress: &Notify) -> Option<T> {
    let mut work = pin!(work);
    loop {
        tokio::select! {
            biased;
            result = &mut work => return Some(result),
            () = progress.notified() => {}
            () = tokio::time::sleep(ANSWER_LIMIT) => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn an_upload_times_out_only_when_it_stalls() {
        let progress = Notify::new();
        let upload = async |pause| {
            for _ in 0..5 {
                sleep(pause).await;
                progress.notify_one();
            }
        };
        assert_eq!(unless_idle(upload(ANSWER_LIMIT / 2), &progress).await, Some(()));
        assert_eq!(unless_idle(upload(ANSWER_LIMIT * 2), &progress).await, None);
    }
}
