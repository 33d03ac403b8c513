//! A model test with random pods, lost watches, failed writes and restarts. The catalog must converge to the ready pods and never lose a
//! valid pod. No pod may be registered under a name that it cannot log in as.

use super::*;
use crate::model::{self, Random, Watched};
use std::collections::BTreeSet;

/// Each ServiceAccount with the service that it logs in as.
const ACCOUNTS: [(&str, &str); 2] = [("web", "web"), ("api-v2", "api")];

struct World {
    random: Random,
    pods: Watched<Value>,
    services: Watched<Value>,
    accounts: Watched<(&'static str, &'static str)>,
    catalog: Catalog,
    created: usize,
    /// The UIDs of the pods that have been invalid or have finished.
    tainted: BTreeSet<String>,
    cluster: Cluster,
    ledger: Ledger,
    must_compare: bool,
}

fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

fn identity(pod: &Value) -> Option<&'static str> {
    ACCOUNTS.iter().find(|(name, _)| *name == text(pod, "/spec/serviceAccountName")).map(|account| account.1)
}

fn is_valid(pod: &Value) -> bool {
    let annotations = &pod["metadata"]["annotations"];
    identity(pod).is_some_and(|name| annotations["consul.hashicorp.com/connect-service"] == name)
        && annotations["consul.hashicorp.com/connect-service-port"] == "http"
        && pod["status"]["phase"] != "Failed"
}

impl World {
    fn change_pod(&mut self) {
        let name = format!("p{}", self.random.below(5));
        let mut changed = self.pods.objects.get(&name).cloned().unwrap_or_else(|| {
            let (account, service) =
                self.random.pick(&[ACCOUNTS[0], ACCOUNTS[1], ACCOUNTS[1], ("default", "api")]);
            let mut new = pod(&name, json!({ "connect-service": service, "connect-service-port": "http" }));
            self.created += 1;
            // Randomize the UID, because UID order decides which of two pods with the same name is planned first.
            new["metadata"]["uid"] = json!(format!("{}-{}", self.random.below(10), self.created));
            new["spec"]["serviceAccountName"] = json!(account);
            new
        });
        let annotations = &mut changed["metadata"]["annotations"];
        match self.random.below(12) {
            0 | 1 => return self.pods.set(&name, None),
            2 => {
                annotations["consul.hashicorp.com/connect-service"] =
                    json!(self.random.pick(&["web", "api", "a b"]));
            }
            3 => {
                annotations["consul.hashicorp.com/connect-service-port"] =
                    json!(self.random.pick(&["http", "typo"]));
            }
            4 => changed["status"]["phase"] = json!("Failed"),
            5 => changed["metadata"]["deletionTimestamp"] = json!("2020-01-01T00:00:00Z"),
            _ => {
                changed["status"]["conditions"][0]["status"] =
                    json!(self.random.pick(&["True", "True", "False"]));
            }
        }
        if !is_valid(&changed) {
            self.tainted.insert(text(&changed, "/metadata/uid").to_owned());
        }
        self.pods.set(&name, Some(changed));
    }

    fn advance(&mut self, kind: usize, lost: bool) {
        let cluster = &mut self.cluster;
        if kind == 0 {
            let (old, new) = self.pods.advance(lost);
            old.iter().for_each(|pod| cluster.set_pod(text(pod, "/metadata/uid"), None));
            new.iter().for_each(|pod| set_pod(cluster, pod));
        } else if kind == 1 {
            let (old, new) = self.services.advance(lost);
            old.iter().for_each(|service| cluster.set_service(text(service, "/metadata/name"), None));
            new.iter().for_each(|service| set_service(cluster, service));
        } else {
            let (old, new) = self.accounts.advance(lost);
            old.iter().for_each(|(name, _)| cluster.set_account(&format!("shop/{name}"), None));
            new.iter().for_each(|(name, service)| set_account(cluster, name, Some(service)));
            cluster.set_accounts_listed();
        }
    }

    /// One step of the controller. With `faults`, a write may fail before or after the servers have applied it.
    fn write(&mut self, faults: bool) {
        if self.pods.cache.is_none() || self.services.cache.is_none() {
            return;
        }
        if std::mem::take(&mut self.must_compare) {
            self.catalog.mark_differences(&mut self.cluster, &mut self.ledger);
        }
        let uids = self.cluster.take_changed(1 + self.random.below(4));
        let changes = uids.iter().filter_map(|uid| self.ledger.plan(&self.cluster, uid).0).collect();
        for batch in batches(changes) {
            self.must_compare = faults && self.random.one_in(6);
            if self.must_compare && self.random.one_in(2) {
                return;
            }
            let before = self.catalog.services.clone();
            self.catalog.index += 1;
            let operations = transaction(&batch);
            let results: Vec<_> =
                operations.as_array().unwrap().iter().filter_map(|op| self.catalog.apply(op)).collect();
            self.check_write(&before);
            if self.must_compare {
                return;
            }
            self.ledger.confirm(&self.cluster, &batch, &results);
        }
    }

