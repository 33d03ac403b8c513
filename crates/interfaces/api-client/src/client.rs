//! The async client for long-running programs: concurrent requests over pooled connections.

use crate::{
    ClientError, Path, RelayError, Settings, SetupError, StreamError, TokenFileError,
    connect::{Dialer, Failure},
    redirect::{Ask, HOPS_MAX, Place},
    request::{ask, authorize, circle, network, parameter, sent_on},
};
use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    body::{Body as _, Incoming},
    client::conn::http1::{SendRequest, handshake},
};
use hyper_util::rt::TokioIo;
use runtime::Tasks;
use std::{error::Error, fmt::Display, sync::Mutex, time::Duration};
use types::{RequestError, SecretToken};

const IDLE_MAX: usize = 64;
const RESPONSE_BYTES_MAX: usize = 256 << 20;

type Sender = SendRequest<Full<Bytes>>;
type BodyError = Box<dyn Error + Send + Sync>;

/// Decides whether a response that has `buffered` bytes may grow by `more`.
pub type Room = fn(buffered: usize, more: usize) -> Result<(), RequestError>;

/// An API client with a connection pool. Must be used within a runtime.
pub struct Client {
    dialer: Dialer,
    idle: Mutex<Vec<(Place, Sender)>>,
    tasks: Tasks,
}

/// A buffered response with any status.
#[derive(Debug)]
pub struct ApiResponse {
    /// HTTP status.
    pub status: u16,
    /// `X-Consul-Index`, 0 if there is none.
    pub index: u64,
    /// `X-Consul-ContentHash`.
    pub hash: Option<String>,
    /// All response headers.
    pub headers: HeaderMap,
    /// The whole body.
    pub body: Bytes,
}

impl ApiResponse {
    /// Returns the body if the status is 200.
    ///
    /// # Errors
    /// [`ClientError::Status`] for any other status.
    pub fn ok(self) -> Result<Bytes, ClientError> {
        match self.status {
            200 => Ok(self.body),
            status => Err(ClientError::Status {
                status,
                body: String::from_utf8_lossy(&self.body).trim().to_owned(),
            }),
        }
    }
}

impl Client {
    /// Creates a client. Connections are opened on demand and run on `tasks`.
    ///
    /// # Errors
    /// The settings are invalid.
    pub fn new(settings: Settings, tasks: Tasks) -> Result<Self, SetupError> {
        Ok(Self { dialer: Dialer::new(settings)?, idle: Mutex::default(), tasks })
    }

    /// The agent's address as configured, for messages.
    pub fn shown(&self) -> &str {
        &self.dialer.settings.shown
    }

    /// The token that requests carry, empty for none.
    pub fn token(&self) -> SecretToken {
        self.dialer.settings.token()
    }

    /// Reloads the token file, if there is one. Returns whether the token changed.
    ///
    /// # Errors
    /// The file has no usable token. The previous token stays in use.
    pub fn reload_token(&self) -> Result<bool, TokenFileError> {
        self.dialer.settings.token.reload()
    }

    /// The configured namespace and partition, as query parameters.
    pub fn tenancy(&self) -> Vec<(&'static str, String)> {
        let all = [("ns", &self.dialer.settings.namespace), ("partition", &self.dialer.settings.partition)];
        all.into_iter().filter(|(_, v)| !v.is_empty()).map(|(n, v)| (n, v.clone())).collect()
    }

    /// The configured namespace, partition, datacenter and consistency mode, as query parameters.
    pub fn scope(&self) -> Vec<(&'static str, String)> {
        let mut all = self.tenancy();
        if !self.dialer.settings.datacenter.is_empty() {
            all.push(("dc", self.dialer.settings.datacenter.clone()));
        }
        if self.dialer.settings.stale {
            all.push(("stale", String::new()));
        }
        all
    }

