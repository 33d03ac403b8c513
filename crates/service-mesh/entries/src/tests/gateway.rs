//! Gateways, with their routes and certificates.

use super::*;

#[test]
fn gateways() {
    let gw = |fields: Value| entry("ingress-gateway", fields);
    let listener = |fields: Value| gw(json!({"Listeners": [fields]}));
    let service = |protocol: &str, fields: Value| {
        listener(json!({"Port": 1, "Protocol": protocol, "Services": fields}))
    };
    let tgw = |list: Value| entry("terminating-gateway", json!({"Services": list}));
    let exports = |list: Value| json!({"Kind": "exported-services", "Name": "default", "Services": list});
    let consumer = |fields: Value| exports(json!([{"Name": "a", "Consumers": [fields]}]));
    check(vec![
        (json!({"Kind": "ingress-gateway"}), "Name is required"),
        (
            gw(
                json!({"Listeners": [{"Port": 1, "Services": [{"Name": "a"}]}, {"Port": 1, "Services": [{"Name": "b"}]}]}),
            ),
            "port 1 declared on two listeners",
        ),
        (
            listener(json!({"Port": 0, "Services": [{"Name": "a"}]})),
            "listener port 0 not in the range 1-65535",
        ),
        (
            service("x", json!([{"Name": "a"}])),
            "protocol must be 'tcp', 'http', 'http2', or 'grpc'. 'x' is an unsupported protocol",
        ),
        (service("tcp", json!([])), "No service declared for listener with port 1"),
        (
            service("tcp", json!([{"Name": "a"}, {"Name": "b"}])),
            "Multiple services per listener are only supported for L7 protocols, 'http', 'grpc' and 'http2' (listener on port 1)",
        ),
        (
            service("tcp", json!([{"Name": "*"}])),
            "Wildcard service name is only valid for protocol = 'http' (listener on port 1)",
        ),
        (
            service("tcp", json!([{"Name": "a", "Hosts": ["x.y"]}])),
            "Associating hosts to a service is not supported for the tcp protocol (listener on port 1)",
        ),
        (
            service("http", json!([{"Name": "*", "Hosts": ["x.y"]}])),
            "Associating hosts to a wildcard service is not supported (listener on port 1)",
        ),
        (service("http", json!([{"Name": ""}])), "Service name cannot be blank (listener on port 1)"),
        (
            service("http", json!([{"Name": "a"}, {"Name": "a"}])),
            "Service a cannot be added multiple times (listener on port 1)",
        ),
        (
            service("http", json!([{"Name": "a"}, {"Name": "a", "Namespace": "default"}])),
            "Service default/a cannot be added multiple times (listener on port 1)",
        ),
        (
            service("http", json!([{"Name": "a", "Namespace": "*"}])),
            "Namespace of service \"a\" must be an exact name, not \"*\"",
        ),
        (
            tgw(json!([{"Name": "a", "Partition": "*"}])),
            "Partition of service \"a\" must be an exact name, not \"*\"",
        ),
        (
            service("http", json!([{"Name": "a", "Hosts": ["a.b", "a.b"]}])),
            "Hosts must be unique within a specific listener (listener on port 1)",
        ),
        (
            service("http", json!([{"Name": "a", "Hosts": ["a.*.b"]}])),
            "Host \"a.*.b\" is not valid, a wildcard specifier is only allowed as the leftmost label",
        ),
        (
            service("http", json!([{"Name": "a", "Hosts": ["-a.b"]}])),
            "Host \"-a.b\" must be a valid DNS hostname",
        ),
        (
            gw(
                json!({"TLS": {"Enabled": true}, "Listeners": [{"Port": 1, "Protocol": "http", "Services": [{"Name": "a", "Hosts": ["*"]}]}]}),
            ),
            "Host '*' is not allowed when TLS is enabled, all hosts must be valid DNS records to add as a DNSSAN",
        ),
        (
            service("tcp", json!([{"Name": "a", "RequestHeaders": {"Add": {"a": "b"}}}])),
            "request headers only valid for http, http2 and grpc protocols (service \"a\" on listener on port 1)",
        ),
        (
            service("tcp", json!([{"Name": "a", "ResponseHeaders": {"Remove": ["a"]}}])),
            "response headers only valid for http, http2 and grpc protocols (service \"a\" on listener on port 1)",
        ),
        (
            service("tcp", json!([{"Name": "a", "PassiveHealthCheck": {"Interval": -1}}])),
            "passive health check interval cannot be negative",
        ),
        (
            gw(json!({"Defaults": {"PassiveHealthCheck": {"MaxEjectionPercent": 200}}})),
            "passive health check max_ejection_percent must be a percentage between 0 and 100",
        ),
        (
            listener(json!({"Port": 1, "TLS": {"SDS": {"CertResource": "c"}}})),
            "TLS.SDS.ClusterName is required if CertResource is set (listener on port 1)",
        ),
        (
            listener(json!({"Port": 1, "TLS": {"SDS": {"ClusterName": "c"}}})),
            "TLS.SDS.CertResource is required if ClusterName is set for listener (listener on port 1)",
        ),
        (
            service("http", json!([{"Name": "a", "TLS": {"SDS": {"ClusterName": "c"}}}])),
            "TLS.SDS.CertResource is required if ClusterName is set for service (service \"a\" on listener on port 1)",
        ),
        (
            gw(json!({"TLS": {"TLSMinVersion": "x"}})),
            "no matching TLS version found for x, please specify one of [TLS_AUTO, TLSv1_0, TLSv1_1, TLSv1_2, TLSv1_3]",
        ),
        (
            gw(json!({"TLS": {"TLSMinVersion": "TLSv1_3", "TLSMaxVersion": "TLSv1_2"}})),
            "configuring max version TLSv1_2 less than the configured min version TLSv1_3 is invalid",
        ),
        (tgw(json!([{"Name": ""}])), "Service name cannot be blank."),
        (
            tgw(json!([{"Name": "a"}, {"Name": "a"}])),
            "Service \"a\" was specified more than once within a namespace",
        ),
        (
            tgw(json!([{"Name": "a", "CertFile": "x"}])),
            "Service \"a\" must have a CertFile, CAFile, and KeyFile specified for TLS origination",
        ),
        (json!({"Kind": "exported-services", "Name": "x"}), "exported-services Name must be \"default\""),
        (exports(json!([{"Consumers": [{"Peer": "p"}]}])), "Services[0]: service name cannot be empty"),
        (exports(json!([{"Name": "a"}])), "Services[0]: must have at least one consumer"),
        (
            consumer(json!({"Peer": "*"})),
            "Services[0].Consumers[0]: exporting to all peers (wildcard) is not supported",
        ),
        (
            consumer(json!({"Peer": "p", "Partition": "q"})),
            "Services[0].Consumers[0]: must define at most one of Peer, Partition, or SamenessGroup",
        ),
        (entry("bound-api-gateway", json!({})), "Permission denied: only writeable by controller"),
    ]);
    read(&consumer(json!({}))).unwrap();
}

