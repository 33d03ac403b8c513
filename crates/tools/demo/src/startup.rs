//! Starts the processes in an order in which each finds what it needs, and waits until they work together.

use crate::{
    Error,
    checks::{self, Checked},
    client::{Clients, Failure, ensure},
    credentials::Credentials,
    directory::ENTRIES,
    files,
    guide::Guide,
    layout::{self, ADMIN_PORT, HTTP_PORT, Kind, Process},
    processes::Processes,
};
use futures_util::future::try_join_all;
use poll::Backoff;
use serde_json::json;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A step takes a few seconds at most, unless the machine is overloaded.
const STEP_TIMEOUT: Duration = Duration::from_secs(90);
const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(200));
/// On a busy machine, a change of leader can interrupt `config write`, which is safe to repeat.
const WRITE_ATTEMPTS: u32 = 3;

struct Startup<'a> {
    processes: &'a mut Processes,
    clients: &'a Clients,
    all: Vec<Process>,
}

pub(crate) async fn run(
    processes: &mut Processes,
    credentials: &Credentials,
    clients: &Clients,
    guide: &mut Guide<'_>,
) -> Result<Vec<Checked>, Error> {
    let mut startup = Startup { processes, clients, all: layout::processes() };
    guide.starting()?;
    startup.start_primary_servers().await?;
    guide.step("dc1, the primary, has elected a leader among its three servers")?;
    startup.create_tokens(credentials).await?;
    startup.write_entries().await?;
    guide.step("ACLs deny by default, and each agent and proxy has its own tokens")?;
    startup.start_the_rest().await?;
    startup.await_federation().await?;
    guide.step("dc2 and dc3 have joined through mesh gateways")?;
    startup.await_bookshop().await?;
    guide.step("The bookshop runs in dc1 and dc2")?;
    startup.check().await
}

