//! Common mesh setups: sidecars, gateways, multiple datacenters and diagnostics.

use super::*;

#[test]
fn sidecars_follow_intentions_and_chains() -> Result<()> {
    let envoy = envoy()?;
    let mut mesh = Mesh::start(envoy, "", "")?;
    let ports = free_ports(2)?;
    let (to_db, to_api) = (ports[0], ports[1]);
    mesh.register("db", "db", application("db")?, &no_meta(), &json!([]))?;
    mesh.register(
        "web",
        "web",
        application("web")?,
        &no_meta(),
        &json!([upstream("db", to_db), upstream("api", to_api)]),
    )?;
    for service in ["db", "web"] {
        mesh.proxy(service, &["-sidecar-for", service], "")?;
    }
    mesh.reaches(to_db, "/", "x", "db")?;

    let intention = "/v1/connect/intentions/exact?source=web&destination=db";
    mesh.put(intention, &json!({ "Action": "deny" }))?;
    mesh.refuses(to_db, "/", 0)?;
    call(mesh.http, "DELETE", intention, "", "");
    mesh.reaches(to_db, "/", "x", "db")?;

    // Switch to HTTP. Envoy extensions then run, the application is told its caller's identity, and each request is authorized separately.
    let script = "function envoy_on_request(r) r:headers():add('x-script', 'ran') end";
    let lua = json!({ "Name": "builtin/lua", "Arguments": { "Listener": "inbound", "Script": script } });
    mesh.config(json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" }, "EnvoyExtensions": [lua] }))?;
    mesh.until("a script runs", || get(to_db, "/", "x"), |(_, text)| text.contains("x-script: ran"))?;
    let told =
        |(_, text): &(u16, String)| text.contains("x-forwarded-client-cert: ") && text.contains("/svc/web");
    mesh.until("the application is told who calls", || get(to_db, "/", "x"), told)?;
    let permissions = json!([{ "Action": "deny", "HTTP": { "PathExact": "/admin" } }, { "Action": "allow", "HTTP": { "PathPrefix": "/" } }]);
    mesh.config(json!({ "Kind": "service-intentions", "Name": "db", "Sources": [{ "Name": "web", "Permissions": permissions }] }))?;
    mesh.refuses(to_db, "/admin", 403)?;
    mesh.refuses(to_db, "/x/../admin", 403)?;
    mesh.reaches(to_db, "/other", "x", "db")?;

    // External authorization.
    let config =
        json!({ "HttpService": { "Target": { "URI": format!("localhost:{}", start_authorizer()?) } } });
    let asks = json!({ "Name": "builtin/ext-authz", "Required": true, "Arguments": { "Config": config } });
    mesh.config(
        json!({ "Kind": "service-defaults", "Name": "db", "Protocol": "http", "EnvoyExtensions": [asks] }),
    )?;
    mesh.refuses(to_db, "/secret", 403)?;
    mesh.reaches(to_db, "/other", "x", "db")?;

    // The agent serves a proxy's configuration, and a blocking query on it returns after a change.
    let shown = |hash: &str| {
        let path = format!("/v1/agent/service/db-sidecar-proxy?wait=60s&hash={hash}");
        let answer: Value = serde_json::from_str(&call(mesh.http, "GET", &path, "", "").body)?;
        let hash = answer["ContentHash"].as_str().context("no hash")?.to_owned();
        anyhow::Ok((answer["Proxy"].clone(), hash))
    };
    let (proxy, hash) = shown("")?;
    ensure!(proxy["Config"]["protocol"] == "http", "{proxy}");
    let waiting = thread::scope(|scope| {
        let waiting = scope.spawn(|| shown(&hash));
        mesh.config(
            json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http", "x": 1 } }),
        )?;
        waiting.join().map_err(|_panic| anyhow::anyhow!("a thread panicked"))?
    })?;
    ensure!(waiting.0["Config"]["x"] == 1 && waiting.1 != hash, "{waiting:?}");
    let all: Value = serde_json::from_str(&call(mesh.http, "GET", "/v1/agent/services", "", "").body)?;
    ensure!(all["db-sidecar-proxy"]["Proxy"] == waiting.0, "{all}");

    // Two versions of a service: subsets, splits, routing by query parameter, and failover.
    for (id, name) in [("api-1", "api v1"), ("api-2", "api v2")] {
        let meta = json!({ "version": id.replace("api-", "v") });
        mesh.register(id, "api", application(name)?, &meta, &json!([]))?;
        mesh.proxy(id, &["-sidecar-for", id], "")?;
    }
    let subset = |version: &str| json!({ "Filter": format!("Service.Meta.version == {version}") });
    mesh.config(json!({ "Kind": "service-resolver", "Name": "api", "DefaultSubset": "v1",
        "Subsets": { "v1": subset("v1"), "v2": subset("v2") }, "Failover": { "v1": { "ServiceSubset": "v2" } } }))?;
    let splits = |one: i64| {
        json!({ "Kind": "service-splitter", "Name": "api",
        "Splits": [{ "Weight": one, "ServiceSubset": "v1" }, { "Weight": 100 - one, "ServiceSubset": "v2" }] })
    };
    mesh.config(splits(100))?;
    mesh.reaches(to_api, "/", "x", "api v1")?;
    mesh.config(json!({ "Kind": "service-router", "Name": "api", "Routes": [{
        "Match": { "HTTP": { "PathPrefix": "/", "QueryParam": [{ "Name": "new", "Exact": "1" }] } },
        "Destination": { "ServiceSubset": "v2", "PrefixRewrite": "/rewritten/" } }] }))?;
    mesh.reaches(to_api, "/?new=1", "x", "api v2")?;
    mesh.reaches(to_api, "/?new=2", "x", "api v1")?;
    mesh.config(splits(0))?;
    mesh.reaches(to_api, "/", "x", "api v2")?;
    mesh.config(splits(100))?;
    mesh.reaches(to_api, "/", "x", "api v1")?;
    mesh.put("/v1/agent/service/maintenance/api-1-sidecar-proxy?enable=true", &json!(null))?;
    mesh.reaches(to_api, "/", "x", "api v2")?;

    let listed = call(mesh.http, "GET", "/v1/agent/connect/proxies", "", "");
    let listed: Vec<Value> = serde_json::from_str(&listed.body)?;
    ensure!(listed.len() == 4 && listed.iter().all(|p| p["Refused"] == json!([])), "{listed:?}");
    Ok(())
}

#[test]
fn gateways_route_ingress_and_egress() -> Result<()> {
    let envoy = envoy()?;
    let mut mesh = Mesh::start(envoy, "", "")?;
    let ports = free_ports(5)?;
    let [to_old, http, tcp, outside, _] = ports[..] else { anyhow::bail!("too few ports") };
    mesh.config(json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } }))?;
    mesh.config(json!({ "Kind": "service-defaults", "Name": "plain", "Protocol": "tcp" }))?;
    mesh.register("web", "web", application("web")?, &no_meta(), &json!([upstream("old", to_old)]))?;
    mesh.register("plain", "plain", application("plain")?, &no_meta(), &json!([]))?;
    for service in ["web", "plain"] {
        mesh.proxy(service, &["-sidecar-for", service], "")?;
    }
    mesh.config(json!({ "Kind": "ingress-gateway", "Name": "in", "Listeners": [
        { "Port": http, "Protocol": "http", "Services": [{ "Name": "web", "Hosts": ["web.example"] }] },
        { "Port": tcp, "Protocol": "tcp", "Services": [{ "Name": "plain" }] }] }))?;
    let address = format!("127.0.0.1:{}", ports[4]);
    mesh.proxy("in", &["-gateway", "ingress", "-register", "-service", "in", "-address", &address], "")?;
    mesh.reaches(http, "/", "web.example", "web")?;
    mesh.refuses(http, "/", 404)?;
    mesh.reaches(tcp, "/", "x", "plain")?;
    mesh.put("/v1/connect/intentions/exact?source=in&destination=web", &json!({ "Action": "deny" }))?;
    let denied = |(status, _): &(u16, String)| *status == 403;
    mesh.until("the gateway is refused", || get(http, "/", "web.example"), denied)?;

    // Repeat with an API gateway, whose routes are separate entries. The more specific route wins, and weights apply.
    let api = free_ports(3)?;
    let parents = |section: &str| json!([{ "Kind": "api-gateway", "Name": "api", "SectionName": section }]);
    let matches = |prefix: &str| json!([{ "Path": { "Match": "prefix", "Value": prefix } }]);
    mesh.register("other", "other", application("other")?, &no_meta(), &json!([]))?;
    mesh.proxy("other", &["-sidecar-for", "other"], "")?;
    mesh.config(json!({ "Kind": "api-gateway", "Name": "api", "Listeners": [
        { "Name": "http", "Port": api[0], "Protocol": "http" }, { "Name": "tcp", "Port": api[1], "Protocol": "tcp" }] }))?;
    mesh.config(json!({ "Kind": "tcp-route", "Name": "raw", "Parents": parents("tcp"), "Services": [{ "Name": "plain" }] }))?;
    mesh.config(json!({ "Kind": "http-route", "Name": "www", "Parents": parents("http"), "Hostnames": ["www.example"], "Rules": [
        { "Matches": matches("/"), "Services": [{ "Name": "other", "Weight": 1 }, { "Name": "web", "Weight": 1000000 }] },
        { "Matches": matches("/other/"), "Filters": { "URLRewrite": { "Path": "/" } }, "Services": [{ "Name": "other" }] }] }))?;
    let address = format!("127.0.0.1:{}", api[2]);
    mesh.proxy("api", &["-gateway", "api", "-register", "-service", "api", "-address", &address], "")?;
    mesh.reaches(api[0], "/", "www.example", "web")?;
    let rewritten = |(_, text): &(u16, String)| text.contains("i am other") && text.contains("get /x http");
    mesh.until("a path is rewritten", || get(api[0], "/other/x", "www.example"), rewritten)?;
    mesh.refuses(api[0], "/", 404)?;
    mesh.reaches(api[1], "/", "x", "plain")?;
    let told = call(mesh.http, "GET", "/v1/config/http-route/www", "", "").body;
    ensure!(told.contains("successfully bound route"), "{told}");
    // A TCP route cannot have an HTTP service as its backend.
    mesh.config(json!({ "Kind": "tcp-route", "Name": "blind", "Parents": parents("tcp"), "Services": [{ "Name": "web" }] }))?;
    let told = call(mesh.http, "GET", "/v1/config/tcp-route/blind", "", "").body;
    ensure!(told.contains("route protocol does not match targeted service protocol"), "{told}");
    mesh.reaches(api[1], "/", "x", "plain")?;
    let explained = mesh.cli_output(&["connect", "explain", "api", "plain"])?;
    ensure!(
        explained.contains("its tcp-route raw routes to the destination") && !explained.contains("NO"),
        "{explained}"
    );
    let script = "function envoy_on_request(r) r:headers():add('x-script', 'ran') end";
    let lua = json!({ "Name": "builtin/lua", "Arguments": { "ProxyType": "api-gateway", "Listener": "outbound", "Script": script } });
    mesh.config(
        json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "http", "EnvoyExtensions": [lua] }),
    )?;
    let ran = |(_, text): &(u16, String)| text.contains("x-script: ran");
    mesh.until("a script runs in the gateway", || get(api[0], "/", "www.example"), ran)?;

    // A service without a sidecar, which the mesh reaches through a terminating gateway.
    let service = json!({ "Name": "old", "Port": application("old")?, "Address": "127.0.0.1" });
    mesh.put("/v1/agent/service/register", &service)?;
    mesh.config(json!({ "Kind": "terminating-gateway", "Name": "out", "Services": [{ "Name": "old" }] }))?;
    let address = format!("127.0.0.1:{outside}");
    mesh.proxy(
        "out",
        &["-gateway", "terminating", "-register", "-service", "out", "-address", &address],
        "",
    )?;
    mesh.reaches(to_old, "/", "x", "old")?;
    mesh.put("/v1/connect/intentions/exact?source=web&destination=old", &json!({ "Action": "deny" }))?;
    mesh.refuses(to_old, "/", 403)
}