#[test]
fn api_gateways_and_their_routes() {
    let gw = |list: Value| entry("api-gateway", json!({"Listeners": list}));
    let listener = |fields: Value| {
        let mut v = json!({"Name": "l", "Port": 80, "Protocol": "http"});
        v.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        gw(json!([v]))
    };
    let rule = |fields: Value| entry("http-route", json!({"Rules": [{"Matches": [fields]}]}));
    check(vec![
        (entry("api-gateway", json!({})), "api gateway must have at least one listener"),
        (
            gw(json!([{"Name": "a b", "Port": 80, "Protocol": "http"}])),
            "listener name \"a b\" is invalid, must be at least 1 character and contain only letters, numbers, or dashes",
        ),
        (
            gw(
                json!([{"Name": "l", "Port": 80, "Protocol": "http"}, {"Name": "l", "Port": 81, "Protocol": "http"}]),
            ),
            "found multiple listeners with the name \"l\"",
        ),
        (
            gw(
                json!([{"Name": "a", "Port": 80, "Protocol": "http"}, {"Name": "b", "Port": 80, "Protocol": "tcp"}]),
            ),
            "listeners \"a\" and \"b\" cannot be merged",
        ),
        (
            listener(json!({"Protocol": "x"})),
            "unsupported listener protocol \"x\", must be one of 'tcp', or 'http'",
        ),
        (
            listener(json!({"Protocol": "tcp", "Hostname": "a.b"})),
            "hostname specification is not supported when using TCP",
        ),
        (listener(json!({"Port": 0})), "listener port 0 not in the range 1-65535"),
        (
            listener(json!({"Hostname": "a.*"})),
            "host \"a.*\" is not valid, a wildcard specifier is only allowed as the left-most label",
        ),
        (listener(json!({"Hostname": "a..b"})), "host \"a..b\" must be a valid DNS hostname"),
        (
            listener(json!({"TLS": {"Certificates": [{"Kind": "x", "Name": "c"}]}})),
            "unsupported certificate kind: \"x\", must be 'file-system-certificate' or 'inline-certificate'",
        ),
        (listener(json!({"TLS": {"Certificates": [{}]}})), "certificate reference must have a name"),
        (
            json!({"Kind": "api-gateway", "Listeners": [{"Name": "l", "Port": 80, "Protocol": "http"}]}),
            "Name is required",
        ),
        (entry("http-route", json!({"Hostnames": ["*.a"]})), "host \"*.a\" must not be a wildcard"),
        (entry("http-route", json!({"Hostnames": ["a b"]})), "host \"a b\" must be a valid DNS hostname"),
        (
            entry("http-route", json!({"Parents": [{"Kind": "bogus", "Name": "x"}]})),
            "unsupported parent kind: \"bogus\", must be 'api-gateway'",
        ),
        (
            entry("http-route", json!({"Parents": [{"Name": "x"}, {"Name": "x"}]})),
            "route parents must be unique",
        ),
        (rule(json!({"Method": "B!"})), "Rule[0], Match[0], Method contains an invalid method \"B!\""),
        (
            rule(json!({"Path": {"Match": "bogus", "Value": "/"}})),
            "Rule[0], Match[0], Path, match type should be one of exact, prefix, or regex",
        ),
        (
            rule(json!({"Path": {"Match": "prefix", "Value": "x"}})),
            "Rule[0], Match[0], Path, prefix type match doesn't start with '/': \"x\"",
        ),
        (
            rule(json!({"Headers": [{"Match": "exact"}]})),
            "Rule[0], Match[0], Headers[0], missing required Name field",
        ),
        (
            rule(json!({"Headers": [{"Name": "a", "Match": "x"}]})),
            "Rule[0], Match[0], Headers[0], match type should be one of present, exact, prefix, suffix, or regex",
        ),
        (
            rule(json!({"Query": [{"Match": "exact"}]})),
            "Rule[0], Match[0], Query[0], missing required Name field",
        ),
        (
            rule(json!({"Query": [{"Name": "a", "Match": "prefix"}]})),
            "Rule[0], Match[0], Query[0], match type should be one of present, exact, or regex",
        ),
        (
            entry("tcp-route", json!({"Services": [{"Name": "a"}, {"Name": "b"}]})),
            "tcp-route currently only supports one service",
        ),
        (json!({"Kind": "tcp-route"}), "Name is required"),
        (json!({"Kind": "file-system-certificate"}), "Name is required"),
    ]);
    let ok = read(&entry(
        "http-route",
        json!({"Parents": [{"Name": "g"}], "Status": {"Conditions": [{"Type": "Accepted"}]},
        "Rules": [{"Matches": [{"Method": "get"}], "Services": [{"Name": "a", "Weight": -1}]}]}),
    ))
    .unwrap();
    let EntryBody::HttpRoute(b) = &ok.body else { panic!("another kind") };
    assert_eq!((b.parents[0].kind.as_str(), b.status.conditions.len()), ("api-gateway", 0));
    let m = &b.rules[0].matches[0];
    assert_eq!((m.method.as_str(), m.path.matching.as_str(), m.path.value.as_str()), ("GET", "prefix", "/"));
    assert_eq!(b.rules[0].services[0].weight, 1);
}

