//! The bridge's sessions. Renewing one writes nothing, so an idle bridge raises no index.

use crate::{
    Cluster, Error,
    object::{items, text},
    select::OWN_PREFIX,
};
use api_client::Path;
use http::Method;
use serde_json::{Value, json};
use std::{cell::RefCell, time::Duration};

/// A session outlasts its last renewal by at least this.
pub(super) const TTL: Duration = Duration::from_secs(10);

pub(super) struct Session<'a> {
    cluster: &'a Cluster,
    id: RefCell<Option<String>>,
}

impl<'a> Session<'a> {
    pub(super) fn new(cluster: &'a Cluster) -> Self {
        Self { cluster, id: RefCell::default() }
    }

    /// Returns whether the session still exists.
    pub(super) async fn renew(&self) -> Result<bool, Error> {
        let Some(id) = self.id.borrow().clone() else { return Ok(false) };
        let answer =
            self.cluster.call(Method::PUT, Path::of("/v1/session/renew/", &id), &[], Vec::new()).await?;
        Ok(answer.status != 404 && self.cluster.decode::<Value>("/v1/session/renew", &answer)?.is_array())
    }

    /// Renews the session, or else creates one. Returns its ID.
    pub(super) async fn keep(&self) -> Result<String, Error> {
        if !self.renew().await? {
            // It depends on no check, because a holder stops by its own clock. For the same reason, the lock needs no delay.
            let ttl = format!("{}s", TTL.as_secs());
            let session =
                json!({ "Name": api::bridge::HEARTBEAT, "TTL": ttl, "LockDelay": "1ms", "NodeChecks": [] });
            let created = self.cluster.put("/v1/session/create".into(), Vec::new(), &session).await?;
            self.id.replace(Some(text(&created, "ID").to_owned()));
        }
        Ok(self.id.borrow().clone().unwrap_or_default())
    }

    /// Takes the lock if it is free. A failed attempt would be a write, so it reads first.
    pub(super) async fn try_lock(&self) -> Result<bool, Error> {
        let path = format!("/v1/kv/{OWN_PREFIX}bridge/lock");
        let answer = self.cluster.get(&path, Vec::new()).await?;
        if answer.status != 404
            && !text(&self.cluster.decode::<Value>(&path, &answer)?[0], "Session").is_empty()
        {
            return Ok(false);
        }
        let params = vec![("acquire", self.keep().await?)];
        Ok(self.cluster.put(path.as_str().into(), params, &json!(platform::host::name())).await? == true)
    }

    pub(super) async fn end(&self) {
        if let Some(id) = self.id.take() {
            let _expires = destroy(self.cluster, &id).await;
        }
    }
}

async fn destroy(cluster: &Cluster, id: &str) -> Result<(), Error> {
    cluster.put(Path::of("/v1/session/destroy/", id), Vec::new(), &Value::Null).await.map(drop)
}

/// Destroys the sessions that came with the snapshot. Renewing one here would succeed after Consul has given its lock to another holder.
pub(super) async fn destroy_all(praetor: &Cluster) -> Result<(), Error> {
    for session in items(&praetor.json("/v1/session/list").await?) {
        destroy(praetor, text(session, "ID")).await?;
    }
    Ok(())
}