#[test]
fn connections_outlive_agents_and_certificates() -> Result<()> {
    let envoy = envoy()?;
    let mut mesh = Mesh::start(envoy, "", "")?;
    let to_db = free_ports(1)?[0];
    mesh.register("db", "db", echo()?, &no_meta(), &json!([]))?;
    mesh.register("web", "web", application("web")?, &no_meta(), &json!([upstream("db", to_db)]))?;
    for service in ["db", "web"] {
        mesh.proxy(service, &["-sidecar-for", service], "")?;
    }
    let open = || -> Option<TcpStream> {
        let stream = TcpStream::connect_timeout(&local(to_db), Duration::from_secs(5)).ok()?;
        stream.set_read_timeout(Some(Duration::from_secs(10))).ok()?;
        echoes(&stream, "first").then_some(stream)
    };
    let stream = mesh.until("a connection", open, Option::is_some)?.context("no connection")?;

    mesh.restart()?;
    mesh.settled(2)?;
    ensure!(echoes(&stream, "the agent is new"), "a restart of the agent ended a connection");

    // Rotate the root, so that every certificate is reissued.
    let certificates = || mesh.admins.iter().map(|admin| get(*admin, "/certs", "x").1).collect::<Vec<_>>();
    let before = certificates();
    let config = json!({ "Provider": "consul", "Config": { "PrivateKeyType": "ec", "PrivateKeyBits": 384 } });
    mesh.put("/v1/connect/ca/configuration", &config)?;
    let serials = |text: &str| -> Vec<String> {
        text.lines().filter(|line| line.contains("serial_number")).map(str::to_owned).collect()
    };
    let all_new = |now: &Vec<String>| {
        now.iter().zip(&before).all(|(now, before)| {
            let (now, before) = (serials(now), serials(before));
            !now.is_empty() && before.last() != now.last() && !now.contains(&before[before.len() - 1])
        })
    };
    // An agent starts each leaf certificate renewal at a random time within this window.
    let window = Duration::from_secs(30);
    mesh.within(window + *WAIT_TIMEOUT, "new certificates", certificates, all_new)?;
    let draining = || {
        let all = mesh.admins.iter().map(|admin| get(*admin, "/stats?filter=draining", "x").1);
        all.filter(|text| text.lines().any(|l| l.contains("draining: ") && !l.ends_with(": 0"))).count()
    };
    mesh.until("everything that was replaced is gone", draining, |n| *n == 0)?;
    ensure!(echoes(&stream, "certificates are new"), "a new certificate ended a connection");
    // After a restart, the TTL check is critical until it is updated.
    mesh.put("/v1/agent/check/pass/service:db-sidecar-proxy", &json!(null))?;
    mesh.until("a new connection", open, Option::is_some).map(|_| ())
}