#[test]
fn certificates_need_both_halves() {
    let cert = |certificate: &str, key: &str| {
        entry("inline-certificate", json!({"Certificate": certificate, "PrivateKey": key}))
    };
    check(vec![
        (cert("x", "y"), "failed to parse private key PEM"),
        (
            cert("x", "-----BEGIN X-----\nAAAA\n-----END X-----\n"),
            "failed to parse private key: unsupported or malformed key",
        ),
    ]);
}

#[test]
fn sameness_groups() {
    let group = |members: Value| entry("sameness-group", json!({"Namespace": "shop", "Members": members}));
    let many: Vec<_> = (0..65).map(|n| json!({"Peer": format!("p{n}")})).collect();
    let one = "Members[0]: exactly one of Partition and Peer is required";
    check(vec![
        (group(json!([])), "At least one member is required"),
        (group(json!(many)), "Members exceeds maximum element count 64"),
        (group(json!([{}])), one),
        (group(json!([{"Peer": "a", "Partition": "b"}])), one),
        (group(json!([{"Partition": "*"}])), "Members[0]: wildcard character '*' cannot be used"),
        (group(json!([{"Peer": "a"}, {"Peer": "A"}])), "Members[1] lists \"A\" more than once"),
    ]);
    let stored = read(&group(json!([{"Partition": "a"}, {"Peer": "a"}]))).unwrap();
    assert_eq!((stored.tenancy.namespace(), stored.format()), ("default", 3));
}

