//! `config plan`, `config write` and `connect explain` on generated meshes, and with a restricted token.

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, wait_for},
    process::{binary, call, clean_command},
};
use rand::{RngExt, SeedableRng, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const ROOT: &str = "5b1e0f0c-52a4-4b0e-9a53-0d0c6f1c2a11";
/// `web` has explicit upstreams, and `job` uses the transparent proxy.
const SOURCES: [&str; 2] = ["web", "job"];
const SERVICES: [&str; 3] = ["api", "pay", "shop/cart"];
const PATHS: [&str; 4] = ["/", "/a", "/a/b", "/b"];
const REQUESTS: [(&str, &str); 5] =
    [("GET", "/"), ("PUT", "/a"), ("GET", "/a/b"), ("GET", "/a/a"), ("PUT", "/b/b")];

struct Mesh(Cluster);

/// Splits a service into its namespace and name.
fn parts(service: &str) -> (&str, &str) {
    service.split_once('/').unwrap_or(("default", service))
}

impl Mesh {
    fn start(policy: &str) -> Result<Self> {
        let mut cluster = Cluster::new(1, 0)?;
        let config = format!(
            "bootstrap_expect = 1 default_intention_policy = {policy:?} \
             acl {{ enabled = true default_policy = \"deny\" tokens {{ initial_management = {ROOT:?} }} }}"
        );
        cluster.nodes[0].args.extend(["-hcl".into(), config]);
        cluster.start()?;
        let mesh = Self(cluster);
        wait_for("the CA", || mesh.send("GET", "discovery-chain/api", &Value::Null).ok())?;
        mesh.send("PUT", "namespace", &json!({ "Name": "shop" }))?;
        mesh.send("PUT", "config", &json!({ "Kind": "proxy-defaults", "Config": { "protocol": "http" } }))?;
        for (namespace, name) in SOURCES.into_iter().chain(SERVICES).map(parts) {
            let upstreams = SERVICES.map(parts).into_iter().zip(9000..).filter(|_| name == "web");
            let upstreams: Value = upstreams
                .map(|((namespace, name), port)| json!({ "DestinationNamespace": namespace, "DestinationName": name, "LocalBindPort": port }))
                .collect();
            let mode = if name == "job" { "transparent" } else { "direct" };
            let proxy = json!({ "DestinationServiceName": name, "Mode": mode, "Upstreams": upstreams });
            let service = json!({ "Kind": "connect-proxy", "Service": format!("{name}-proxy"), "Port": 1, "Proxy": proxy });
            mesh.send(
                "PUT",
                &format!("catalog/register?ns={namespace}"),
                &json!({ "Node": "n", "Address": "192.0.2.1", "Service": service }),
            )?;
        }
        Ok(mesh)
    }

    fn send(&self, method: &str, path: &str, body: &Value) -> Result<Value> {
        let answer = call(self.0.nodes[0].http(), method, &format!("/v1/{path}"), &body.to_string(), ROOT);
        ensure!(answer.status == 200, "{method} {path}: {answer:?}");
        Ok(serde_json::from_str(&answer.body)?)
    }

    fn stored(&self) -> Result<Value> {
        self.send("GET", "config/?ns=*", &Value::Null)
    }

    /// Runs a CLI command with each of `entries` as a file argument. Returns its exit status and output.
    fn run(&self, token: &str, line: &str, entries: &[Value]) -> Result<(i32, String)> {
        let mut command = clean_command(&binary()?);
        command.env("CONSUL_HTTP_ADDR", self.0.nodes[0].http().to_string()).env("CONSUL_HTTP_TOKEN", token);
        command.current_dir(self.0.dir()).args(line.split(' '));
        for (i, entry) in entries.iter().enumerate() {
            std::fs::write(self.0.dir().join(format!("{i}.json")), format!("{entry:#}"))?;
            command.arg(format!("{i}.json"));
        }
        let output = command.output()?;
        Ok((
            output.status.code().context("a signal")?,
            String::from_utf8([output.stdout, output.stderr].concat())?,
        ))
    }

    fn explain(&self, (source, destination, (method, path)): Probe) -> Result<Verdict> {
        let (status, text) = self.run(
            ROOT,
            &format!("connect explain -method {method} -path {path} {source} {destination}"),
            &[],
        )?;
        ensure!(matches!(status, 0 | 2), "{text}");
        let targets = text.lines().filter_map(|line| line.split_once(" in dc1: ")?.0.rsplit(' ').next());
        Ok((status == 0).then(|| targets.map(str::to_owned).collect()))
    }
}

/// A test request, as `(source, destination, (method, path))`.
type Probe = (&'static str, &'static str, (&'static str, &'static str));
/// The services that a request is routed to; `None` if any of them denies it.
type Verdict = Option<BTreeSet<String>>;

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn covers(call: &Value, (source, destination, (method, path)): Probe) -> bool {
    let has_path = |class: &Value| {
        class == path
            || class
                .as_str()
                .and_then(|text| text.strip_suffix('*'))
                .is_some_and(|start| path.starts_with(start))
    };
    let has_method = |key: &str| items(&call[key]).any(|one| one == method);
    (call["Source"] == source && call["Destination"] == destination)
        && (has_path(&call["Path"]) && !items(&call["ExceptPaths"]).any(has_path))
        && ((call["Methods"] == json!([]) || has_method("Methods")) && !has_method("ExceptMethods"))
}

fn verdict(outcomes: &Value) -> Verdict {
    let usual = items(outcomes).filter(|one| one["Alternative"] == false);
    usual
        .map(|one| one["Target"].as_str().filter(|_| one["Access"] == "allowed").map(str::to_owned))
        .collect()
}

struct Generator(ChaCha8Rng);

impl Generator {
    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.0.random_range(..all.len())]
    }

    fn http(&mut self) -> Value {
        let (key, path) = (self.pick(&["PathPrefix", "PathPrefix", "PathExact"]), self.pick(&PATHS));
        json!({ key: path, "Methods": self.pick(&[None, None, Some(["PUT"])]) })
    }

    fn target(&mut self) -> Value {
        let (namespace, name) = parts(self.pick(&SERVICES));
        json!({ "Namespace": namespace, "Service": name })
    }

    fn route(&mut self) -> Value {
        let mut route = json!({ "Match": { "HTTP": self.http() }, "Destination": self.target() });
        match self.0.random_range(0..7) {
            0 | 1 => route["Destination"]["PrefixRewrite"] = self.pick(&PATHS).into(),
            2 => route["Match"]["Callers"] = json!([{ "Name": self.pick(&SOURCES) }]),
            3 => route["Match"]["HTTP"]["Header"] = json!([{ "Name": "x", "Present": true }]),
            4 => route["Destination"] = json!({ "DirectResponse": { "Status": 403 } }),
            _ => {}
        }
        route
    }

    fn sources(&mut self, with_permissions: bool) -> Value {
        let names: Vec<_> = ["web", "job", "*", "*/*"].sample(&mut self.0, 2).copied().map(parts).collect();
        let source = |(namespace, name)| {
            let (key, value) =
                match with_permissions && self.0.random() {
                    true => (
                        "Permissions",
                        json!([(); 2].map(
                            |()| json!({ "Action": self.pick(&["allow", "deny"]), "HTTP": self.http() })
                        )),
                    ),
                    false => ("Action", self.pick(&["allow", "allow", "deny"]).into()),
                };
            json!({ "Namespace": namespace, "Name": name, key: value })
        };
        names.into_iter().map(source).collect()
    }

    fn entry(&mut self) -> Value {
        let (mut namespace, mut name) = parts(self.pick(&SERVICES));
        let (kind, key, value) = match self.0.random_range(0..12) {
            0..4 => ("intentions", "Sources", self.sources(true)),
            4 | 5 => {
                (namespace, name) = (self.pick(&[namespace, "*"]), "*");
                ("intentions", "Sources", self.sources(false))
            }
            6..9 => ("router", "Routes", json!([self.route(), self.route()])),
            9 => {
                let split =
                    |(namespace, name)| json!({ "Weight": 50, "Namespace": namespace, "Service": name });
                (
                    "splitter",
                    "Splits",
                    SERVICES.sample(&mut self.0, 2).copied().map(parts).map(split).collect(),
                )
            }
            10 => ("resolver", "Redirect", self.target()),
            _ => ("defaults", "Protocol", self.pick(&["tcp", "http", "http"]).into()),
        };
        json!({ "Kind": format!("service-{kind}"), "Namespace": namespace, "Name": name, key: value })
    }

    fn entries(&mut self) -> Vec<Value> {
        let key = |entry: &Value| ["Kind", "Namespace", "Name"].map(|key| entry[key].to_string());
        (0..3)
            .map(|_| self.entry())
            .map(|entry| (key(&entry), entry))
            .collect::<BTreeMap<_, _>>()
            .into_values()
            .collect()
    }
}

