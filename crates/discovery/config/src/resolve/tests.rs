use super::*;
use crate::schema::{self, Field, Kind, Rule};
use proptest::prelude::*;
use types::Tenancy;

fn machine() -> Env<'static> {
    Env {
        host_name: "host".to_owned(),
        interfaces: Vec::new(),
        intro_token: None,
        open_files: None,
        disk: &NoDisk,
    }
}

fn sources(files: &[&str], args: &[&str]) -> Sources {
    let file = |(i, text): (usize, &&str)| SourceText {
        name: format!("{i}.hcl"),
        text: (*text).to_owned(),
        format: Format::Hcl,
    };
    Sources {
        files: files.iter().enumerate().map(file).collect(),
        flags: crate::flags::parse(args).unwrap(),
        warnings: Vec::new(),
    }
}

fn built(files: &[&str], args: &[&str]) -> RuntimeConfig {
    build(&sources(files, args), &machine()).unwrap_or_else(|e| panic!("{e}")).config
}

fn refused(files: &[&str], args: &[&str]) -> String {
    build(&sources(files, args), &machine()).unwrap_err().to_string()
}

const BASE: &str = "data_dir = \"/d\"\nbind_addr = \"127.0.0.1\"\n";

#[test]
fn dev_needs_nothing() {
    let c = built(&[], &["-dev"]);
    assert!(c.server && c.dev_mode && c.data_dir.is_none() && c.ui.enabled);
    assert_eq!(c.net.http[0].to_string(), "tcp://127.0.0.1:8500");
    assert_eq!(c.net.dns[0].to_string(), "127.0.0.1:8600");
    assert_eq!(c.raft.election_timeout.as_millis(), 52);
    assert_eq!((c.net.ports.grpc, c.net.ports.grpc_tls), (Some(8502), Some(8503)));
}

#[test]
fn an_ineffective_read_replica_warns() {
    let warnings = |more: &str| {
        let text = format!("{BASE}read_replica = true\n{more}");
        build(&sources(&[&text], &[]), &machine()).unwrap().warnings.join("\n")
    };
    assert!(warnings("").contains("has no effect when not running in server mode"));
    assert!(
        warnings("server = true\nbootstrap = true").contains("this server leads and votes until others do")
    );
    assert!(!warnings("server = true").contains("read_replica"));
}

#[test]
fn an_agent_and_its_services_are_in_one_partition() {
    let text = |more: &str| format!("{BASE}partition = \"Team\"\n{more}");
    let own = "service { name = \"a\" namespace = \"shop\" }\ncheck { name = \"c\" ttl = \"9s\" }";
    let c = built(&[&text(own)], &[]);
    assert_eq!(c.node.tenancy, Tenancy::new("team", ""));
    assert_eq!(
        (&c.services[0].tenancy, &c.checks[0].tenancy),
        (&Tenancy::new("team", "shop"), &c.node.tenancy)
    );
    assert_eq!(built(&[BASE], &["-partition", "team"]).node.tenancy, c.node.tenancy);

    let other = refused(&[&text("service { name = \"a\" partition = \"other\" }")], &[]);
    assert!(other.contains("partition of \"a\": \"other\" is not that of this agent, \"team\""), "{other}");
    let server = text("server = true");
    let server = build(&sources(&[&server], &[]), &machine()).unwrap();
    assert!(server.config.node.tenancy.is_default());
    assert!(server.warnings.join("\n").contains("servers are in the default partition"));
}

#[test]
fn sources_override_in_order() {
    let c = built(
        &[
            BASE,
            "log_level = \"a\"\nretry_join = [\"f\"]\nnode_meta { a = \"1\" b = \"1\" }",
            "node_meta { b = \"2\" }",
        ],
        &["-log-level", "b", "-retry-join", "g", "-hcl", "log_level = \"c\""],
    );
    assert_eq!(c.log.level, "c");
    assert_eq!(c.join.lan, ["g", "f"]);
    assert_eq!(c.node.meta["b"], "2");
    assert_eq!(c.node.meta["a"], "1");
}