#[test]
fn a_reference_may_name_another_namespace_of_its_partition() {
    let route = |parent: Value| entry("http-route", json!({"Namespace": "shop", "Parents": [parent]}));
    let gateway = |certificate: Value| {
        let listener =
            json!({"Name": "l", "Port": 1, "Protocol": "tcp", "TLS": {"Certificates": [certificate]}});
        entry("api-gateway", json!({"Namespace": "shop", "Listeners": [listener]}))
    };
    for entry in [&route as &dyn Fn(Value) -> Value, &gateway] {
        let own = read(&entry(json!({"Name": "x", "namespace": "Shop", "Partition": "default"}))).unwrap();
        assert_eq!(own, read(&entry(json!({"Name": "x"}))).unwrap());
        let other = read(&entry(json!({"Name": "x", "Namespace": "default"}))).unwrap();
        assert_eq!((own.format(), other.format()), (1, 3));
        let bytes = types::codec::encode(&other).unwrap();
        assert_eq!(types::codec::decode::<types::entry::ConfigEntry>(&bytes).unwrap(), other);
        let error = read(&entry(json!({"Name": "x", "Partition": "far"}))).unwrap_err().to_string();
        assert!(error.ends_with("Partition \"far\" is not supported, only the entry's own"), "{error}");
    }
}