fn plans_come_true(seed: u64) -> Result<()> {
    let mesh = Mesh::start(if seed.is_multiple_of(2) { "allow" } else { "deny" })?;
    let mut generator = Generator(ChaCha8Rng::seed_from_u64(seed));
    let pairs = SOURCES.into_iter().flat_map(|source| SERVICES.map(|destination| (source, destination)));
    let probes =
        pairs.flat_map(|(source, destination)| REQUESTS.map(|request| (source, destination, request)));
    let mut verdicts = probes.map(|probe| Ok((probe, mesh.explain(probe)?))).collect::<Result<Vec<_>>>()?;
    let mut changing_plans = 0;
    for _ in 0..100 {
        let (entries, stored) = (generator.entries(), mesh.stored()?);
        let (_, text) = mesh.run(ROOT, "config plan -format json", &entries)?;
        let plan: Value = serde_json::from_str(&text).context(text)?;
        ensure!(mesh.stored()? == stored, "the plan wrote something");
        ensure!(items(&plan["Changes"]).count() == entries.len(), "{plan}");
        let (status, output) = mesh.run(ROOT, "config write", &entries)?;
        ensure!((status == 0) == items(&plan["Changes"]).all(|one| one["Error"] == ""), "{output}\n{plan}");
        if status != 0 {
            ensure!(mesh.stored()? == stored, "a part was written");
            // Write each entry, and check that the servers accept or reject it as the plan predicted.
            for change in items(&plan["Changes"]) {
                let entry = &entries[usize::try_from(change["Position"].as_u64().context("no position")?)?];
                ensure!(mesh.send("PUT", "config", entry).is_ok() == (change["Error"] == ""), "{change}");
            }
        }
        for (probe, known) in &mut verdicts {
            let actual = [known.clone(), mesh.explain(*probe)?];
            let calls: Vec<_> = items(&plan["Calls"]).filter(|call| covers(call, *probe)).collect();
            let predicted = ["Before", "After"]
                .map(|key| calls.first().map_or_else(|| known.clone(), |call| verdict(&call[key])));
            ensure!(
                calls.len() <= 1 && predicted == actual,
                "{probe:?} is {actual:?}\n{}\n{}",
                json!(calls),
                mesh.stored()?
            );
            known.clone_from(&actual[1]);
        }
        changing_plans += usize::from(plan["Calls"] != json!([]));
        if changing_plans == 5 {
            return Ok(());
        }
    }
    anyhow::bail!("too few plans changed a call")
}