#[test]
fn received_settings_rank_below_local_ones() {
    let text = |s: &str| Value::Text(Str::new(s));
    let received = [
        ("acl.enabled", Value::Bool(true)),
        ("acl.tokens.agent", text("received")),
        ("retry_join", Value::List(vec![text("10.0.0.1:8301")])),
        ("tls.internal_rpc.verify_server_hostname", Value::Bool(true)),
        ("tls.internal_rpc.tls_cipher_suites", text("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256")),
    ];
    let over = |local: &str, args: &[&str]| {
        build_over(&received, &sources(&[BASE, local], args), &machine()).unwrap().config
    };
    let c = over("", &[]);
    assert!(c.acl.enabled && c.tls.verify_server_hostname && c.tls.internal_rpc.cipher_suites.len() == 1);
    let local = r#"acl { tokens { agent = "own" } }
        tls { defaults { verify_server_hostname = false } internal_rpc { tls_min_version = "TLSv1_3" } }"#;
    let c = over(local, &["-retry-join", "a"]);
    assert!(c.acl.enabled && !c.tls.verify_server_hostname && c.tls.internal_rpc.cipher_suites.is_empty());
    assert_eq!(c.acl.tokens.agent.expose(), "own");
    assert_eq!(c.join.lan, ["a", "10.0.0.1:8301"]);
}