#[test]
fn connections_need_no_envoy() -> Result<()> {
    let mut mesh = Mesh::start(PathBuf::new(), "", "")?;
    let ports = free_ports(3)?;
    mesh.register("db", "db", application("db")?, &no_meta(), &json!([]))?;
    mesh.register("web", "web", application("web")?, &no_meta(), &json!([upstream("db", ports[0])]))?;
    for service in ["db", "web"] {
        mesh.built_in(service, &["-sidecar-for", service])?;
    }
    mesh.built_in("operator", &["-service", "operator", "-upstream", &format!("db:{}", ports[1])])?;
    for port in &ports[..2] {
        mesh.reaches(*port, "/", "x", "db")?;
    }
    let shown = || call(mesh.http, "GET", "/v1/agent/connect/proxies", "", "").body;
    let all_current = |text: &String| {
        let found: Vec<Value> = serde_json::from_str(text).unwrap_or_default();
        let of = |service: &str| found.iter().any(|p| p["Service"] == service && p["Current"] == true);
        found.iter().all(|p| p["BuiltIn"] == true) && ["db", "web", "operator"].into_iter().all(of)
    };
    mesh.until("the agent tells of them", shown, all_current)?;
    let intention = "/v1/connect/intentions/exact?source=operator&destination=db";
    mesh.put(intention, &json!({ "Action": "deny" }))?;
    mesh.refuses(ports[1], "/", 0)?;
    mesh.reaches(ports[0], "/", "x", "db")?;

    mesh.config(json!({ "Kind": "service-defaults", "Name": "db", "Protocol": "http" }))?;
    let some = json!([{ "Action": "deny", "HTTP": { "PathPrefix": "/closed" } }]);
    mesh.put("/v1/connect/intentions/exact?source=web&destination=db", &json!({ "Permissions": some }))?;
    mesh.refuses(ports[0], "/closed", 403)?;
    mesh.reaches(ports[0], "/open", "x", "db")?;

    // A request for the configuration of an unknown proxy gets an error.
    let path = "/v1/agent/connect/configuration/nope?wait=1s";
    let unknown = |answer: &HttpResponse| answer.status == 404 && answer.body.contains("there is no proxy");
    ensure!(unknown(&call(mesh.http, "GET", path, "", "")), "an unknown proxy is not told of");
    Ok(())
}