#[test]
fn a_plan_predicts_what_explain_says_after_the_write() -> Result<()> {
    let first = harness::seed();
    (first..first + harness::number("PRAETOR_PLAN_SEEDS", 2))
        .try_for_each(|seed| plans_come_true(seed).with_context(|| format!("seed {seed}")))
}

#[test]
fn commands_report_slips_and_keep_to_the_tokens_permissions() -> Result<()> {
    let mesh = Mesh::start("allow")?;
    let rules = r#"service "api" { policy = "write" } service_prefix "web" { policy = "read" } node_prefix "" { policy = "read" }"#;
    mesh.send("PUT", "acl/policy", &json!({ "Name": "team", "Rules": rules }))?;
    let token = mesh.send("PUT", "acl/token", &json!({ "Policies": [{ "Name": "team" }] }))?;
    let team = token["SecretID"].as_str().context("no secret")?;
    let denies = |name: &str| json!({ "Kind": "service-intentions", "Name": name, "Sources": [{ "Name": "*", "Action": "deny" }] });
    let resolver = |key: &str, value: Value| json!({ "Kind": "service-resolver", "Name": "api", key: value });
    let slip = || resolver("ConnectTimeout", 5.into());
    for (token, line, entries, status, expected) in [
        (ROOT, "config plan -fail-on allowed,rerouted", vec![denies("api")], 0, "denied: job => api"),
        (ROOT, "config plan -fail-on denied", vec![denies("api")], 3, "Changed calls: 2."),
        (
            team,
            "config plan -fail-on allowed",
            vec![denies("api")],
            3,
            "Changed calls: 1.\nThis plan may be incomplete",
        ),
        (team, "config plan", vec![denies("pay")], 1, "Permission denied"),
        (
            team,
            "config write",
            vec![slip(), denies("api")],
            1,
            "Nothing was written:\n1.json: Permission denied",
        ),
        (
            ROOT,
            "config write",
            vec![denies("api"), resolver("Namespace", "nope".into())],
            1,
            "has no namespace",
        ),
        (ROOT, "config write", vec![denies("api"), resolver("Subset", 1.into())], 1, "1.json:4: unknown key"),
        (ROOT, "config plan", vec![slip(), denies("api")], 2, "2 to create"),
        (
            ROOT,
            "config write",
            vec![resolver("Redirect", json!({ "Datacenter": "dc9" }))],
            0,
            "no datacenter \"dc9\"",
        ),
        (team, "config write", vec![slip()], 0, "ConnectTimeout: this is 5 nanoseconds"),
        (ROOT, "config check -partition nope", vec![], 1, "does not exist"),
        (ROOT, "config plan -partition nope", vec![slip()], 1, "does not exist"),
        (ROOT, "config check", vec![], 2, "suspicious service-resolver/api"),
        (ROOT, "config plan -fail-on change", vec![slip()], 0, "1 unchanged"),
        (
            ROOT,
            "config plan -delete mesh/mesh -delete service-resolver/api",
            vec![],
            0,
            "Resolved problems:\n  suspicious",
        ),
    ] {
        let (code, text) = mesh.run(token, line, &entries)?;
        ensure!(code == status && text.contains(expected), "{line} {entries:?}: {code} {text}");
        ensure!(token == ROOT || !text.contains("job"), "{text}");
    }
    let of_command: Value = serde_json::from_str(&mesh.run(ROOT, "config check -format json", &[])?.1)?;
    assert_eq!(mesh.send("GET", "config-check", &Value::Null)?["Problems"], of_command);
    Ok(())
}