#[test]
fn weak_auto_config_authorization_is_warned_of() {
    let warnings = |more: &str| {
        let server = r#"server = true tls { defaults { cert_file = "c" } }"#;
        let text =
            format!("{server} auto_config {{ authorization {{ enabled = true static {{ {more} }} }} }}");
        build(&sources(&[BASE, &text], &[]), &machine()).unwrap().warnings.join("\n")
    };
    assert!(!warnings(r#"claim_assertions = ["value.a == ${node}"]"#).contains("auto_config"));
    let weak = warnings(r#"allow_reuse = false clock_skew_leeway = "x""#);
    assert!(weak.contains("allow_reuse = false has no effect") && weak.contains("do not check ${node}"));
}

#[test]
fn reload_report_names_what_needs_a_restart() {
    let old = built(&[BASE, "log_level = \"INFO\"\nports { http = 1 }"], &[]);
    let new = built(
        &[
            BASE,
            "log_level = \"WARN\"\nports { http = 2 }\nservice { name = \"a\" }\ndns_config { only_passing = true }",
        ],
        &[],
    );
    let report = crate::diff(&old, &new);
    assert_eq!(report.needs_restart, ["ports.http"]);
    assert_eq!(report.applied, ["dns_config.only_passing", "log_level", "services"]);
}

#[test]
fn values_are_collected() {
    let e = refused(&[BASE, "max_query_time = \"x\"\ncheck_update_interval = \"1d\""], &[]);
    assert!(e.starts_with("2 errors occurred:\n\t* "), "{e}");
    assert!(e.contains("max_query_time: invalid duration: \"x\": "), "{e}");
    assert_eq!(refused(&[], &[]), "No private IPv4 address found");
    assert!(refused(&["a {"], &[]).starts_with("failed to parse 0.hcl: At 1:4: "));
}

#[test]
fn secrets_do_not_reach_debug_output() {
    let c = built(
        &[
            BASE,
            "encrypt = \"AAECAwQFBgcICQoLDA0ODw==\"\nacl { tokens { default = \"sesame\" } }\nservice { name = \"a\" token = \"sesame\" }",
        ],
        &[],
    );
    for text in [format!("{c:?}"), crate::debug_config(&c).to_string()] {
        assert!(!text.contains("sesame") && !text.contains("AAECAwQ"), "{text}");
    }
}

#[test]
fn definitions_are_shown_without_credentials() {
    let check = r#"check { name = "c" interval = "9s" token = "sesame" http = "http://u:sesame@a/"
        body = "sesame" header { A = ["sesame"] } args = ["probe", "sesame"] }"#;
    let sidecar = r#"sidecar_service { token = "sesame" proxy { config { a = "sesame" } } }"#;
    let service = format!("service {{ name = \"web\" port = 80 {check} connect {{ {sidecar} }} }}");
    let jwks = r#"auto_config { authorization { static { jwks_url = "https://a/?key=sesame" } } }"#;
    let dns = r#"acl { tokens { dns = "sesame" } }"#;
    let shown = crate::debug_config(&built(&[BASE, check, &service, jwks, dns], &[]));
    assert!(!shown.to_string().contains("sesame"), "{shown}");
    for (pointer, value) in [
        ("/Checks/0/ScriptArgs/0", "probe"),
        ("/Services/0/Checks/0/Interval", "9s"),
        ("/Services/0/Connect/SidecarService/Token", "hidden"),
        ("/ACLTokens/ACLDNSToken", "hidden"),
        ("/ACLTokens/DNSToken", "hidden"),
    ] {
        assert_eq!(shown.pointer(pointer).unwrap(), value, "{pointer}");
    }
}

#[test]
fn empty_and_unknown_values_mean_what_they_do_in_consul() {
    let text = r#"protocol = 0 default_intention_policy = "Allow" ui_config { content_path = "" }
        limits { request_limits { mode = "" } } service { name = "a" kind = "b" }"#;
    let c = built(&[BASE, text], &[]);
    assert_eq!(crate::startup::check(&c), Ok(()));
    assert_eq!(c.connect.default_intention_policy, "deny");
    assert_eq!(c.ui.content_path, "/ui/");
    assert_eq!(c.services[0].kind, "");
}

#[test]
fn a_tolerated_mistake_logs_a_warning() {
    for (setting, warning) in [
        (r#"default_intention_policy = "Allow""#, "treated as \"deny\""),
        (r#"service { name = "a" kind = "b" }"#, "unknown kind"),
        (r#"service { name = "a" connect { native = true } }"#, "needs a port"),
        (r#"check { name = "c" interval = "9s" tcp = "a:1" args = ["b"] }"#, "args is ignored"),
        (r#"connect { ca_provider = "vault" }"#, "ignored on a client"),
        (r#"server = true raft_snapshot_interval = "1ms""#, "at least 5ms"),
        (r#"service { name = "a" proxy { upstreams { local_bind_socket_mode = "" } } }"#, "socket_mode"),
        (r#"telemetry { metrics_prefix = "a/b" prometheus_retention_time = "1h" }"#, "for Prometheus"),
        (r#"auto_config { authorization { static { clock_skew_leeway = "5" } } }"#, "invalid duration"),
    ] {
        let warnings = build(&sources(&[BASE, setting], &[]), &machine()).unwrap().warnings;
        assert!(warnings.iter().any(|w| w.contains(warning)), "{setting}: {warnings:?}");
    }
}

/// Collects the paths of all settings that remain after deprecated keys are rewritten.
fn paths(fields: &[Field], prefix: &str, out: &mut Vec<String>) {
    for f in fields.iter().filter(|f| !matches!(f.rule, Rule::Fixed | Rule::Enterprise)) {
        let name = if prefix.is_empty() { f.name.to_owned() } else { format!("{prefix}.{}", f.name) };
        match f.kind {
            Kind::Stanza(inner) => paths(inner, &name, out),
            _ => out.push(name),
        }
    }
}

#[test]
fn every_key_is_read_or_listed_as_ineffective() {
    let text = format!("{BASE}server = true\n");
    let merged = merge_sources(&sources(&[&text], &[]), &mut Vec::new()).unwrap();
    let r = Reader::new(&merged);
    parts::config(&r, r.settings().clone().into(), &machine(), false).unwrap();
    let read = r.paths_read();
    let rewritten = |p: &str| deprecated::is_old(p) || p.starts_with("service.") || p.starts_with("check.");
    let silent = |p: &str| schema::NO_EFFECT_YET.iter().any(|n| p == *n || p.starts_with(&format!("{n}.")));
    let mut all = Vec::new();
    for top in schema::TOP.iter().filter(|f| !matches!(f.name, "service" | "check")) {
        paths(std::slice::from_ref(top), "", &mut all);
    }
    let unread: Vec<&String> =
        all.iter().filter(|p| !read.contains(*p) && !rewritten(p) && !silent(p)).collect();
    assert!(unread.is_empty(), "{unread:?}");
}

#[test]
fn curves_are_inherited_and_keep_their_order() {
    let text = r#"tls {
        defaults { tls_ecdh_curves = "P-384, P-521,X25519,P-384" }
        grpc { tls_ecdh_curves = "P-256" }
        https { tls_ecdh_curves = "" }
    }"#;
    let tls = built(&[BASE, text], &[]).tls;
    assert_eq!(tls.internal_rpc.ecdh_curves, ["P-384", "X25519"]);
    assert_eq!(tls.grpc.ecdh_curves, ["P-256"]);
    assert!(tls.https.ecdh_curves.is_empty());
}

#[test]
fn a_bad_value_of_a_newer_consul_key_names_the_key() {
    for (key, value) in [
        ("disable_kv_key_validation", r#""perhaps""#),
        ("feature_gates.bootstrap", r#"{ "localized-dns" = "on" }"#),
        ("http_config.idle_timeout", r#""-1s""#),
        ("http_config.read_header_timeout", r#""10""#),
        ("http_config.read_timeout", r#""soon""#),
        ("http_config.write_timeout", "[]"),
        ("limits.grpc_max_conns_per_client", r#""many""#),
        ("limits.http_max_request_body_size", "-1"),
        ("telemetry.certificate.cache_duration", r#""5""#),
        ("telemetry.certificate.warning_threshold_days", "-1"),
        ("tls.defaults.tls_ecdh_curves", r#""X25519MLKEM768""#),
        ("tls.grpc.tls_ecdh_curves", r#""X25519,P256""#),
        ("tls.https.tls_ecdh_curves", r#"",""#),
        ("tls.internal_rpc.tls_ecdh_curves", r#""P-521""#),
    ] {
        let (blocks, name) = key.rsplit_once('.').unwrap_or(("", key));
        let blocks = blocks.rsplit_terminator('.');
        let text = blocks.fold(format!("{name} = {value}"), |inner, block| format!("{block} {{ {inner} }}"));
        let error = refused(&[BASE, &text], &[]);
        assert!(error.contains(key) && !error.contains("invalid config key"), "{text}: {error}");
    }
}

#[test]
fn a_setting_without_effect_logs_one_warning() {
    for (setting, name) in [
        ("segment_limit = 8", "segment_limit"),
        ("ports { proxy_min_port = 20001 }", "ports.proxy_min_port"),
        ("ports { proxy_max_port = 30000 }", "ports.proxy_max_port"),
        ("enable_central_service_config = false", "enable_central_service_config"),
        ("disable_update_check = false", "disable_update_check"),
        (r#"feature_gates { bootstrap = { "localized-dns" = true } }"#, "feature_gates"),
        (r#"telemetry { certificate { cache_duration = "5m" } }"#, "telemetry.certificate.cache_duration"),
        (
            r#"tls { defaults { tls_ecdh_curves = "X25519MLKEM768,X25519" } }"#,
            "tls.defaults.tls_ecdh_curves: Praetor does not support X25519MLKEM768, and uses only X25519",
        ),
        ("ae_interval = \"5s\"", "ae_interval"),
        ("peering { test_allow_peer_registrations = true }", "peering.test_allow_peer_registrations"),
        ("tls { defaults { tls_min_version = \"TLSv1_0\" } }", "tls.defaults.tls_min_version"),
        (
            "tls { https { tls_cipher_suites = \"TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256\" } }",
            "CBC",
        ),
        (
            "service { name = \"a\" port = 1 connect { sidecar_service { proxy { expose { port = 2 } } } } }",
            "expose.port",
        ),
        ("retry_join = [\"provider=k8s labels=a\"]", "retry_join: provider=k8s: the key labels"),
    ] {
        let warnings = build(&sources(&[BASE, setting], &[]), &machine()).unwrap().warnings;
        assert_eq!(warnings.iter().filter(|w| w.contains(name)).count(), 1, "{setting}: {warnings:?}");
    }
}

proptest! {
    #[test]
    fn any_file_is_built_or_refused(text in "[a-z_]{3,14} ?[={] ?[a-z0-9\"\\[\\]{}= ]{0,40}\n?") {
        let _ = build(&sources(&[BASE, &text], &[]), &machine());
    }
}