#[test]
fn the_built_in_proxy_and_envoy_reach_each_other() -> Result<()> {
    let envoy = envoy()?;
    let mut mesh = Mesh::start(envoy, "", "")?;
    let ports = free_ports(2)?;
    mesh.register("a", "a", application("a")?, &no_meta(), &json!([upstream("b", ports[0])]))?;
    mesh.register("b", "b", application("b")?, &no_meta(), &json!([upstream("a", ports[1])]))?;
    mesh.proxy("a", &["-sidecar-for", "a"], "")?;
    mesh.built_in("b", &["-sidecar-for", "b"])?;
    mesh.reaches(ports[0], "/", "x", "b")?;
    mesh.reaches(ports[1], "/", "x", "a")
}

/// An address in the test's network that is outside the mesh.
const OUTSIDE: &str = "192.0.2.7";
/// The address of an instance that callers dial directly.
const DIALED_DIRECTLY: &str = "192.0.2.8";

/// Fetches a page as a mesh-unaware application would, under a different user than the proxy's.
fn visit(address: &str) -> String {
    let script =
        format!("exec 3<>/dev/tcp/{address}/80 && printf 'GET / HTTP/1.0\\r\\n\\r\\n' >&3 && cat <&3");
    let mut command = Command::new("timeout");
    command.args(["5", "bash", "-c", &script]).uid(5678).stdin(Stdio::null()).stderr(Stdio::null());
    command.output().map(|out| String::from_utf8_lossy(&out.stdout).into_owned()).unwrap_or_default()
}

