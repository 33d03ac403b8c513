//! Checks a running mesh against its model: at rest, after faults, and during changes.

use super::{
    generate::{
        APPLICATION_PORT, BACKED, BILLING, Front, Mesh, Outcome, Outcomes, Part, Role, Site, UPSTREAM_PORT,
    },
    model::{Expected, Model},
    predictions,
    processes::{Processes, Proxies, admin, ask, wait_until_ready},
    servers::send,
};
use anyhow::{Context, Result, ensure};
use harness::{
    check_latency,
    cluster::{WAIT_TIMEOUT, wait_for},
    process::now,
};
use rand::{SeedableRng as _, seq::IndexedRandom as _};
use rand_chacha::ChaCha8Rng;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    thread,
    time::Duration,
};

/// The time after a fault from which calls succeed again, as the manual states it.
const RECOVERY: Duration = Duration::from_secs(30);
/// Less than the connect timeout, so that a call which first waits for a lost endpoint has failed.
const PATIENCE: Duration = Duration::from_secs(3);
/// How often in a row all probes must succeed, so that they have met every endpoint.
const ROUNDS: usize = 4;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Maintenance,
    Crash,
    Hang,
}

struct Run<'a> {
    processes: Processes<'a>,
    mesh: &'a Mesh,
    rng: ChaCha8Rng,
    violations: Vec<String>,
}

fn entrance(mesh: &Mesh) -> SocketAddr {
    (mesh.parts[0].ip, UPSTREAM_PORT).into()
}

/// Waits until each probe gets a result that `is_right` for its index, many times in a row.
fn settle(mesh: &Mesh, when: &str, is_right: impl Fn(usize, &Outcome) -> bool) -> Result<()> {
    let start = now();
    loop {
        let mut results = (0..ROUNDS).flat_map(|_| mesh.probes.iter().enumerate());
        let wrong = results.find_map(|(at, probe)| {
            Some((probe, send(entrance(mesh), probe, PATIENCE))).filter(|(_, got)| !is_right(at, got))
        });
        let Some((probe, got)) = wrong else { return check_latency(when, start.elapsed(), RECOVERY) };
        ensure!(start.elapsed() < *WAIT_TIMEOUT, "{when}, {probe:?} still gets {got:?}");
        thread::sleep(Duration::from_millis(50));
    }
}

fn settle_on(mesh: &Mesh, when: &str, expected: &[Outcomes]) -> Result<()> {
    settle(mesh, when, |at, got| expected[at].contains(got))
}

impl<'a> Run<'a> {
    fn note(&mut self, checked: Result<()>) {
        self.violations.extend(checked.err().map(|error| format!("{error:#}")));
    }

    fn predict(&mut self, expected: &Expected) -> Result<()> {
        for (probe, outcomes) in self.mesh.probes.iter().zip(&expected.old) {
            let header = if probe.is_canary { " -header x-canary:1" } else { "" };
            let (status, text) = self.processes.run(&format!(
                "connect explain -method {} -path {}{header} web api",
                probe.method, probe.path
            ))?;
            self.violations.extend(predictions::of_explain(probe, outcomes, status, &text));
        }
        let graph = ask(Site::Home, "GET", "internal/ui/mesh?graph", &Value::Null)?;
        self.violations.extend(predictions::of_graph(self.mesh, &graph, &expected.old));
        let plan =
            ask(Site::Home, "POST", "config-plan", &json!({ "Entries": self.mesh.versions[1].entries() }))?;
        self.violations.extend(predictions::of_plan(self.mesh, &plan, expected));
        Ok(())
    }

    fn set_status(&self, part: &Part, status: &str) -> Result<()> {
        ask(part.site, "PUT", "catalog/register", &self.mesh.registration(part, status)).map(drop)
    }

    /// Injects a fault into a part, and ends it. The built-in proxy gets no help from the catalog, but Envoy needs it.
    fn endure(&mut self, part: &'a Part, expected: &[Outcomes]) -> Result<()> {
        let is_envoy = self.processes.kind == Proxies::Envoy;
        let faults: &[Fault] = match is_envoy {
            true if part.role == Role::MeshGateway && self.mesh.front == Front::Name => &[Fault::Maintenance],
            true => &[Fault::Maintenance, Fault::Crash],
            false => &[Fault::Maintenance, Fault::Crash, Fault::Hang],
        };
        let fault = *faults.choose(&mut self.rng).context("no fault")?;
        self.processes.balance_without(&[part.ip]);
        match fault {
            Fault::Maintenance => {}
            Fault::Crash => drop(self.processes.proxies.remove(&part.ip)),
            Fault::Hang => self.processes.proxy(part)?.signal(Signal::STOP)?,
        }
        if is_envoy || matches!(fault, Fault::Maintenance) {
            self.set_status(part, "critical")?;
        }
        self.note(settle_on(self.mesh, &format!("after {fault:?} of {}", part.name), expected));
        match fault {
            Fault::Maintenance => {}
            Fault::Crash => drop(self.processes.start_proxy(part)?),
            Fault::Hang => self.processes.proxy(part)?.signal(Signal::CONT)?,
        }
        wait_until_ready(part)?;
        self.processes.balance_without(&[]);
        self.set_status(part, "passing")
    }

    fn lose_an_address(&mut self, expected: &[Outcomes]) -> Result<()> {
        self.processes.servers.remove(&(BILLING[0], APPLICATION_PORT).into());
        self.note(settle_on(self.mesh, "without the first address of billing", expected));
        self.processes.start_application(BILLING[0], "billing", Site::Home)
    }

