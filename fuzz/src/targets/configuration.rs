//! Agent configuration and config entries.

use config::{
    resolve::{NoDisk, SourceText},
    sockaddr::{self, IfAddr},
    text::Format,
};

fn interfaces() -> Vec<IfAddr> {
    let interface = |(name, ip, bits): (&str, &str, u8)| IfAddr {
        name: name.into(),
        ip: ip.parse().expect("an address"),
        bits,
        up: name != "tun0",
        broadcast: name.starts_with("eth"),
        loopback: name == "lo",
        point_to_point: name == "tun0",
        multicast: name != "lo",
        default_route: name == "eth0",
    };
    [
        ("lo", "127.0.0.1", 8),
        ("lo", "::1", 128),
        ("eth0", "10.0.0.5", 24),
        ("eth0", "fe80::1", 64),
        ("eth1", "203.0.113.9", 32),
        ("tun0", "2001:db8::1", 0),
    ]
    .map(interface)
    .into()
}

/// Resolves an agent configuration file on top of a base file with the required settings.
fn resolve(input: &[u8], format: Format) {
    let Ok(text) = str::from_utf8(input) else { return };
    let file = |text: &str, format| SourceText { name: "file".into(), text: text.into(), format };
    let required = file(r#"{"data_dir": "/data", "bind_addr": "10.0.0.5"}"#, Format::Json);
    let sources = config::Sources { files: vec![required, file(text, format)], ..Default::default() };
    let env = config::Env {
        host_name: "n1".into(),
        interfaces: interfaces(),
        intro_token: None,
        open_files: None,
        disk: &NoDisk,
    };
    match config::build(&sources, &env) {
        Ok(built) => drop(config::debug_config(&built.config)),
        Err(error) => drop(error.to_string()),
    }
}

pub(super) fn hcl(input: &[u8]) {
    resolve(input, Format::Hcl);
}

pub(super) fn json_config(input: &[u8]) {
    resolve(input, Format::Json);
}

/// Input: an address template, expanded on hosts with and without interfaces. Surrounding text must not change its expansion.
pub(super) fn address_template(input: &[u8]) {
    let Ok(template) = str::from_utf8(input) else { return };
    for interfaces in [interfaces(), Vec::new()] {
        if let Ok(expanded) = sockaddr::expand(template, &interfaces) {
            assert_eq!(sockaddr::expand(&format!("[{template}]"), &interfaces), Ok(format!("[{expanded}]")));
        }
    }
}

/// Input: a config entry, parsed as JSON and as HCL. A parsed entry must survive a round trip through its JSON form.
pub(super) fn config_entry(input: &[u8]) {
    let check = |value: &serde_json::Value| {
        let Ok(mut entry) = api::entry::decode(value) else { return };
        let mut shown = Vec::new();
        api::entry::encode(&mut shown, &entry);
        let again = api::decode::first_value(&shown).expect("the rendered entry is JSON").to_value();
        let again = api::entry::decode(&again).expect("the rendered entry parses");
        assert_eq!(again.body, entry.body, "round trip");
        let _ = entries::prepare(&mut entry);
    };
    if let Ok(value) = api::decode::first_value(input) {
        check(&value.to_value());
    }
    if let Ok(text) = str::from_utf8(input)
        && let Ok(value) = config::free_value(text, Format::Hcl)
    {
        check(&value);
    }
}