/// Starts a server at an address outside the mesh.
fn outside(address: &str) -> Result<()> {
    let listener = TcpListener::bind(address)?;
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            // Ignore early disconnects. The test detects any resulting failure.
            let _ = answer(stream, "outside");
        }
    });
    Ok(())
}

fn redirected(envoy: PathBuf) -> Result<()> {
    let mut mesh = Mesh::start(envoy, "", "")?;
    mesh.register("db", "db", application("db")?, &no_meta(), &json!([]))?;
    let sidecar = json!({ "Port": free_ports(1)?[0], "Address": "127.0.0.1", "Proxy": { "Mode": "transparent" },
        "Checks": [{ "Name": "none", "TTL": "1h", "Status": "passing" }] });
    mesh.put(
        "/v1/agent/service/register",
        &json!({ "Name": "web", "Port": 1, "Connect": { "SidecarService": sidecar } }),
    )?;
    for service in ["db", "web"] {
        mesh.proxy(service, &["-sidecar-for", service], "")?;
    }
    let redirect = |path: Option<&Path>| {
        let mut command = clean_command(&binary()?);
        command.args(["connect", "redirect-traffic", "-proxy-id", "web-sidecar-proxy", "-proxy-uid", "0"]);
        path.map(|path| command.env("PATH", path));
        let out = command.env("CONSUL_HTTP_ADDR", mesh.http.to_string()).output()?;
        ensure!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
        Ok(())
    };
    redirect(None)?;
    let chain: Value = serde_json::from_str(&call(mesh.http, "GET", "/v1/discovery-chain/db", "", "").body)?;
    let address = chain["Chain"]["AutoVirtualIPs"][0].as_str().context("no virtual address")?.to_owned();
    let reached = |text: &String| text.contains("i am db\n");
    mesh.until("a virtual address leads to the service", || visit(&address), reached)?;

    // Repeat with only iptables available.
    let only = harness::scratch("test-")?;
    for program in ["iptables", "iptables-restore"] {
        std::os::unix::fs::symlink(format!("/usr/sbin/{program}"), only.path().join(program))?;
    }
    let deleted = Command::new("nft").args(["delete", "table", "ip", "consul_proxy"]).status()?;
    ensure!(deleted.success() && visit(&address).is_empty(), "there is another way to the service");
    // Running the command twice must be harmless.
    redirect(Some(only.path()))?;
    redirect(Some(only.path()))?;
    mesh.until("iptables leads there, too", || visit(&address), reached)?;
    mesh.put("/v1/connect/intentions/exact?source=web&destination=db", &json!({ "Action": "deny" }))?;
    mesh.until("an intention stops it", || visit(&address), String::is_empty)?;

    // A destination that is defined only by its address is reached through a terminating gateway, subject to intentions.
    outside(&format!("{OUTSIDE}:80"))?;
    let destination = json!({ "Addresses": [OUTSIDE], "Port": 80 });
    mesh.config(
        json!({ "Kind": "service-defaults", "Name": "away", "Protocol": "tcp", "Destination": destination }),
    )?;
    mesh.config(json!({ "Kind": "terminating-gateway", "Name": "out", "Services": [{ "Name": "away" }] }))?;
    let at = format!("127.0.0.1:{}", free_ports(1)?[0]);
    mesh.proxy("out", &["-gateway", "terminating", "-register", "-service", "out", "-address", &at], "")?;
    let admin = *mesh.admins.last().context("no admin port")?;
    let carried = || (visit(OUTSIDE), get(admin, "/stats?filter=destination.*upstream_cx_total", "x").1);
    let through = |(page, stats): &(String, String)| {
        page.contains("i am outside\n")
            && stats.lines().any(|l| l.contains("cx_total: ") && !l.ends_with(": 0"))
    };
    let (_, before) = mesh.until("an address outside is reached through the gateway", carried, through)?;
    mesh.config(json!({ "Kind": "terminating-gateway", "Name": "out", "Services": [{ "Name": "*" }] }))?;
    let again = |now: &(String, String)| through(now) && now.1 != before;
    mesh.until("a gateway for all services leads there, too", carried, again)?;
    mesh.put("/v1/connect/intentions/exact?source=web&destination=away", &json!({ "Action": "deny" }))?;
    // A connection that matches no mesh destination passes through to its original address, bypassing the gateway.
    let carried = || {
        let count = || get(admin, "/stats?filter=destination.*upstream_cx_total", "x").1;
        let before = count();
        (visit(OUTSIDE), before == count())
    };
    let around = |(page, same): &(String, bool)| page.contains("i am outside\n") && *same;
    mesh.until("an intention takes the gateway out of the way", carried, around)?;

    // Callers dial this service's instances directly, and the mesh still secures the connection.
    let sidecar = json!({ "Port": 80, "Address": DIALED_DIRECTLY, "Proxy": { "TransparentProxy": { "DialedDirectly": true } },
        "Checks": [{ "Name": "none", "TTL": "1h", "Status": "passing" }] });
    let member =
        json!({ "Name": "member", "Port": application("member")?, "Connect": { "SidecarService": sidecar } });
    mesh.put("/v1/agent/service/register", &member)?;
    mesh.proxy("member", &["-sidecar-for", "member"], "")?;
    let known = |text: &String| text.contains("i am member\n");
    mesh.until("an instance is reached by its own address", || visit(DIALED_DIRECTLY), known)?;
    mesh.put("/v1/connect/intentions/exact?source=web&destination=member", &json!({ "Action": "deny" }))?;
    mesh.until("an intention stops that, too", || visit(DIALED_DIRECTLY), String::is_empty).map(|_| ())
}