#[test]
fn policies_of_api_gateways() {
    let listener = |name: &str, port: u16, fields: Value| {
        let mut out = json!({"Name": name, "Port": port, "Protocol": "http"});
        out.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        out
    };
    let one = |fields: Value| entry("api-gateway", json!({"Listeners": [listener("a", 443, fields)]}));
    let two = |fields: Value, port: u16| {
        entry(
            "api-gateway",
            json!({"Listeners": [listener("a", 443, fields), listener("b", port, json!({}))]}),
        )
    };
    let tls = |key: &str, value: Value| json!({"TLS": {"Certificates": [{"Name": "c"}], key: value}});
    let rule = |fields: Value| entry("http-route", json!({"Rules": [fields]}));
    let filters = |fields: Value| rule(json!({"Filters": fields, "Services": [{"Name": "web"}]}));
    let of_service = |fields: Value| rule(json!({"Services": [{"Name": "web", "Filters": fields}]}));
    let names = |names: Value| entry("tcp-route", json!({"ServerNames": names}));
    let jwt = json!({"JWT": {"Providers": [{"Name": "idp"}]}});
    let no_path = json!({"JWT": {"Providers": [{"Name": "idp", "VerifyClaims": [{"Value": "v"}]}]}});
    let respond = json!({"DirectResponse": {"Status": 204}});
    let query = json!({"Query": [{"Name": "q", "Match": "present", "Invert": true}]});
    let regex = json!({"Path": {"Match": "regex", "Value": "/a", "CaseInsensitive": true}});
    for (value, start) in [
        (one(json!({"Protocol": "tcp", "Default": jwt})), "Listeners[0].Default.JWT needs the protocol http"),
        (one(json!({"Override": no_path})), "Listeners[0].Override.JWT.Providers[0].VerifyClaims[0].Path"),
        (one(json!({"TrustedHops": 17})), "Listeners[0].TrustedHops must be at most 16"),
        (one(json!({"TLS": {"Passthrough": true}})), "Listeners[0].TLS.Passthrough needs the protocol tcp"),
        (one(json!({"TLS": {"ClientCA": "x"}})), "Listeners[0].TLS.ClientCA needs Certificates"),
        (one(json!({"TLS": {"RedirectFrom": 80}})), "Listeners[0].TLS.RedirectFrom needs"),
        (one(tls("ClientCA", json!("x"))), "Listeners[0].TLS.ClientCA must consist of PEM certificates"),
        (
            one(tls("ClientCertificateOptional", json!(true))),
            "Listeners[0].TLS.ClientCertificateOptional needs",
        ),
        (one(tls("RedirectFrom", json!(443))), "Listeners[0].TLS.RedirectFrom must be a port"),
        (
            two(tls("RedirectFrom", json!(80)), 80),
            "Listeners[0].TLS.RedirectFrom 80 is used by listener \"b\"",
        ),
        (two(json!({"Override": jwt}), 443), "Listeners[0].Override differs from that of listener \"b\""),
        (of_service(jwt.clone()), "Rules[0].Services[0].Filters.JWT is only supported"),
        (of_service(json!({"HostRewrite": "h"})), "Rules[0].Services[0].Filters supports only"),
        (rule(json!({"Filters": jwt})), "Rules[0].Services is required"),
        (filters(respond.clone()), "Rules[0].Services cannot be set with"),
        (filters(json!({"JWT": {"Providers": [{}]}})), "Rules[0].Filters.JWT.Providers[0].Name is required"),
        (filters(json!({"Mirrors": [{"Percent": 5}]})), "Rules[0].Filters.Mirrors[0]"),
        (filters(json!({"Fault": {"At": "callee", "Abort": {"Status": 500}}})), "Rules[0].Filters.Fault.At"),
        (rule(json!({"Matches": [query]})), "Rules[0].Matches[0].Query[0].Invert"),
        (rule(json!({"Matches": [regex]})), "Rules[0].Matches[0].Path.CaseInsensitive"),
        (names(json!(["*"])), "ServerNames[0] \"*\" must be a DNS hostname"),
        (names(json!(["*.a", "*.A"])), "ServerNames[1] \"*.A\" occurs more than once"),
    ] {
        let found = read(&value).map(drop).unwrap_err().to_string();
        assert!(found.starts_with(start), "{value}: {found}");
    }
    read(&rule(json!({"Filters": respond}))).unwrap();
    // An empty `JWT` block, which Consul's clients send, must not raise the entry's storage format.
    // Otherwise older servers could not store the entry.
    assert_eq!(read(&of_service(json!({"JWT": {}}))).unwrap().format(), 1);
}

