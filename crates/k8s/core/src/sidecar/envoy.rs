//! The bootstrap configuration and command line of Envoy or the built-in proxy in a pod.

use super::{
    ADMIN_PORT, Settings,
    proxy::{LogFields, Proxy},
};
use mesh::bootstrap::{Bootstrap, Prometheus, XdsAddress};
use serde_json::{Map, Value, json};
use service_config::settings::{self, overlay};
use std::net::{Ipv4Addr, SocketAddr};
use types::record::AccessLogs;

const JSON_LOG_FORMAT: &str =
    r#"{"@timestamp":"%Y-%m-%dT%T.%f%z","@module":"envoy.%n","@level":"%l","@message":"%j"}"#;

/// The address of Envoy's admin API.
pub fn admin_address(settings: &Settings) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, ADMIN_PORT.saturating_add(settings.position)).into()
}

/// Builds the bootstrap configuration. It contains no ACL token: Envoy gets xDS through the sidecar at `socket`, and the sidecar adds the
/// current token. `scraper_cas` is the PEM text of the CAs named in `settings.metrics.tls`.
///
/// # Errors
/// A key of the proxy's `Config` is invalid. The message names it.
pub fn bootstrap(
    settings: &Settings,
    proxy: &Proxy,
    socket: &str,
    scraper_cas: &str,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<Value, entries::Refusal> {
    let mut config = proxy.registration.proxy.config.clone();
    let mut prometheus = Prometheus { path: "/metrics", backend: None, tls: None };
    if let Some(metrics) = &settings.metrics {
        let any = if env("POD_IP").is_some_and(|ip| ip.contains(':')) { "[::]" } else { "0.0.0.0" };
        let address = ("envoy_prometheus_bind_addr".to_owned(), format!("{any}:{}", metrics.port).into());
        overlay(&mut config, Map::from_iter([address]));
        prometheus = Prometheus {
            path: &metrics.path,
            backend: metrics.merge.as_ref().map(|merge| merge.local_port),
            tls: metrics.tls.as_ref().map(|tls| (scraper_cas.to_owned(), &*tls.cert_file, &*tls.key_file)),
        };
    }
    mesh::bootstrap::tag_version(&mut config, &proxy.registration.meta.version);
    let bootstrap = Bootstrap {
        id: proxy.id(),
        service: proxy.service(),
        node: &proxy.node,
        namespace: &settings.namespace,
        partition: &settings.partition,
        datacenter: &proxy.datacenter,
        admin: admin_address(settings),
        admin_log: "/dev/null",
        logs: access_logs(&proxy.registration.proxy.access_logs),
        xds: XdsAddress::Socket(socket.to_owned()),
        ca_pem: None,
        token: "",
        config: settings::Settings::of(Some(config.into())),
        traces_by_listener: true,
        deprecated_tags: false,
        ready: None,
        prometheus,
        env,
    };
    let mut document = bootstrap.document()?;
    // Shorten the reconnect backoff. Envoy's default of up to 30 s would delay recovery after a server outage.
    document["dynamic_resources"]["ads_config"]["grpc_services"] = json!({ "envoy_grpc": {
        "cluster_name": "local_agent",
        "retry_policy": { "retry_back_off": { "base_interval": "0.25s", "max_interval": "3s" } },
    } });
    Ok(document)
}

fn access_logs(logs: &LogFields) -> Option<AccessLogs> {
    logs.enabled.then(|| AccessLogs {
        enabled: true,
        disable_listener_logs: logs.disable_listener_logs,
        kind: logs.kind.as_str().into(),
        path: logs.path.as_str().into(),
        json_format: logs.json_format.as_str().into(),
        text_format: logs.text_format.as_str().into(),
        ..Default::default()
    })
}

/// Builds Envoy's arguments. User options replace the defaults, because Envoy rejects repeated options.
pub fn arguments(settings: &Settings, bootstrap_file: &str) -> Vec<String> {
    let given = |options: &[&str]| {
        settings.envoy_args.iter().any(|arg| options.contains(&arg.split([' ', '=']).next().unwrap_or(arg)))
    };
    let concurrency = settings.concurrency.unwrap_or(2).to_string();
    let level = match settings.log.level.to_lowercase().as_str() {
        "err" => "error".to_owned(),
        level => level.to_owned(),
    };
    let mut defaults: Vec<(&[&str], Option<&str>)> = vec![
        (&["--concurrency"], Some(&concurrency)),
        (&["--log-level", "-l"], Some(&level)),
        (&["--disable-hot-restart", "--restart-epoch", "--base-id", "--use-dynamic-base-id"], None),
        (&["--drain-time-s"], Some("30")),
        (&["--drain-strategy"], Some("immediate")),
    ];
    if settings.log.json {
        defaults.push((&["--log-format"], Some(JSON_LOG_FORMAT)));
    }
    let defaults = defaults.into_iter().filter(|(options, _)| !given(options));
    ["--config-path", bootstrap_file]
        .into_iter()
        .chain(defaults.flat_map(|(options, value)| options.first().copied().into_iter().chain(value)))
        .map(str::to_owned)
        .chain(settings.envoy_args.iter().cloned())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_users_options_replace_the_defaults() {
        let envoy_args = ["-l", "debug", "--base-id", "1"].map(str::to_owned).into();
        let settings = Settings { envoy_args, concurrency: Some(4), ..Settings::default() };
        assert_eq!(
            arguments(&settings, "b.json").join(" "),
            "--config-path b.json --concurrency 4 --drain-time-s 30 --drain-strategy immediate -l debug --base-id 1"
        );
    }

    #[test]
    fn the_pods_scrape_port_replaces_the_central_one() {
        let settings = json!({ "position": 1, "metrics": { "port": 20200, "path": "/m" } });
        let config = json!({ "envoy_prometheus_bind_addr": "0.0.0.0:9102" });
        let registration = json!({ "ID": "p", "Proxy": { "Config": config } });
        let proxy = Proxy::decode("n-virtual", "dc1", registration).unwrap();
        let document =
            bootstrap(&serde_json::from_value(settings).unwrap(), &proxy, "/s", "", &|_| None).unwrap();
        let admin = json!({ "address": "127.0.0.1", "port_value": 19001 });
        assert_eq!(document["admin"]["address"]["socket_address"], admin);
        assert_eq!(document["node"]["metadata"]["node_name"], "n-virtual");
        let listeners = document["static_resources"]["listeners"].as_array().unwrap();
        let ports: Vec<_> = listeners.iter().map(|l| &l["address"]["socket_address"]["port_value"]).collect();
        assert_eq!(ports, [20200]);
    }
}
