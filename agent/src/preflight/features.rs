//! Checks for settings that the operating system does not support.

use super::{refused, sockets};
use config::{
    RuntimeConfig,
    merge::{Settings, Value},
    origin::located,
    settings::ListenAddr,
    startup::Problem,
};
use platform::{Feature, Os};

pub(super) fn check(config: &RuntimeConfig, os: Os) -> Result<(), Problem> {
    let require = |key: &str, feature: Feature| {
        feature.require_on(os).map_err(|e| refused(config, key, format!("{key}: {e}")))
    };
    if config.telemetry.dogstatsd_addr.starts_with("unix://") {
        require("telemetry.dogstatsd_addr", Feature::UnixSockets)?;
    }
    for (key, address) in sockets::all(&config.net, config.server) {
        if let ListenAddr::Unix(_) = address {
            require(&format!("addresses.{key}"), Feature::UnixSockets)?;
        }
    }
    if os == Os::Windows {
        paths(&config.written)?;
    }
    definitions(&config.written, os)
}

/// Rejects control characters in Windows paths. They come from unescaped backslashes, as in `"C:\temp\new"`.
fn paths(block: &Settings) -> Result<(), Problem> {
    let is_mangled = |value: &Value| matches!(value, Value::Text(text) if text.contains(|c| c < ' '));
    for (key, value) in &block.0 {
        let path = match (key.rsplit('_').next(), value) {
            (Some("dir" | "file" | "path"), _) => Some(value),
            (Some("args"), Value::List(args)) => args.first(),
            _ => None,
        };
        if path.is_some_and(is_mangled) {
            let text = format!(
                r"{key}: a control character in a path is not supported on Windows; write a backslash as \\ or /"
            );
            return Err(Problem::certain(located(text, block.origin(key))));
        }
        // Skip metadata, whose keys are user-defined.
        if !key.ends_with("meta") {
            block.blocks(key).try_for_each(paths)?;
        }
    }
    Ok(())
}

/// Rejects settings that `os` does not support in a configuration block, including its nested services and upstreams. `os_service` is
/// checked later, at registration.
fn definitions(block: &Settings, os: Os) -> Result<(), Problem> {
    for (key, only, feature) in [
        ("proxy.mode", Some("transparent"), Feature::TransparentProxy),
        ("proxy.local_service_socket_path", None, Feature::UnixSockets),
        ("local_bind_socket_path", None, Feature::UnixSockets),
    ] {
        if matches!(block.get(key), Some(Value::Text(text)) if only.map_or(!text.is_empty(), |only| text == only))
        {
            feature
                .require_on(os)
                .map_err(|e| Problem::certain(located(format!("{key}: {e}"), block.origin(key))))?;
        }
    }
    let inner = ["services", "connect.sidecar_service", "proxy.upstreams"];
    inner.iter().flat_map(|path| block.blocks(path)).try_for_each(|block| definitions(block, os))
}

/// Returns a warning if a server stores data on an operating system where that is untested.
pub(crate) fn warning(config: &RuntimeConfig, os: Os) -> Option<String> {
    (config.server && !config.dev_mode && os != Os::Linux).then(|| {
        format!("servers on {os} are not for production, because their durability is untested; run servers on Linux")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use Os::{Linux, MacOs, Windows};
    use config::{Sources, resolve::SourceText, text::Format};

    fn build(line: &str) -> RuntimeConfig {
        let text =
            format!("data_dir = 'd' bind_addr = '127.0.0.1' node_name = 'n'\n{line}").replace('\'', "\"");
        let files = vec![SourceText { name: "a.hcl".into(), text, format: Format::Hcl }];
        config::build(&Sources { files, ..Sources::default() }, &config::load::env(None)).unwrap().config
    }

    #[test]
    fn a_setting_is_refused_with_its_line_where_it_cannot_work() {
        let proxy = |text: &str| {
            format!("service {{ name = 'a' connect {{ sidecar_service {{ proxy {{ {text} }} }} }} }}")
        };
        for (line, lacking) in [
            ("enable_syslog = true", &[Windows][..]),
            ("addresses { http = 'unix://a' }", &[Windows]),
            ("telemetry { dogstatsd_addr = 'unix://a' }", &[Windows]),
            (r"log_file = 'C:\temp\new'", &[Windows]),
            (r"log_file = 'C:\\temp/new' node_meta { a_dir = '\t' }", &[]),
            (r"tls { defaults { ca_file = 'tls\root.pem' } }", &[Windows]),
            (r"check { name = 'a' interval = '1s' args = ['C:\bin\test'] }", &[Windows]),
            (r"check { name = 'a' interval = '1s' args = ['echo', '\n'] }", &[]),
            (&proxy("mode = 'direct'"), &[]),
            (&proxy("mode = 'transparent'"), &[MacOs, Windows]),
            (&proxy("local_service_socket_path = 'a'"), &[Windows]),
            (&proxy("upstreams { destination_name = 'b' local_bind_socket_path = 'a' }"), &[Windows]),
        ] {
            for os in [Linux, MacOs, Windows] {
                let config = build(line);
                let error = check(&config, os)
                    .and_then(|()| super::super::syslog(&config, os))
                    .err()
                    .map(|e| e.to_string());
                assert_eq!(error.is_some(), lacking.contains(&os), "{line} on {os}");
                assert!(
                    error
                        .is_none_or(|text| text.contains(&format!("on {os}; ")) && text.ends_with("line 2)")),
                    "{line}"
                );
            }
        }
    }

    #[test]
    fn only_a_server_outside_linux_gets_a_warning() {
        let [server, client] = ["server = true", ""].map(build);
        assert!(warning(&server, MacOs).is_some());
        assert_eq!(warning(&server, Linux).or(warning(&client, Windows)), None);
    }
}