    /// Silences the gateways of the first other site, whose servers go on reporting them as healthy.
    fn lose_a_site(&mut self) -> Result<()> {
        let (mesh, site) = (self.mesh, self.mesh.far[0]);
        let backed = Vec::from_iter(mesh.probes.iter().filter(|probe| probe.path == BACKED).cloned());
        mesh.gateways(site).try_for_each(|part| self.processes.proxy(part)?.signal(Signal::STOP))?;
        let only_backed = Mesh { probes: backed, ..Mesh::new(mesh.seed) };
        self.note(settle(&only_backed, &format!("without {site:?}"), |_, got| *got != Outcome::Failed));
        mesh.gateways(site).try_for_each(|part| self.processes.proxy(part)?.signal(Signal::CONT))
    }

    /// Makes a change while probes are sent, each of which must get one of the `allowed` results.
    fn change(
        &mut self,
        what: &str,
        allowed: &[Outcomes],
        change: impl FnOnce(&mut Processes<'a>) -> Result<()>,
    ) -> Result<()> {
        let (mesh, is_over) = (self.mesh, AtomicBool::new(false));
        let traffic = |first: usize| {
            let probes =
                mesh.probes.iter().zip(allowed).cycle().skip(first).take_while(|_| !is_over.load(SeqCst));
            let results =
                probes.map(|(probe, allowed)| (probe, allowed, send(entrance(mesh), probe, *WAIT_TIMEOUT)));
            let mut wrong = results.filter(|(_, allowed, got)| !allowed.contains(got));
            wrong.next().map(|(probe, allowed, got)| {
                format!("during {what}, {probe:?} gets {got:?} instead of {allowed:?}")
            })
        };
        thread::scope(|scope| {
            let callers = [0, 6, 12].map(|first| scope.spawn(move || traffic(first)));
            let changed = change(&mut self.processes);
            is_over.store(true, SeqCst);
            self.violations.extend(
                callers
                    .into_iter()
                    .filter_map(|caller| caller.join().unwrap_or(Some("a caller panicked".to_owned()))),
            );
            changed
        })
    }

    fn operate(&mut self, expected: &[Outcomes]) -> Result<()> {
        let mesh = self.mesh;
        let gateways = Vec::from_iter(mesh.parts.iter().filter(|part| part.role == Role::MeshGateway));
        let candidates = [
            *gateways.choose(&mut self.rng).context("no gateway")?,
            mesh.parts.choose(&mut self.rng).context("no part")?,
        ];
        let part = candidates[(mesh.seed / 3 % 2) as usize];
        let ends = |mut old: harness::process::Child| {
            old.wait_end(*WAIT_TIMEOUT).filter(|status| status.success()).map(drop).context("it does not end")
        };
        match (self.processes.kind, mesh.seed % 3) {
            (Proxies::BuiltIn, 1) if part.role != Role::Sidecar("web") => {
                self.change(&format!("a drain of {}", part.name), expected, |processes| {
                    processes.proxy(part)?.signal(Signal::TERM)?;
                    ends(processes.proxies.remove(&part.ip).context("no proxy")?)
                })
            }
            (Proxies::BuiltIn, 0 | 1) => {
                self.change(&format!("a hot restart of {}", part.name), expected, |processes| {
                    ends(processes.start_proxy(part)?.context("no proxy")?)
                })
            }
            _ => self.change("a CA rotation", expected, |_| {
                rotate(mesh).and_then(|()| settle_on(mesh, "after a CA rotation", expected))
            }),
        }
    }
}

/// Replaces the root of the home site, and waits until the sidecars there have new certificates.
fn rotate(mesh: &Mesh) -> Result<()> {
    let serials = |part: &Part| {
        let page = admin(part, "/certs")?;
        let leaves = page.split("\"cert_chain\"").skip(1);
        leaves
            .map(|leaf| Some(leaf.split_once("\"serial_number\"")?.1.split('"').nth(1)?.to_owned()))
            .collect::<Option<Vec<_>>>()
    };
    let sidecars =
        mesh.parts.iter().filter(|part| part.site == Site::Home && matches!(part.role, Role::Sidecar(_)));
    let before = Vec::from_iter(sidecars.map(|part| (part, serials(part))));
    let config = json!({ "PrivateKeyType": "ec", "PrivateKeyBits": 384 });
    ask(Site::Home, "PUT", "connect/ca/configuration", &json!({ "Provider": "consul", "Config": config }))?;
    before.iter().try_for_each(|(part, old)| {
        wait_for("a new certificate", || serials(part).filter(|new| Some(new) != old.as_ref())).map(drop)
    })
}

pub fn check(mesh: &Mesh, kind: Proxies) -> Result<Vec<String>> {
    let expected = Expected::new(&Model::new(mesh)?)?;
    let rng = ChaCha8Rng::seed_from_u64(mesh.seed);
    let mut run = Run { processes: Processes::start(mesh, kind)?, mesh, rng, violations: Vec::new() };
    settle_on(mesh, "at first", &expected.old)?;
    run.predict(&expected)?;
    run.change("a write of entries", &expected.meanwhile(), |processes| {
        processes.write_second_version()?;
        settle_on(mesh, "after the write", &expected.new)
    })?;
    run.operate(&expected.new)?;
    for part in &mesh.parts {
        if !run.processes.proxies.contains_key(&part.ip) {
            run.processes.start_proxy(part)?;
            wait_until_ready(part)?;
        }
    }
    let gateways = Vec::from_iter(mesh.gateways(mesh.far[0]));
    for part in [
        *gateways.choose(&mut run.rng).context("no gateway")?,
        mesh.parts[1..].choose(&mut run.rng).context("no part")?,
    ] {
        run.endure(part, &expected.new)?;
    }
    if kind == Proxies::BuiltIn {
        run.lose_an_address(&expected.new)?;
        run.lose_a_site()?;
    }
    Ok(run.violations)
}
