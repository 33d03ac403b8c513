//! Tests the hints for typical mistakes in flags, agent files and service definitions.

use config::{
    Env, Sources, flags, load, parse_service_file,
    resolve::{NoDisk, SourceText},
    text::Format,
};
use std::error::Error;

/// Builds an agent configuration from `text` (as `file.hcl`) and the flags in `arguments`. Returns its warnings or its error.
fn agent(text: &str, arguments: &[&str]) -> Result<String, Box<dyn Error>> {
    let flags = flags::parse(arguments)?;
    if !flags.extra.is_empty() {
        load::load(&flags)?;
    }
    let files = [("base.hcl", r#"data_dir = "d" bind_addr = "127.0.0.1""#), ("file.hcl", text)]
        .map(|(name, text)| SourceText { name: name.into(), text: text.into(), format: Format::Hcl });
    let env = Env {
        host_name: "n".into(),
        interfaces: Vec::new(),
        intro_token: None,
        open_files: None,
        disk: &NoDisk,
    };
    let built = config::build(&Sources { files: files.into(), flags, warnings: Vec::new() }, &env)?;
    config::startup::check(&built.config)?;
    Ok(built.warnings.join("\n"))
}

/// Returns the rows of one section of `mistakes.txt`: the input, whether it is an error, and the expected hint.
fn rows(section: &str) -> Vec<(&'static str, bool, &'static str)> {
    let lines = include_str!("mistakes.txt").lines().skip_while(|line| *line != section).skip(1);
    let row = |line: &'static str| {
        let cells: Vec<_> = line.split(" | ").collect();
        (cells[1], cells[0] == "error", cells[2])
    };
    let rows: Vec<_> = lines.take_while(|line| !line.is_empty()).map(row).collect();
    assert!(!rows.is_empty(), "{section}");
    rows
}

fn assert_helps(input: &str, outcome: Result<String, Box<dyn Error>>, is_error: bool, parts: &[&str]) {
    assert_eq!(outcome.is_err(), is_error, "{input}: {outcome:?}");
    let message = outcome.unwrap_or_else(|e| e.to_string());
    assert!(parts.iter().all(|part| message.contains(part)), "{input}: {message}");
    for unwanted in
        ["interface {}", "float64", " time: ", "strconv", "[]string", "consul.io", "hashicorp.com", "hunter2"]
    {
        assert!(!message.contains(unwanted), "{input}: {message}");
    }
}

#[test]
fn a_mistake_in_flags_gets_a_remedy() {
    for (line, is_error, help) in rows("[flags]") {
        assert_helps(line, agent("", &line.split(' ').collect::<Vec<_>>()), is_error, &[help]);
    }
}

#[test]
fn a_mistake_in_an_agent_file_gets_its_line_and_a_remedy() {
    for (line, is_error, help) in rows("[agent file]") {
        assert_helps(line, agent(&format!("\n{line}"), &[]), is_error, &["file.hcl", "line 2", help]);
    }
}

#[test]
fn a_mistake_in_a_service_gets_the_same_help_from_the_agent_and_from_services_register() {
    for (line, is_error, help) in rows("[service]") {
        let text = format!("service {{\nname = \"web\"\n{line}\n}}\nservices {{ name = \"db\" }}");
        assert_helps(line, agent(&text, &[]), is_error, &["file.hcl", "line 3", help]);
        let read = parse_service_file("file.hcl", &text, Format::Hcl).map(|file| file.warnings.join("\n"));
        assert_helps(line, read.map_err(Into::into), is_error, &["line 3", help]);
    }
}

#[test]
fn a_file_is_not_blamed_for_a_flag() {
    let overridden = agent(r#"log_level = "info""#, &["-log-level=loud"]).unwrap_err().to_string();
    let extended = agent(r#"retry_join = ["a"]"#, &["-retry-join=b,c"]).unwrap();
    assert!(overridden.contains("loud") && !overridden.contains("file.hcl"), "{overridden}");
    assert!(extended.contains("comma") && !extended.contains("file.hcl"), "{extended}");
}

#[test]
fn unusual_but_valid_addresses_get_no_warning() {
    let text = r#"retry_join = ["::8500", "[::1]:8301", "node/a.example:9301"]
        service { name = "a" address = "fe80::1:80" checks = [
            { tcp = ":80" interval = "1s" }, { grpc = "[::1]:80/a.B" interval = "1s" }, { http = "HTTPS://a" interval = "1s" }
        ] }"#;
    assert_eq!(agent(text, &[]).unwrap(), "");
}

#[test]
fn a_bootstrap_entry_that_only_proxies_reject_is_a_warning() {
    for (entry, field) in [
        (
            r#"kind = "proxy-defaults" name = "global" config { envoy_tracing_json = "{\"http\": {\"config\": {}}}" }"#,
            "envoy_tracing_json",
        ),
        (r#"kind = "service-router" name = "a" routes { match { http { path_regex = "(" } } }"#, "PathRegex"),
    ] {
        let outcome = agent(&format!("config_entries {{ bootstrap {{ {entry} }} }}"), &[]);
        assert_helps(entry, outcome, false, &["config_entries.bootstrap[0]", field]);
    }
}