#[test]
fn the_example_entries_can_be_written_together() -> Result<()> {
    let mesh = Mesh::start("deny")?;
    std::os::unix::fs::symlink(
        concat!(env!("CARGO_MANIFEST_DIR"), "/../configs/entries"),
        mesh.0.dir().join("examples"),
    )?;
    for line in ["config check examples", "config write examples", "config plan -fail-on change examples"] {
        let (status, text) = mesh.run(ROOT, line, &[])?;
        ensure!(status == 0, "{line}: {text}");
    }
    Ok(())
}

#[test]
fn several_entries_are_written_at_one_index_or_not_at_all() -> Result<()> {
    let mesh = Mesh::start("allow")?;
    let protocol = |name: &str, protocol: &str| json!({ "Kind": "service-defaults", "Name": name, "Protocol": protocol });
    let redirect = json!({ "Kind": "service-resolver", "Name": "api", "Redirect": { "Service": "pay" } });
    let split = json!({ "Kind": "service-splitter", "Name": "web", "Splits": [{ "Weight": 50, "Service": "job" }, { "Weight": 50, "Service": "pay" }] });
    ensure!(mesh.run(ROOT, "config write", &[redirect, split])?.0 == 0);
    let before = mesh.stored()?;
    let grpc = ["api", "pay", "job", "web"].map(|name| protocol(name, "grpc"));
    let (status, text) = mesh.run(ROOT, "config write", &grpc[..2])?;
    ensure!(status == 1 && text.contains("Nothing was written") && mesh.stored()? == before, "{text}");

    let mut stale = grpc.clone();
    stale[3]["ModifyIndex"] = 1.into();
    let many = Vec::from_iter((0..=10_000).map(|n| protocol(&format!("s{n}"), "tcp")));
    for (entries, token, status) in
        [(&stale[..], ROOT, 409), (&grpc, "", 403), (&[], ROOT, 400), (&many, ROOT, 400)]
    {
        let body = json!({ "Entries": entries }).to_string();
        let answer = call(mesh.0.nodes[0].http(), "PUT", "/v1/config-txn?cas", &body, token);
        ensure!(answer.status == status && mesh.stored()? == before, "{answer:?}");
    }

    // No order of these is valid.
    let (status, text) = mesh.run(ROOT, "config write", &grpc)?;
    ensure!(status == 0 && !text.contains("one by one"), "{text}");
    let written = mesh.send("GET", "config/service-defaults", &Value::Null)?;
    let indexes = Vec::from_iter(items(&written).map(|entry| &entry["ModifyIndex"]));
    ensure!(indexes == [indexes[0]; 4], "{written}");

    // Without check-and-set the indexes do not count, and a write that changes nothing is not logged.
    let logged = || {
        mesh.send("GET", "agent/self", &Value::Null).map(|own| own["Stats"]["raft"]["last_log_index"].clone())
    };
    let before: u64 = logged()?.as_str().context("no index")?.parse()?;
    for _ in 0..50 {
        mesh.send("PUT", "config-txn?cas=false", &json!({ "Entries": stale }))?;
    }
    ensure!(logged()?.as_str().context("no index")?.parse::<u64>()? < before + 50);
    Ok(())
}