    fn check_write(&self, before: &BTreeMap<String, Value>) {
        let pod_of = |row: &Value| {
            self.pods.objects.values().find(|pod| pod["metadata"]["uid"] == row["Meta"]["pod-uid"])
        };
        for row in self.catalog.services.values().filter(|row| row["Kind"].is_null()) {
            assert!(
                pod_of(row).is_none_or(|pod| identity(pod) == row["Service"].as_str()),
                "an impostor: {row}"
            );
        }
        for (id, row) in before.iter().filter(|(id, _)| !self.catalog.services.contains_key(*id)) {
            assert!(pod_of(row).is_none() || self.tainted.contains(text(row, "/Meta/pod-uid")), "lost {id}");
        }
    }

    fn step(&mut self) {
        match self.random.below(40) {
            0..10 => self.change_pod(),
            10 => {
                let name = self.random.pick(&["web", "api"]);
                self.services
                    .set(name, self.random.one_in(2).then(|| service(name, "ClusterIP", "10.2.0.1")));
            }
            11 | 12 => {
                let account = self.random.pick(&ACCOUNTS);
                self.accounts.set(account.0, (!self.random.one_in(3)).then_some(account));
            }
            13 => {
                (self.pods.cache, self.services.cache, self.accounts.cache) = (None, None, None);
                (self.cluster, self.ledger, self.must_compare) =
                    (cluster(&with_acls()), Ledger::default(), true);
            }
            14 => {
                // Simulate an external change: deregister a proxy or edit a check.
                let id = format!("p{}-web-sidecar-proxy", self.random.below(5));
                self.catalog.index += 1;
                if self.random.one_in(2) {
                    self.catalog.services.remove(&id);
                    self.catalog.checks.remove(&id);
                } else if let Some(check) = self.catalog.checks.get_mut(&id) {
                    (check["Status"], check["ModifyIndex"]) = (json!("passing"), json!(self.catalog.index));
                }
            }
            15 => self.must_compare = true,
            16..30 => {
                let (kind, lost) = (self.random.pick(&[0, 0, 0, 0, 1, 2]), self.random.one_in(8));
                self.advance(kind, lost);
            }
            _ => self.write(true),
        }
    }

    fn converge(&mut self) {
        ACCOUNTS.into_iter().for_each(|account| self.accounts.set(account.0, Some(account)));
        while !(self.pods.is_current() && self.services.is_current() && self.accounts.is_current()) {
            (0..3).for_each(|kind| self.advance(kind, false));
        }
        self.must_compare = true;
        (0..=self.created).for_each(|_| self.write(false));

        let mut expected = BTreeMap::new();
        for (name, pod) in self.pods.objects.iter().filter(|(_, pod)| is_valid(pod)) {
            let is_ready = pod["status"]["conditions"][0]["status"] == "True"
                && pod["metadata"]["deletionTimestamp"].is_null();
            for suffix in ["", "-sidecar-proxy"] {
                let id = format!("{name}-{}{suffix}", identity(pod).unwrap());
                expected
                    .insert(id, (text(pod, "/metadata/uid"), if is_ready { "passing" } else { "critical" }));
            }
        }
        let rows = self.catalog.services.iter();
        let found = rows.map(|(id, row)| {
            (id.clone(), (text(row, "/Meta/pod-uid"), text(&self.catalog.checks[id], "/Status")))
        });
        assert_eq!(found.collect::<BTreeMap<_, _>>(), expected);

        let refused =
            self.pods.objects.values().filter(|pod| !is_valid(pod) && pod["status"]["phase"] != "Failed");
        let refused: BTreeSet<_> = refused.map(|pod| text(pod, "/metadata/uid")).collect();
        let running = self.pods.objects.values().filter(|pod| pod["status"]["phase"] != "Failed");
        let reported = running
            .map(|pod| text(pod, "/metadata/uid"))
            .filter(|uid| self.ledger.refusals().contains_key(*uid));
        assert_eq!(reported.collect::<BTreeSet<_>>(), refused);
        assert!(self.ledger.refusals().keys().all(|uid| self.cluster.pods.contains_key(uid)));

        let index = self.catalog.index;
        self.catalog.compare(&mut self.cluster, &mut self.ledger);
        assert_eq!(self.catalog.index, index, "the controller does not come to rest");
    }
}

#[test]
fn the_catalog_converges_to_the_ready_pods() {
    model::run(|random| {
        let mut world = World {
            random,
            pods: Watched::default(),
            services: Watched::default(),
            accounts: Watched::default(),
            catalog: Catalog::default(),
            created: 0,
            tainted: BTreeSet::new(),
            cluster: cluster(&with_acls()),
            ledger: Ledger::default(),
            must_compare: true,
        };
        for _ in 0..3 {
            (0..80).for_each(|_| world.step());
            world.converge();
        }
    });
}