#[test]
fn access_and_external_services() {
    let listener = |protocol: &str, item: Value| {
        entry(
            "api-gateway",
            json!({"Listeners": [{"Name": "l", "Port": 1, "Protocol": protocol, "Access": [item]}]}),
        )
    };
    let route = |service: Value, external: Value| {
        entry("http-route", json!({"Rules": [{"Services": [service]}], "ExternalServices": external}))
    };
    let external = |fields: Value| route(json!({"Name": "a"}), json!([fields]));
    let cases = [
        (listener("http", json!({})), "Listeners[0].Access[0].Action must be set"),
        (
            listener("http", json!({"Action": "deny", "IPs": ["10.0.0.0/33"]})),
            "Listeners[0].Access[0].IPs[0]",
        ),
        (listener("http", json!({"Action": "allow", "JWT": {}})), "JWT.Providers must list providers"),
        (listener("http", json!({"Action": "deny", "Not": [{"Ports": [1]}]})), "do not apply at a gateway"),
        (listener("tcp", json!({"Action": "deny", "Hosts": ["a"]})), "a tcp listener supports only IPs"),
        (
            route(json!({"Name": "a", "Filters": {"Access": [{"Action": "deny"}]}}), json!([])),
            "set the others on the rule",
        ),
        (route(json!({"Name": "a", "Port": 65536}), json!([])), "must be between 1 and 65535"),
        (
            route(json!({"Name": "A", "Port": 1}), json!([{"Name": "a"}])),
            "does not apply to an external service",
        ),
        (
            route(json!({"Name": "a"}), json!([{"Name": "a"}, {"Name": "A"}])),
            "ExternalServices[1].Name \"A\" occurs",
        ),
        (
            external(json!({"Name": "a", "Addresses": ["[::1]:1", "::1:1"]})),
            "ExternalServices[0].Addresses[1]",
        ),
        (external(json!({"Name": "a", "Addresses": ["a:0"]})), "must be HOST:PORT"),
        (external(json!({"Name": "a", "TLS": {}})), "TLS needs SNI or SubjectAltNames"),
        (external(json!({"Name": "a", "TLS": {"SNI": "a", "CA": "x"}})), "TLS.CA must consist of PEM"),
        (external(json!({"Name": "a", "Unresolved": true, "HTTP2": true})), "Unresolved excludes"),
    ];
    for (value, expected) in cases {
        let found = read(&value).unwrap_err().to_string();
        assert!(found.contains(expected), "{value}: {found}");
    }
}

#[test]
fn the_fields_of_consul_2_are_validated() {
    let gateway = |tls: Value, listener: Value| {
        let listeners = json!([{"Name": "l", "Port": 1, "Protocol": "grpc", "TLS": listener}]);
        entry("api-gateway", json!({"TLS": tls, "Listeners": listeners}))
    };
    let service = |fields: Value| entry("tcp-route", json!({"Services": [fields]}));
    let sds = json!({"ClusterName": "c", "CertResource": "r"});
    check(vec![
        (
            gateway(json!({"SDS": {"CertResource": "r"}}), json!({})),
            "listener \"l\" needs both ClusterName and CertResource in its own or the gateway's TLS.SDS",
        ),
        (
            gateway(json!({}), json!({"SDS": sds, "Certificates": [{"Name": "c"}]})),
            "listener \"l\" cannot have both TLS.Certificates and TLS.SDS",
        ),
        (
            gateway(json!({"TLSMinVersion": "TLSv1_3"}), json!({"MaxVersion": "TLSv1_2"})),
            "configuring max version TLSv1_2 less than the configured min version TLSv1_3 is invalid",
        ),
        (
            service(json!({"Name": "a", "Limits": {"MaxConnections": -1}})),
            "max connections cannot be negative",
        ),
        (
            service(json!({"Name": "a", "TLS": {"SDS": {"ClusterName": "c"}}})),
            "Services: TLS.SDS.CertResource is required",
        ),
        (
            entry("service-defaults", json!({"MaxRequestHeadersKB": 8193})),
            "MaxRequestHeadersKB must be at most 8192",
        ),
        (
            json!({"Kind": "mesh", "TLS": {"Incoming": {"ECDHCurves": ["P-256", "P-256"]}}}),
            "error in incoming TLS configuration: ECDH curve P-256 is listed more than once",
        ),
    ]);
    let unset = read(&gateway(json!({"Enabled": false}), json!({"SDS": {}}))).unwrap();
    assert!(!unset.body.has_added_fields(), "an empty block needs no newer format");
    let limits = json!({"PassiveHealthCheck": {"ConsecutiveGatewayFailure": 3}});
    let partial = read(&service(json!({"Name": "a", "Limits": limits}))).unwrap();
    assert_eq!(crate::warnings(&partial).len(), 1);
}
