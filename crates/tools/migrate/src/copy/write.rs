//! Executes the steps of a plan in the destination.

use super::{
    ids,
    plan::{Action, Step},
};
use crate::{
    Cluster, Error,
    carry::Profile,
    cause::Cause,
    cluster::{Params, one_line, refusal},
    object::{Id, Kind, Listing, Object, items, text},
    read::{kv_op, routes},
    shape::remove,
};
use api_client::{ApiResponse, Path};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::Method;
use serde_json::{Value, json};
use types::{acl::ANONYMOUS, txn::TXN_OPS_MAX};

/// The default size limit of a transaction body, in both Consul and Praetor.
const TXN_BYTES_MAX: usize = 512 << 10;

/// Success, or why the destination refused a step.
pub(crate) type Outcome = Result<(), String>;

pub(crate) struct Writer<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) profile: &'a Profile,
    pub(crate) source: &'a Listing,
    pub(crate) dest: &'a Listing,
    /// With it, new objects get the IDs that they have in the source.
    pub(crate) taken: Option<ids::Taken<'a>>,
}

impl Writer<'_> {
    /// Executes `steps` and passes each outcome to `done`. After an error, the outcome of unreported steps is unknown.
    ///
    /// Returns why config entries were written one by one, if the destination has refused them as a set.
    pub(crate) async fn apply(
        &self,
        steps: &[Step],
        mut done: impl FnMut(&Step, Outcome),
    ) -> Result<Option<String>, Error> {
        let together = self.entries_together(steps).await?;
        if together == Some(Ok(())) {
            steps.iter().for_each(|step| done(step, Ok(())));
            return Ok(None);
        }
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for step in steps {
            if step.id.kind != Kind::Kv {
                done(step, self.object(step, self.dest.objects.get(&step.id)).await?);
                continue;
            }
            let op = self.kv_op(step).to_string();
            if batch.len() == TXN_OPS_MAX || bytes + op.len() + 2 > TXN_BYTES_MAX {
                self.transactions(std::mem::take(&mut batch), &mut done).await?;
                bytes = 0;
            }
            bytes += op.len() + 1;
            batch.push((step, op));
        }
        self.transactions(batch, &mut done).await?;
        Ok(together.and_then(Result::err))
    }

    /// Tries to change several config entries in one write, so that no proxy sees a part of them. After a refusal, writing them one by one
    /// tells which are at fault.
    async fn entries_together(&self, steps: &[Step]) -> Result<Option<Outcome>, Error> {
        if !self.profile.praetor || steps.len() < 2 || steps.iter().any(|step| step.id.kind != Kind::Config) {
            return Ok(None);
        }
        let (mut entries, mut deletions) = (Vec::new(), Vec::new());
        for Step { action, id } in steps {
            let dest = self.dest.objects.get(id);
            let source = self.source.objects.get(id).filter(|_| *action != Action::Delete);
            let (list, mut item) = match (source, dest) {
                (Some(source), _) => (&mut entries, source.to_write()),
                (None, Some(dest)) => {
                    (&mut deletions, json!({ "Kind": dest.body["Kind"], "Name": dest.body["Name"] }))
                }
                (None, None) => continue,
            };
            item["ModifyIndex"] = dest.map_or(0, |dest| dest.index).into();
            for (field, name) in [("Partition", &id.scope.partition), ("Namespace", &id.scope.namespace)] {
                if !name.is_empty() {
                    item[field] = name.as_str().into();
                }
            }
            list.push(item);
        }
        let (params, body) =
            (vec![("cas", String::new())], json!({ "Entries": entries, "Delete": deletions }));
        Ok(Some(self.request(Method::PUT, "/v1/config-txn".into(), &params, &body).await?))
    }

    async fn send(
        &self,
        method: Method,
        path: Path,
        params: &Params,
        body: Vec<u8>,
    ) -> Result<ApiResponse, Error> {
        let answer = self.cluster.call(method, path, params, body).await?;
        match answer.status {
            429 | 502..=504 => Err(self.cluster.error(refusal(&answer))),
            403 | 500 if Cause::Outage.matches(&refusal(&answer)) => {
                Err(self.cluster.error(refusal(&answer)))
            }
            _ => Ok(answer),
        }
    }

    async fn request(
        &self,
        method: Method,
        path: Path,
        params: &Params,
        body: &Value,
    ) -> Result<Outcome, Error> {
        let bytes = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        let outcome = outcome(&self.send(method, path, params, bytes).await?);
        let secrets = [text(body, "SecretID"), text(body, "Token")].into_iter().filter(|s| !s.is_empty());
        Ok(outcome.map_err(|why| secrets.fold(why, |why, secret| why.replace(secret, "<hidden>"))))
    }

    /// Executes a step that is not for a key. `dest` is the object that it changes.
    pub(super) async fn object(
        &self,
        Step { action, id }: &Step,
        dest: Option<&Object>,
    ) -> Result<Outcome, Error> {
        match (self.source.objects.get(id).filter(|_| *action != Action::Delete), dest) {
            (Some(source), _) => self.put(id, source, dest).await,
            (None, Some(dest)) => self.delete(id, dest).await,
            (None, None) => Ok(Ok(())),
        }
    }

    async fn put(&self, id: &Id, source: &Object, dest: Option<&Object>) -> Result<Outcome, Error> {
        let (mut body, mut params) = (source.to_write(), id.scope.params());
        let handle = dest.and_then(|dest| dest.handles.first());
        let path = match id.kind {
            Kind::Config => {
                params.push(("cas", dest.map_or(0, |dest| dest.index).to_string()));
                "/v1/config".into()
            }
            Kind::Query => match handle {
                Some(handle) => Path::of("/v1/query/", handle),
                None => return self.create_query(source).await,
            },
            Kind::Node | Kind::Service => return self.register(id, source, dest).await,
            _ if dest.is_none() && !is_builtin(id) => {
                if let Some(handle) = self.taken.as_ref().and_then(|taken| taken.free_handle(id, source)) {
                    body["ID"] = handle.into();
                    params.push(("keep-id", String::new()));
                }
                (&routes(id.kind).0).into()
            }
            _ => {
                remove(&mut body, &["ExpirationTime"]);
                if id.name == ANONYMOUS {
                    body["Description"] = "Anonymous Token".into();
                }
                if let Some(handle) = handle {
                    body["ID"] = handle.as_str().into();
                }
                path_of(id, dest.unwrap_or(source), handle)
            }
        };
        self.request(Method::PUT, path, &params, &body).await
    }

    /// Registers a node or service. Registration only adds checks, so checks that the source no longer has are removed afterwards.
    async fn register(&self, id: &Id, source: &Object, dest: Option<&Object>) -> Result<Outcome, Error> {
        let (params, node) = (id.scope.params(), source.text("Node"));
        let mut outcome =
            self.request(Method::PUT, "/v1/catalog/register".into(), &params, &source.body).await?;
        for check in dest.map_or(&[][..], |dest| items(&dest.body["Checks"])) {
            let check = text(check, "CheckID");
            let has_it = |object: &Object| {
                object.text("Node") == node
                    && items(&object.body["Checks"])
                        .iter()
                        .any(|c| text(c, "CheckID").eq_ignore_ascii_case(check))
            };
            // Do not deregister a check that now belongs to another service on the same node.
            let moved = || {
                self.source.objects.iter().any(|(other, object)| other.scope == id.scope && has_it(object))
            };
            if outcome.is_ok() && !has_it(source) && !moved() {
                let body = json!({ "Node": node, "CheckID": check });
                outcome = self.request(Method::PUT, "/v1/catalog/deregister".into(), &params, &body).await?;
            }
        }
        Ok(outcome)
    }

    /// Creates a prepared query, preserving its ID if the destination allows that, because clients execute queries by ID.
    async fn create_query(&self, source: &Object) -> Result<Outcome, Error> {
        if let Some(id) = source.handles.first().filter(|_| self.profile.praetor)
            && self.cluster.get(Path::of("/v1/query/", id), Vec::new()).await?.status == 404
        {
            let mut body = source.body.clone();
            body["ID"] = id.as_str().into();
            let params = vec![("keep-id", String::new())];
            if self.request(Method::POST, "/v1/query".into(), &params, &body).await?.is_ok() {
                return Ok(Ok(()));
            }
        }
        self.request(Method::POST, "/v1/query".into(), &Vec::new(), &source.body).await
    }

    async fn delete(&self, id: &Id, dest: &Object) -> Result<Outcome, Error> {
        let (mut params, node) = (id.scope.params(), dest.text("Node"));
        let deregister = |body| ("/v1/catalog/deregister".into(), body);
        let (path, body) = match id.kind {
            Kind::Node => deregister(json!({ "Node": node })),
            Kind::Service => deregister(json!({ "Node": node, "ServiceID": dest.body["Service"]["ID"] })),
            Kind::Token if is_builtin(id) => {
                (path_of(id, dest, None), json!({ "Description": "Anonymous Token" }))
            }
            Kind::Namespace if is_builtin(id) => (path_of(id, dest, None), json!({ "Name": "default" })),
            Kind::Partition | Kind::Namespace if !self.profile.praetor => {
                return Ok(Err("Consul would delete its contents with it; delete it yourself".into()));
            }
            Kind::Config => {
                params.push(("cas", dest.index.to_string()));
                let (kind, name) = (dest.text("Kind"), dest.body["Name"].as_str().unwrap_or("mesh"));
                (Path::of(&format!("/v1/config/{kind}/"), name), Value::Null)
            }
            _ => {
                for twin in dest.handles.iter().skip(1) {
                    let path = path_of(id, dest, Some(twin));
                    if let Err(why) = self.request(Method::DELETE, path, &params, &Value::Null).await? {
                        return Ok(Err(why));
                    }
                }
                (path_of(id, dest, dest.handles.first()), Value::Null)
            }
        };
        self.request(if body.is_null() { Method::DELETE } else { Method::PUT }, path, &params, &body).await
    }

    /// Builds the transaction operation for a KV step. It uses check-and-set, so a client's concurrent write is never lost.
    fn kv_op(&self, Step { action, id }: &Step) -> Value {
        let index = self.dest.objects.get(id).map_or(0, |dest| dest.index);
        let op = match self.source.objects.get(id).filter(|_| *action != Action::Delete) {
            Some(Object { body, .. }) => {
                json!({ "Verb": "cas", "Key": id.name, "Index": index, "Flags": body[0], "Value": body[1] })
            }
            None => json!({ "Verb": "delete-cas", "Key": id.name, "Index": index }),
        };
        kv_op(&id.scope, op)
    }

    /// Writes a batch as transactions. Failing operations are removed from the batch, and an oversized batch is split.
    async fn transactions(
        &self,
        batch: Vec<(&Step, String)>,
        done: &mut impl FnMut(&Step, Outcome),
    ) -> Result<(), Error> {
        let mut batches = vec![batch];
        while let Some(mut batch) = batches.pop() {
            match batch.as_slice() {
                [] => continue,
                [(step, op)] if op.len() + 2 > TXN_BYTES_MAX => {
                    done(step, self.large_key(step).await?);
                    continue;
                }
                _ => {}
            }
            let body = format!("[{}]", batch.iter().map(|(_, op)| op.as_str()).collect::<Vec<_>>().join(","));
            let answer = self.send(Method::PUT, "/v1/txn".into(), &Vec::new(), body.into_bytes()).await?;
            let reply = if answer.status == 409 { serde_json::from_slice(&answer.body).ok() } else { None };
            let reply: Value = reply.unwrap_or_default();
            let error = |at: usize| items(&reply["Errors"]).iter().find(|error| error["OpIndex"] == at);
            if answer.status == 200 {
                batch.iter().for_each(|(step, _)| done(step, Ok(())));
            } else if (0..batch.len()).any(|at| error(at).is_some()) {
                let mut rest = Vec::new();
                for (at, (step, op)) in batch.into_iter().enumerate() {
                    match error(at) {
                        Some(error) => done(step, Err(one_line(text(error, "What")))),
                        None => rest.push((step, op)),
                    }
                }
                batches.push(rest);
            } else if !matches!(answer.status, 400 | 413) {
                return Err(self.cluster.error(refusal(&answer)));
            } else if let [(step, _)] = batch.as_slice() {
                done(step, if answer.status == 413 { self.large_key(step).await? } else { outcome(&answer) });
            } else {
                batches.push(batch.split_off(batch.len() / 2));
                batches.push(batch);
            }
        }
        Ok(())
    }

    /// Writes a key outside a transaction. Base64 adds a third to a value's size, so the largest values do not fit in a transaction.
    async fn large_key(&self, step: &Step) -> Result<Outcome, Error> {
        let (key, op) = (&step.id.name, self.kv_op(step));
        let op = &op["KV"];
        // Refuse a key with an empty, `.` or `..` segment, because the agent would redirect the request to a different key.
        let unclean = key.strip_suffix('/').unwrap_or(key).split('/').any(|s| matches!(s, "" | "." | ".."));
        let value =
            STANDARD.decode(text(op, "Value")).ok().filter(|_| !unclean && step.action != Action::Delete);
        let Some(value) = value else {
            return Ok(Err(
                "it is too large for a transaction, and its key cannot be written otherwise".into()
            ));
        };
        let mut params = step.id.scope.params();
        params.extend([("cas", op["Index"].to_string()), ("flags", op["Flags"].to_string())]);
        Ok(outcome(&self.send(Method::PUT, (&format!("/v1/kv/{key}")).into(), &params, value).await?))
    }
}

/// Whether the object is built in, and so always exists. A create or delete only sets or clears its policy and role links.
fn is_builtin(id: &Id) -> bool {
    (id.kind == Kind::Token && id.name == ANONYMOUS) || (id.kind == Kind::Namespace && id.name == "default")
}

fn path_of(id: &Id, object: &Object, handle: Option<&String>) -> Path {
    let route = if id.kind == Kind::Query { "/v1/query".to_owned() } else { routes(id.kind).0 };
    let name = object.text(if id.kind == Kind::Token { "AccessorID" } else { "Name" });
    Path::of(&format!("{route}/"), handle.map_or(name, String::as_str))
}

fn outcome(answer: &ApiResponse) -> Outcome {
    match answer.status {
        200 if answer.body.trim_ascii() == b"false" => Err("it changed in the destination meanwhile".into()),
        200 => Ok(()),
        _ => Err(format!("the destination refused it: {}", refusal(answer))),
    }
}
