//! A fake Kubernetes API server for tests, backed by a handler function.

use crate::{
    component::Context,
    consul::{Consul, Credentials},
};
use bytes::Bytes;
use http::{Request, Response, Uri};
use http_body_util::Full;
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use k8s_core::install::{Install, Servers};
use runtime::{Shutdown, Tasks};
use serde_json::{Value, json};
use std::{future::ready, sync::Arc};
use tokio::net::TcpListener;
use types::SecretToken;

/// Builds a component context whose Kubernetes requests are served by `respond`. `None` yields status 403.
pub(crate) fn context(
    install: Install,
    respond: impl Fn(&Uri) -> Option<Value> + Send + Sync + 'static,
) -> Context {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let (address, listener) = (listener.local_addr().unwrap(), TcpListener::from_std(listener).unwrap());
    let (tasks, respond) = (Tasks::new(Shutdown::new()), Arc::new(respond));
    let connections = tasks.clone();
    tasks.spawn("api", async move {
        while let Ok((stream, _)) = listener.accept().await {
            let respond = respond.clone();
            let service = service_fn(move |request: Request<_>| {
                let denied = || (403, json!({ "status": "Failure", "reason": "Forbidden", "code": 403 }));
                let (status, body) = respond(request.uri()).map_or_else(denied, |object| (200, object));
                ready(Response::builder().status(status).body(Full::<Bytes>::from(body.to_string())))
            });
            connections.spawn("api", async {
                let _closed = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
            });
        }
    });
    let servers =
        Servers { hosts: vec![address.ip().to_string()], http_port: address.port(), ..Servers::default() };
    let consul = Consul::new(servers, "default", Credentials::Token(SecretToken::default()), tasks.clone());
    let config = kube::Config::new(format!("http://{address}").parse().unwrap());
    Context {
        install: Arc::new(install),
        kube: config.try_into().unwrap(),
        consul: Arc::new(consul.unwrap()),
        tasks,
    }
}