#[test]
fn the_transparent_proxy_routes_redirected_connections() -> Result<()> {
    let envoy = envoy()?;
    harness::needs::ensure_own_network()?;
    harness::federation::run("ip", &["route", "add", "240.0.0.0/4", "dev", "lo", "src", "127.0.0.1"])?;
    for address in [OUTSIDE, DIALED_DIRECTLY] {
        harness::federation::run("ip", &["addr", "add", address, "dev", "lo"])?;
    }
    redirected(envoy)
}

#[test]
fn gateways_join_datacenters() -> Result<()> {
    let envoy = envoy()?;
    let primary = "primary_datacenter = \"dc1\"\n";
    let mut one = Mesh::start(envoy.clone(), primary, "")?;
    let join = format!("datacenter = \"dc2\"\nretry_join_wan = [\"127.0.0.1:{}\"]", one.wan);
    let mut two = Mesh::start(envoy, &format!("{primary}{join}"), "")?;
    let ports = free_ports(3)?;
    for (mesh, port) in [(&mut one, ports[0]), (&mut two, ports[1])] {
        let at = format!("127.0.0.1:{port}");
        mesh.proxy("gateway", &["-gateway", "mesh", "-register", "-address", &at, "-wan-address", &at], "")?;
    }
    one.register("counting", "counting", application("counting")?, &no_meta(), &json!([]))?;
    one.proxy("counting", &["-sidecar-for", "counting"], "")?;
    let far = json!({ "DestinationName": "counting", "Datacenter": "dc1", "LocalBindPort": ports[2],
        "MeshGateway": { "Mode": "local" } });
    two.register("dashboard", "dashboard", application("dashboard")?, &no_meta(), &json!([far]))?;
    two.proxy("dashboard", &["-sidecar-for", "dashboard"], "")?;
    two.reaches(ports[2], "/", "x", "counting")?;
    let intention = "/v1/connect/intentions/exact?source=dashboard&destination=counting";
    two.put(intention, &json!({ "Action": "deny" }))?;
    two.refuses(ports[2], "/", 0)?;
    call(two.http, "DELETE", intention, "", "");
    two.reaches(ports[2], "/", "x", "counting")?;
    // The gateway is the only path, so calls fail without it.
    one.proxies.retain(|(name, _)| name != "gateway");
    two.refuses(ports[2], "/", 0)
}