impl Startup<'_> {
    async fn start_primary_servers(&mut self) -> Result<(), Error> {
        let clients = self.clients;
        for server in self.start(Process::is_primary_server).await? {
            let has_leader = async || clients.api(&server).json("/v1/acl/token/self").await;
            self.until("a leader in dc1", &server.name, has_leader).await?;
        }
        Ok(())
    }

    async fn create_tokens(&mut self, credentials: &Credentials) -> Result<(), Error> {
        let server = self.all[0].clone();
        let api = self.clients.api(&server);
        let create = async || {
            for (path, rules) in files::under(files::POLICIES) {
                let name = files::name(path).trim_end_matches(".hcl");
                let policy = json!({"Name": name, "Rules": rules});
                api.create("/v1/acl/policy", &format!("/v1/acl/policy/name/{name}"), &policy).await?;
            }
            try_join_all(credentials.to_create().map(async |token| {
                api.create("/v1/acl/token", &format!("/v1/acl/token/{}", token.accessor), &token.definition())
                    .await
            }))
            .await
        };
        self.until("the ACL tokens", &server.name, create).await.map(drop)
    }

    async fn write_entries(&mut self) -> Result<(), Error> {
        let server = self.all[0].host.at(HTTP_PORT);
        let arguments = format!("config write -http-addr {server} -token-file ../management.token .");
        let mut attempts_left = WRITE_ATTEMPTS;
        loop {
            attempts_left -= 1;
            self.processes.start(ENTRIES, &arguments).await?;
            let exit = timeout(STEP_TIMEOUT, self.processes.next_exit()).await;
            let (name, status) = exit.map_err(|elapsed| Error::TimedOut {
                what: "the config entries".to_owned(),
                reason: elapsed.to_string(),
                log: self.processes.log(ENTRIES),
            })??;
            if name == ENTRIES && status.success() {
                return Ok(());
            }
            if name != ENTRIES || attempts_left == 0 {
                return Err(self.exited((name, status)));
            }
        }
    }

    /// A secondary's servers join through the primary's gateways, and a proxy needs an agent that can resolve its token.
    async fn start_the_rest(&mut self) -> Result<(), Error> {
        self.start(|process| matches!(process.kind, Kind::Application(_))).await?;
        for is_primary in [true, false] {
            let is_due = |process: &Process| {
                process.is_agent() && !process.is_primary_server() && process.is_in_primary() == is_primary
            };
            for agent in self.start(is_due).await? {
                self.start_proxies(&agent).await?;
            }
        }
        Ok(())
    }

    async fn start_proxies(&mut self, agent: &Process) -> Result<(), Error> {
        let clients = self.clients;
        let has_joined = async || clients.api(agent).json("/v1/catalog/nodes").await;
        self.until(&format!("{} to join", agent.name), &agent.name, has_joined).await?;
        let proxies = agent.proxies();
        self.start(|process| proxies.iter().any(|proxy| proxy.name == process.name)).await?;
        for gateway in
            proxies.iter().filter(|proxy| matches!(proxy.kind, Kind::MeshGateway) && proxy.is_in_primary())
        {
            self.await_proxy(gateway).await?;
        }
        Ok(())
    }

    async fn await_proxy(&mut self, proxy: &Process) -> Result<(), Error> {
        let admin = self.clients.at(proxy.host.at(ADMIN_PORT));
        let what = format!("the configuration of {}", proxy.name);
        self.until(&what, &proxy.name, async || admin.text("/ready").await).await.map(drop)
    }

    /// Waits until each datacenter finds only passing health checks in every datacenter.
    async fn await_federation(&mut self) -> Result<(), Error> {
        for proxy in self.select(|process| process.proxied_service().is_some()) {
            self.await_proxy(&proxy).await?;
        }
        for agent in self.select(|process| matches!(process.kind, Kind::Client)) {
            let api = self.clients.api(&agent);
            for (datacenter, checks) in [
                ("dc1", "/v1/health/state/any?dc=dc1"),
                ("dc2", "/v1/health/state/any?dc=dc2"),
                ("dc3", "/v1/health/state/any?dc=dc3"),
            ] {
                let is_healthy = async || {
                    let checks = api.json(checks).await?;
                    let mut checks = checks.as_array().into_iter().flatten();
                    ensure(checks.clone().any(|check| check["ServiceName"] == "mesh-gateway"), || {
                        "no mesh gateway is registered".to_owned()
                    })?;
                    let failing = checks.find(|check| check["Status"] != "passing");
                    failing.map_or(Ok(()), |check| {
                        Err(Failure(format!("{} fails: {}", check["CheckID"], check["Output"])))
                    })
                };
                let server = format!("{}-s1", agent.host.datacenter_name());
                let what = format!("{} to find {datacenter} healthy", agent.name);
                self.until(&what, &server, is_healthy).await?;
            }
        }
        Ok(())
    }

    async fn await_bookshop(&mut self) -> Result<(), Error> {
        let clients = self.clients;
        self.until("the bookshop's page", "frontpage-sidecar", async || checks::bookshop(clients).await).await
    }

    async fn check(&mut self) -> Result<Vec<Checked>, Error> {
        let clients = self.clients;
        self.until("the web UI", "dc1-c1", async || checks::web_ui(clients).await).await?;
        self.until("three voters in dc1", "dc1-s1", async || checks::voters(clients).await).await?;
        Ok(vec![
            self.until("an HTTP lookup in dc2", "dc1-c1", async || checks::http_lookup(clients).await)
                .await?,
            self.until("a DNS lookup in dc2", "dc1-c1", checks::dns_lookup).await?,
            self.until("a mesh call to dc2", "frontpage-sidecar", async || checks::mesh_call(clients).await)
                .await?,
            self.until("a denied call", "details-sidecar", async || checks::denied_call(clients).await)
                .await?,
        ])
    }

    fn select(&self, is_wanted: impl Fn(&Process) -> bool) -> Vec<Process> {
        self.all.iter().filter(|process| is_wanted(process)).cloned().collect()
    }

    /// Starts some of the processes, and returns them.
    async fn start(&mut self, is_wanted: impl Fn(&Process) -> bool) -> Result<Vec<Process>, Error> {
        let wanted = self.select(is_wanted);
        for process in &wanted {
            self.processes.start(&process.name, &process.arguments()).await?;
        }
        Ok(wanted)
    }

    /// Repeats `attempt` until it succeeds. Fails if any process ends. After a timeout, the error names the log of `suspect`.
    async fn until<T>(
        &mut self,
        what: &str,
        suspect: &str,
        attempt: impl AsyncFn() -> Result<T, Failure>,
    ) -> Result<T, Error> {
        let mut reason = "no response".to_owned();
        let repeat = async {
            let mut backoff = RETRY;
            loop {
                match attempt().await {
                    Ok(result) => return result,
                    Err(failure) => reason = failure.0,
                }
                sleep(backoff.advance()).await;
            }
        };
        let result = tokio::select! {
            biased;
            exit = self.processes.next_exit() => return Err(self.exited(exit?)),
            result = timeout(STEP_TIMEOUT, repeat) => result.ok(),
        };
        result.ok_or_else(|| Error::TimedOut {
            what: what.to_owned(),
            reason,
            log: self.processes.log(suspect),
        })
    }

    fn exited(&self, (name, status): (String, std::process::ExitStatus)) -> Error {
        Error::Exited { log: self.processes.log(&name), name, status }
    }
}
