//! What the demo prints.

use crate::{
    Error, Print,
    checks::{Checked, Repeat},
    directory::{MANAGEMENT_TOKEN, WRAPPER, quote},
    layout::{APPLICATION_PORT, DNS_PORT, HTTP_PORT, LOCALHOST, SHOP_GATEWAY},
};
use std::path::{Path, PathBuf};
use tokio::time::Instant;
use types::SecretToken;

/// The variables that would make curl send a request for a loopback address to a proxy.
const PROXY_VARIABLES: [&str; 3] = ["http_proxy", "all_proxy", "ALL_PROXY"];

pub(crate) struct Guide<'a> {
    directory: PathBuf,
    print: Print<'a>,
    started: Instant,
}

impl<'a> Guide<'a> {
    pub(crate) fn new(directory: &Path, print: Print<'a>) -> Self {
        Self { directory: directory.to_owned(), print, started: Instant::now() }
    }

    fn say(&mut self, text: &str) -> Result<(), Error> {
        (self.print)(&format!("{text}\n")).map_err(Error::io("write to stdout"))
    }

    pub(crate) fn starting(&mut self) -> Result<(), Error> {
        self.say(&format!(
            "Starting three datacenters, with TLS and encrypted gossip, in {}\n",
            self.directory.display()
        ))
    }

    /// Reports a step of the startup or a later event, with the time since the start.
    pub(crate) fn step(&mut self, text: &str) -> Result<(), Error> {
        self.say(&format!("{:6.1} s  {text}", self.started.elapsed().as_secs_f64()))
    }

    pub(crate) fn ready(&mut self, checks: &[Checked], management: &SecretToken) -> Result<(), Error> {
        let checks: String = checks
            .iter()
            .map(|check| format!("\n  {}\n    {}\n", check.finding, self.command(&check.repeat)))
            .collect();
        let praetor = self.praetor();
        let token = management.expose();
        let shop = SHOP_GATEWAY.at(APPLICATION_PORT);
        let seconds = self.started.elapsed().as_secs_f64();
        self.say(&format!(
            "
These checks have passed. To repeat one, paste its command into another terminal.
{checks}
Web UI    http://localhost:{HTTP_PORT}/ui/dc1/mesh?window=1m
Log in    Click \"Log in\" at the top right, and enter the token {token}
Bookshop  http://{shop}/ gets steady traffic. Calls to ratings have an injected fault.
CLI       {praetor} operator federation

Two failures to try:

  Kill the leader of dc1. Another server takes over, and the bookshop keeps serving.
    {praetor} demo kill leader

  Kill the only gateway of dc2. The graph's edge to details turns red, and the rest keeps working.
    {praetor} demo kill dc2-g1

  This terminal reports what happens. To start the killed processes again:
    {praetor} demo start

Ready after {seconds:.1} s. Ctrl-C stops everything.
"
        ))
    }

    pub(crate) fn stopped(&mut self) -> Result<(), Error> {
        self.say(&format!(
            "\nStopped. The configuration files and logs remain in {}",
            self.directory.display()
        ))
    }

    /// The command that runs this program with the demo's address and token, from any directory.
    pub(crate) fn praetor(&self) -> String {
        quote(&self.directory.join(WRAPPER))
    }

    fn command(&self, repeat: &Repeat) -> String {
        let has_proxy = PROXY_VARIABLES.iter().any(|name| std::env::var_os(name).is_some());
        let curl = if has_proxy { "curl --noproxy '*'" } else { "curl" };
        match repeat {
            Repeat::Api(url) => {
                let token_file = quote(&self.directory.join(MANAGEMENT_TOKEN));
                format!("{curl} -H \"X-Consul-Token: $(cat {token_file})\" '{url}'")
            }
            Repeat::Mesh(url) => format!("{curl} -i {url}"),
            Repeat::Dns(name) => format!("dig @{} -p {DNS_PORT} +short {name}", LOCALHOST.ip()),
        }
    }
}