#[test]
fn a_proxy_gets_only_the_identities_its_token_allows() -> Result<()> {
    const ROOT: &str = "e0000000-0000-4000-8000-00000000000e";
    let envoy = envoy()?;
    let acl = format!(
        "acl {{ enabled = true default_policy = \"deny\" tokens {{ initial_management = \"{ROOT}\" agent = \"{ROOT}\" }} }}"
    );
    let mut mesh = Mesh::start(envoy, &acl, ROOT)?;
    let to_db = free_ports(1)?[0];
    mesh.register("db", "db", application("db")?, &no_meta(), &json!([]))?;
    mesh.register("web", "web", application("web")?, &no_meta(), &json!([upstream("db", to_db)]))?;
    let token = |services: &[&str]| -> Result<String> {
        let identities: Vec<Value> = services.iter().map(|name| json!({ "ServiceName": name })).collect();
        let body = json!({ "ServiceIdentities": identities }).to_string();
        let made: Value = serde_json::from_str(&call(mesh.http, "PUT", "/v1/acl/token", &body, ROOT).body)?;
        Ok(made["SecretID"].as_str().context("no token")?.to_owned())
    };
    let (db, web) = (token(&["db"])?, token(&["web"])?);
    let (out, out_and_db) = (token(&["out"])?, token(&["out", "db"])?);
    mesh.proxy("db", &["-sidecar-for", "db"], &db)?;
    mesh.proxy("web", &["-sidecar-for", "web"], &web)?;
    mesh.refuses(to_db, "/", 0)?;
    mesh.put("/v1/connect/intentions/exact?source=web&destination=db", &json!({ "Action": "allow" }))?;
    mesh.reaches(to_db, "/", "x", "db")?;

    // A gateway gets a service's certificate only with `service:write` on that service, even if the agent has the certificate cached.
    mesh.config(json!({ "Kind": "terminating-gateway", "Name": "out", "Services": [{ "Name": "db" }] }))?;
    let registration = json!({ "Kind": "terminating-gateway", "Name": "out", "Port": free_ports(1)?[0], "Address": "127.0.0.1" });
    mesh.put("/v1/agent/service/register", &registration)?;
    for (token, may) in [(&out, false), (&out_and_db, true)] {
        mesh.proxy("out", &["-gateway", "terminating", "-proxy-id", "out"], token)?;
        let admin = *mesh.admins.last().context("no admin port")?;
        let shown = get(admin, "/config_dump", "x").1;
        ensure!(shown.contains("listener") && shown.contains("leaf:db") == may, "{shown}");
        mesh.proxies.pop();
    }

    // Another service's token gets no configuration, and the agent reports why.
    let log = File::create(mesh.dir.path().join("wrong"))?;
    let mut command = clean_command(&binary()?);
    command.args([
        "connect",
        "envoy",
        "-proxy-id",
        "db-sidecar-proxy",
        "-admin-bind",
        "127.0.0.1:0",
        "-envoy-binary",
    ]);
    command.arg(&mesh.envoy).args(["--", "--concurrency", "1"]);
    command.env("CONSUL_HTTP_ADDR", mesh.http.to_string()).env("CONSUL_HTTP_TOKEN", &web);
    command.env("CONSUL_GRPC_ADDR", &mesh.grpc);
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    let mut wrong = Child::start(&mut command)?;
    let refused = || {
        let text = mesh.log("wrong");
        (text.contains("lacks permission") || text.contains("Permission denied")).then_some(())
    };
    ensure!(wrong.wait_until(*WAIT_TIMEOUT, refused).is_some(), "{}", mesh.log("wrong"));
    Ok(())
}