    /// Sends a request with the timeout `limit`. Retries once if a pooled connection turns out to be closed.
    ///
    /// # Errors
    /// [`ClientError::Network`], in which case the outcome of a write is unknown.
    pub async fn call(
        &self,
        method: Method,
        path: impl Into<Path>,
        query: &[(&'static str, String)],
        body: impl Into<Bytes>,
        limit: Duration,
    ) -> Result<ApiResponse, ClientError> {
        let mut target = self.target(path, query);
        let body = body.into();
        let exchange = async {
            for _hop in 0..=HOPS_MAX {
                let (next, answer) = self.once(&method, &target, body.clone()).await?;
                match next {
                    Some(next) => target = next,
                    None => return Ok(answer),
                }
            }
            Err(circle(&self.dialer.settings, &method, &target))
        };
        let Ok(answer) = tokio::time::timeout(limit, exchange).await else {
            let late = format!("no response within {limit:?}");
            return Err(network(&self.dialer.settings, &method, &target, late, None));
        };
        answer
    }

    /// Sends another client's request as it is, with that client's token: at most once, and without following redirects. `target` is the
    /// encoded path and query. It gives up on a connection after `connect_limit`; the caller sets any other timeout.
    ///
    /// # Errors
    /// There is no whole response.
    pub async fn relay(
        &self,
        (method, target): (&str, &str),
        token: &SecretToken,
        body: Bytes,
        connect_limit: Duration,
        room: Room,
    ) -> Result<ApiResponse, RelayError> {
        let settings = &self.dialer.settings;
        // The target is left out, because it can hold a session's ID.
        let failed = |is_sent, why: &dyn Display| RelayError {
            is_sent,
            reason: format!("{}: {why}", self.shown()),
            shed: None,
        };
        let ask = Ask::agent(settings, format!("{}{target}", settings.address.prefix));
        let mut request = Request::builder()
            .method(method)
            .uri(&ask.path)
            .header(http::header::HOST, ask.place.authority());
        if !token.is_empty() {
            request = request.header("x-consul-token", token.expose());
        }
        let mut request = request.body(Full::new(body)).map_err(|e| failed(false, &e))?;
        loop {
            let pooled = self.pooled(&ask.place).await;
            let is_fresh = pooled.is_none();
            let mut sender = match pooled {
                Some(sender) => sender,
                None => match tokio::time::timeout(connect_limit, self.connect(&ask.place)).await {
                    Ok(connected) => connected.map_err(|failure| failed(false, &failure.reason))?,
                    Err(_elapsed) => return Err(failed(false, &"the connection timed out")),
                },
            };
            match sender.try_send_request(request).await {
                Ok(response) => {
                    return self
                        .buffer(sender, &ask.place, response, room)
                        .await
                        .map_err(|e| RelayError { shed: e.downcast_ref().cloned(), ..failed(true, &e) });
                }
                Err(mut error) => match error.take_message() {
                    Some(unsent) if !is_fresh => request = unsent,
                    unsent => return Err(failed(unsent.is_none(), &error.into_error())),
                },
            }
        }
    }

    fn target(&self, path: impl Into<Path>, query: &[(&'static str, String)]) -> Ask {
        let pairs: Vec<String> = query.iter().map(|(n, v)| parameter(n, v)).collect();
        ask(&self.dialer.settings, &path.into(), &pairs.join("&"))
    }

    /// Sends one request, and returns the response and its redirect target, if any.
    async fn once(
        &self,
        method: &Method,
        ask: &Ask,
        body: Bytes,
    ) -> Result<(Option<Ask>, ApiResponse), ClientError> {
        if let Some(pooled) = self.pooled(&ask.place).await
            && let Ok(answer) = self.send_buffered(pooled, method, ask, body.clone()).await
        {
            return Ok(answer);
        }
        let fresh = self.open(method, ask).await?;
        self.send_buffered(fresh, method, ask, body).await
    }

    /// Streams the response from `path` into `take` for `time`, up to `bytes_max` bytes.
    ///
    /// # Errors
    /// The stream ended before `time` had passed.
    pub async fn stream<E>(
        &self,
        path: impl Into<Path>,
        query: &[(&'static str, String)],
        time: Duration,
        bytes_max: usize,
        mut take: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), StreamError<E>> {
        let reading = async {
            let response = self.streamed(self.target(path, query)).await.map_err(StreamError::Request)?;
            let status = response.status().as_u16();
            let mut body = response.into_body();
            let (mut left, mut refusal) = (bytes_max, Vec::new());
            while let Some(frame) = body.frame().await {
                let Ok(data) = frame.map_err(StreamError::Body)?.into_data() else { continue };
                let data = &data[..data.len().min(left)];
                left -= data.len();
                match status {
                    200 => take(data).map_err(StreamError::Consumer)?,
                    _ => refusal.extend_from_slice(data),
                }
                if left == 0 {
                    return Err(StreamError::Truncated(bytes_max));
                }
            }
            Err(match status {
                200 => StreamError::Ended,
                _ => {
                    StreamError::Status { status, body: String::from_utf8_lossy(&refusal).trim().to_owned() }
                }
            })
        };
        tokio::time::timeout(time, reading).await.unwrap_or(Ok(()))
    }

    /// The body of a successful `GET`, to be read as it arrives. The caller sets the timeouts.
    ///
    /// # Errors
    /// There is no response, or its status is not 200.
    pub async fn download(
        &self,
        path: impl Into<Path>,
        query: &[(&'static str, String)],
    ) -> Result<Incoming, ClientError> {
        let response = self.streamed(self.target(path, query)).await?;
        let status = response.status().as_u16();
        if status == 200 {
            return Ok(response.into_body());
        }
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
        let body = body.map(|body| body.to_bytes()).unwrap_or_default();
        Err(ClientError::Status { status, body: String::from_utf8_lossy(&body).trim().to_owned() })
    }

    /// Sends a `GET` on a dedicated connection and follows redirects.
    async fn streamed(&self, mut target: Ask) -> Result<Response<Incoming>, ClientError> {
        for _hop in 0..=HOPS_MAX {
            let mut sender = self.open(&Method::GET, &target).await?;
            let response = self.send(&mut sender, &Method::GET, &target, Bytes::new()).await?;
            match sent_on(&self.dialer.settings, &Method::GET, &target, &response)? {
                Some(next) => target = next,
                None => return Ok(response),
            }
        }
        Err(circle(&self.dialer.settings, &Method::GET, &target))
    }

    /// Takes a live idle connection from the pool.
    async fn pooled(&self, place: &Place) -> Option<Sender> {
        loop {
            let mut sender = {
                let mut idle = self.idle.lock().ok()?;
                let at = idle.iter().rposition(|(to, _)| to == place)?;
                idle.remove(at).1
            };
            if sender.ready().await.is_ok() {
                return Some(sender);
            }
        }
    }

    async fn open(&self, method: &Method, ask: &Ask) -> Result<Sender, ClientError> {
        let failed = |Failure { reason, hint }| network(&self.dialer.settings, method, ask, reason, hint);
        self.connect(&ask.place).await.map_err(failed)
    }

    async fn connect(&self, place: &Place) -> Result<Sender, Failure> {
        let stream = TokioIo::new(self.dialer.open(place).await?);
        let (sender, connection) =
            handshake(stream).await.map_err(|e| Failure { reason: e.to_string(), hint: None })?;
        let shutdown = self.tasks.shutdown().clone();
        self.tasks.spawn("agent connection", async move {
            // Ignore connection errors here, because the requests on the connection report them.
            tokio::select! {
                () = shutdown.wait() => {}
                _ = connection => {}
            }
        });
        Ok(sender)
    }

    async fn send(
        &self,
        sender: &mut Sender,
        method: &Method,
        ask: &Ask,
        body: Bytes,
    ) -> Result<Response<Incoming>, ClientError> {
        let failed = |e: &dyn Display| network(&self.dialer.settings, method, ask, e.to_string(), None);
        let mut request = Request::builder().method(method.clone()).uri(&ask.path);
        if let Some(headers) = request.headers_mut() {
            authorize(&self.dialer.settings, ask, headers).map_err(|e| failed(&e))?;
        }
        let request = request.body(Full::new(body)).map_err(|e| failed(&e))?;
        sender.send_request(request).await.map_err(|e| failed(&e))
    }

    async fn send_buffered(
        &self,
        mut sender: Sender,
        method: &Method,
        ask: &Ask,
        body: Bytes,
    ) -> Result<(Option<Ask>, ApiResponse), ClientError> {
        let response = self.send(&mut sender, method, ask, body).await?;
        let next = sent_on(&self.dialer.settings, method, ask, &response);
        let answer = self.buffer(sender, &ask.place, response, |_, _| Ok(())).await;
        let answer = answer.map_err(|e| network(&self.dialer.settings, method, ask, e.to_string(), None))?;
        Ok((next?, answer))
    }

    /// Reads the body, and returns the connection to the pool.
    async fn buffer(
        &self,
        sender: Sender,
        place: &Place,
        response: Response<Incoming>,
        room: Room,
    ) -> Result<ApiResponse, BodyError> {
        let status = response.status().as_u16();
        let index = response.headers().get("x-consul-index").and_then(|v| v.to_str().ok()?.parse().ok());
        let hash = response.headers().get("x-consul-contenthash").and_then(|v| v.to_str().ok());
        let hash = hash.map(str::to_owned);
        let (head, body) = response.into_parts();
        let body = read_body(body, room).await?;
        if let Ok(mut idle) = self.idle.lock()
            && idle.len() < IDLE_MAX
        {
            idle.push((place.clone(), sender));
        }
        Ok(ApiResponse { status, index: index.unwrap_or(0), hash, headers: head.headers, body })
    }
}

/// Reads a body into one buffer. Collecting its frames first would need twice the memory, in pieces that fragment the heap.
async fn read_body(body: Incoming, room: Room) -> Result<Bytes, BodyError> {
    let mut body = Limited::new(body, RESPONSE_BYTES_MAX);
    let mut buffer = Vec::with_capacity(usize::try_from(body.size_hint().lower()).unwrap_or(0));
    while let Some(frame) = body.frame().await {
        if let Some(data) = frame?.data_ref() {
            room(buffer.len(), data.len())?;
            buffer.extend_from_slice(data);
        }
    }
    Ok(buffer.into())
}