#[test]
fn pruning_deletes_only_the_owners_entries() -> Result<()> {
    let mesh = Mesh::start("allow")?;
    let dir = mesh.0.dir().join("repository");
    std::fs::create_dir(&dir)?;
    let defaults =
        |name: &str, meta: Value| json!({ "Kind": "service-defaults", "Name": name, "Meta": meta });
    let save = |name: &str, entry: Value| std::fs::write(dir.join(format!("{name}.json")), entry.to_string());
    let prune = |status, expected: &str| {
        let (code, text) = mesh.run(ROOT, "config write -owner git -prune repository", &[])?;
        ensure!(code == status && text.contains(expected), "{code} {text}");
        let stored = mesh.stored()?;
        Ok(Vec::from_iter(items(&stored).filter_map(|entry| entry["Name"].as_str())).len())
    };
    for (name, meta) in [
        ("by-hand", json!({})),
        ("other", json!({ "praetor-owner": "other" })),
        ("copied", json!({ "praetor-owner": "git", "external-source": "kubernetes" })),
    ] {
        mesh.send("PUT", "config", &defaults(name, meta))?;
    }
    save("api", defaults("api", json!({ "team": "a" })))?;
    save("cart", json!({ "Kind": "service-resolver", "Name": "cart", "Namespace": "shop" }))?;
    save(
        "all",
        json!({ "Kind": "service-intentions", "Name": "*", "Namespace": "*", "Sources": [{ "Name": "web", "Action": "deny" }] }),
    )?;
    save("mesh", json!({ "Kind": "mesh" }))?;
    let all = prune(0, "4 to create")?;
    let api = mesh.send("GET", "config/service-defaults/api", &Value::Null)?;
    ensure!(api["Meta"] == json!({ "team": "a", "praetor-owner": "git" }), "{api}");
    ensure!(prune(0, "0 to delete, 4 unchanged")? == all);

    ["cart", "all", "mesh"]
        .iter()
        .try_for_each(|name| std::fs::remove_file(dir.join(format!("{name}.json"))))?;
    save("other", defaults("other", json!({})))?;
    ensure!(prune(1, "belongs to \"other\"")? == all);
    save("other", json!({}))?;
    ensure!(prune(1, "Nothing was written")? == all);
    std::fs::remove_file(dir.join("other.json"))?;
    for line in ["config write -prune repository", "config write -owner git -prune repository/api.json"] {
        ensure!(mesh.run(ROOT, line, &[])?.0 == 1, "{line}");
    }
    // What tools leave in a repository does not stop it, and neither does a link back up.
    for below in ["shop/eu/west", ".old", ".vscode"] {
        std::fs::create_dir_all(dir.join(below))?;
    }
    std::fs::write(dir.join("._api.json"), [0, 5, 22])?;
    save(".vscode/settings", json!({ "editor.tabSize": 2 }))?;
    std::os::unix::fs::symlink(&dir, dir.join("shop/eu/top"))?;
    for name in ["shop/cart", "shop/eu/west/cart", ".cart", ".old/cart"] {
        save(name, json!({ "Kind": "service-resolver", "Name": "cart" }))?;
        ensure!(prune(1, &format!("would delete the entry of repository/{name}.json"))? == all);
        std::fs::remove_file(dir.join(format!("{name}.json")))?;
    }
    std::fs::write(dir.join("web.yaml"), "kind: x")?;
    let (status, text) = mesh.run(ROOT, "config plan repository", &[])?;
    ensure!(
        status == 0
            && text.contains("directory repository/shop")
            && text.contains("skipped repository/web.yaml"),
        "{text}"
    );
    std::fs::remove_dir_all(dir.join("shop"))?;
    ensure!(mesh.run(ROOT, "config plan -owner git -prune repository", &[])?.1.contains("3 to delete"));
    prune(0, "Config entry deleted: service-resolver/shop/cart")?;
    std::fs::remove_file(dir.join("api.json"))?;
    prune(1, "has no .hcl or .json file")?;
    let stored = mesh.stored()?;
    let names = BTreeSet::from_iter(items(&stored).map(|entry| entry["Name"].as_str().unwrap_or_default()));
    ensure!(names == ["api", "by-hand", "copied", "global", "other"].into(), "{stored}");
    Ok(())
}