#[test]
fn checks_pass_through_proxies_and_faults_are_found() -> Result<()> {
    let envoy = envoy()?;
    let mut mesh = Mesh::start(envoy, "", "")?;
    let (port, to_db) = (application("db")?, free_ports(1)?[0]);
    let check = json!({ "HTTP": format!("http://127.0.0.1:{port}/health"), "Interval": "1s" });
    let sidecar = json!({ "Port": free_ports(1)?[0], "Address": "127.0.0.1", "Checks": [{ "Name": "none", "TTL": "1h", "Status": "passing" }],
        "Proxy": { "Expose": { "Checks": true } } });
    let service =
        json!({ "Name": "db", "Port": port, "Check": check, "Connect": { "SidecarService": sidecar } });
    mesh.put("/v1/agent/service/register", &service)?;
    mesh.register("web", "web", application("web")?, &no_meta(), &json!([upstream("db", to_db)]))?;
    for service in ["db", "web"] {
        mesh.proxy(service, &["-sidecar-for", service], "")?;
    }
    let checks = || -> Value {
        serde_json::from_str(&call(mesh.http, "GET", "/v1/agent/checks", "", "").body).unwrap_or_default()
    };
    let passing = |checks: &Value| checks["service:db"]["Status"] == "passing";
    let exposed =
        mesh.until("the check passes through the proxy", checks, passing)?["service:db"]["ExposedPort"]
            .clone();
    let exposed = u16::try_from(exposed.as_u64().context("no port")?)?;
    ensure!((21500..=21755).contains(&exposed), "{exposed}");
    ensure!(
        (get(exposed, "/health", "x").0, get(exposed, "/", "x").0) == (200, 404),
        "other paths are open, too"
    );

    let admin = mesh.admins[1];
    let look = |args: &[&str]| {
        let mut command = clean_command(&binary()?);
        command.arg("troubleshoot").args(args).args(["-envoy-admin-endpoint", &format!("localhost:{admin}")]);
        let out = command.output()?;
        anyhow::Ok((out.status.code(), String::from_utf8_lossy(&out.stdout).into_owned()))
    };
    let (code, text) = look(&["upstreams"])?;
    ensure!(code == Some(0) && text.contains("(explicit upstreams only) (1)\n\n  db\n"), "{text}");
    mesh.reaches(to_db, "/", "x", "db")?;
    let (code, text) = look(&["proxy", "-upstream-envoy-id", "db"])?;
    ensure!(code == Some(0) && text.contains(" ✓ Upstream resources are valid"), "{text}");
    mesh.put("/v1/agent/service/maintenance/db?enable=true", &json!(null))?;
    mesh.put("/v1/agent/service/maintenance/db-sidecar-proxy?enable=true", &json!(null))?;
    let diagnosis = || look(&["proxy", "-upstream-envoy-id", "db"]).map(|(_, text)| text).unwrap_or_default();
    mesh.until("the cause is named", diagnosis, |text| text.contains(" ! No healthy endpoints for cluster"))
        .map(|_| ())
}

#[test]
fn proxies_are_configured_over_tls() -> Result<()> {
    let envoy = envoy()?;
    let dir = harness::scratch("test-")?;
    // Envoy refuses a P-384 certificate, which is rcgen's default.
    let signing_key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let params = rcgen::CertificateParams::new(["127.0.0.1".to_owned(), "localhost".to_owned()])?;
    let own = rcgen::CertifiedKey { cert: params.self_signed(&signing_key)?, signing_key };
    let (cert, key) = (dir.path().join("cert.pem"), dir.path().join("key.pem"));
    std::fs::write(&cert, own.cert.pem())?;
    std::fs::write(&key, own.signing_key.serialize_pem())?;
    let ports = free_ports(2)?;
    let tls = format!(
        "bootstrap = true\ntls {{ grpc {{ cert_file = \"{}\" key_file = \"{}\" ca_file = \"{}\" }} }}",
        cert.display(),
        key.display(),
        cert.display()
    );
    let mut mesh = Mesh::launch("one", envoy, Some(ports[0]), &tls, "")?;
    mesh.register("db", "db", application("db")?, &no_meta(), &json!([]))?;
    mesh.register("web", "web", application("web")?, &no_meta(), &json!([upstream("db", ports[1])]))?;
    let (at, ca_file) = (format!("https://127.0.0.1:{}", ports[0]), cert.display().to_string());
    for service in ["db", "web"] {
        mesh.proxy(service, &["-sidecar-for", service, "-grpc-addr", &at, "-grpc-ca-file", &ca_file], "")?;
    }
    mesh.reaches(ports[1], "/", "x", "db")
}

#[test]
fn an_explanation_judges_the_service_that_answers() -> Result<()> {
    let envoy = envoy()?;
    let mesh = Mesh::start(envoy, "default_intention_policy = \"deny\"", "")?;
    let ports = free_ports(3)?;
    for (name, port) in ["db", "newer"].into_iter().zip(&ports) {
        mesh.register(name, name, *port, &no_meta(), &json!([]))?;
    }
    mesh.register("web", "web", 1, &no_meta(), &json!([upstream("db", ports[2])]))?;
    mesh.config(json!({ "Kind": "service-resolver", "Name": "db", "Redirect": { "Service": "newer" } }))?;
    let (explain, allow) = (["connect", "explain", "web", "db"], json!({ "Action": "allow" }));
    mesh.put("/v1/connect/intentions/exact?source=web&destination=db", &allow)?;
    let cli_output = || mesh.cli_output(&explain).unwrap_or_default();
    let denied = |text: &String| {
        text.contains("no intention matches web and newer, and the default policy denies the call")
    };
    mesh.until("the redirect counts", cli_output, denied)?;
    mesh.put("/v1/connect/intentions/exact?source=web&destination=newer", &allow)?;
    let allowed = |text: &String| text.contains("web => newer") && !text.contains("NO ");
    mesh.until("the intention counts", cli_output, allowed).map(|_| ())
}
