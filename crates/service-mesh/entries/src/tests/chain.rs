//! Routers, splitters and resolvers.

use super::*;

#[test]
fn routers_and_splitters() {
    let http = |fields: Value| entry("service-router", json!({"Routes": [{"Match": {"HTTP": fields}}]}));
    let to = |fields: Value| entry("service-router", json!({"Routes": [{}, {"Destination": fields}]}));
    let splits = |list: Value| entry("service-splitter", json!({"Splits": list}));
    check(vec![
        (json!({"Kind": "service-router"}), "Name is required"),
        (http(json!({"PathExact": "x"})), "Route[0] PathExact doesn't start with '/': \"x\""),
        (http(json!({"PathPrefix": "x"})), "Route[0] PathPrefix doesn't start with '/': \"x\""),
        (
            http(json!({"PathPrefix": "/x", "PathRegex": "y"})),
            "Route[0] should only contain at most one of PathExact, PathPrefix, or PathRegex",
        ),
        (http(json!({"Header": [{"Present": true}]})), "Route[0] Header[0] missing required Name field"),
        (
            http(json!({"Header": [{"Name": "a", "Exact": "1", "Prefix": "2"}]})),
            "Route[0] Header[0] should only contain one of Present, Exact, Prefix, Suffix, or Regex",
        ),
        (http(json!({"QueryParam": [{"Exact": "a"}]})), "Route[0] QueryParam[0] missing required Name field"),
        (
            http(json!({"QueryParam": [{"Name": "a"}]})),
            "Route[0] QueryParam[0] should only contain one of Present, Exact, or Regex",
        ),
        (http(json!({"Methods": ["BOGUS!"]})), "Route[0] Methods contains an invalid method \"BOGUS!\""),
        (http(json!({"Methods": ["GET", "get"]})), "Route[0] Methods contains \"GET\" more than once"),
        (
            to(json!({"PrefixRewrite": "/x"})),
            "Route[1] cannot make use of PrefixRewrite without configuring either PathExact or PathPrefix",
        ),
        (to(json!({"RetryOn": ["bogus"]})), "Route[1] contains an invalid retry condition: \"bogus\""),
        (json!({"Kind": "service-splitter", "Splits": [{"Weight": 100}]}), "Name is required"),
        (splits(json!([])), "no splits configured"),
        (splits(json!([{"Weight": 90}])), "the sum of all split weights must be 100, not 90.000000"),
        (
            splits(json!([{"Weight": 150}, {"Weight": -50, "Service": "b"}])),
            "split weight must be between 0 and 100, not 150.000000",
        ),
        (
            splits(json!([{"Weight": 50}, {"Weight": 50, "Service": "x"}])),
            "split destination occurs more than once: service=\"x\", subset=\"\", namespace=\"\", partition=\"\"",
        ),
    ]);
    read(&splits(json!([{"Weight": 90.004}, {"Weight": 9.996, "Service": "b"}]))).unwrap();
}

#[test]
fn resolvers() {
    let r = |fields: Value| entry("service-resolver", fields);
    let redirect = |fields: Value| r(json!({"Redirect": fields}));
    let failover = |fields: Value| r(json!({"Failover": {"*": fields}}));
    let lb = |fields: Value| r(json!({"LoadBalancer": fields}));
    let hash = |fields: Value| lb(json!({"Policy": "maglev", "HashPolicies": [fields]}));
    check(vec![
        (json!({"Kind": "service-resolver"}), "Name is required"),
        (
            r(json!({"Subsets": {"BAD!": {}}})),
            "Subset \"BAD!\" is invalid: must be 63 characters or fewer, begin or end with lower case alphanumeric characters, and contain lower case alphanumeric characters or '-' in between",
        ),
        (r(json!({"DefaultSubset": "x"})), "DefaultSubset \"x\" is not a valid subset"),
        (
            r(json!({"Redirect": {"Service": "a"}, "Failover": {"*": {"Service": "b"}}})),
            "Redirect and Failover cannot both be set",
        ),
        (redirect(json!({})), "Redirect is empty"),
        (redirect(json!({"ServiceSubset": "v1"})), "Redirect.ServiceSubset defined without Redirect.Service"),
        (redirect(json!({"Namespace": "v1"})), "Redirect.Namespace defined without Redirect.Service"),
        (redirect(json!({"Partition": "v1"})), "Redirect.Partition defined without Redirect.Service"),
        (redirect(json!({"Peer": "v1"})), "Redirect.Peer defined without Redirect.Service"),
        (
            redirect(json!({"Service": "a", "Peer": "p", "ServiceSubset": "d"})),
            "Redirect.Peer cannot be set with Redirect.ServiceSubset",
        ),
        (
            redirect(json!({"Service": "a", "Peer": "p", "Partition": "d"})),
            "Redirect.Partition cannot be set with Redirect.Peer",
        ),
        (
            redirect(json!({"Service": "a", "Peer": "p", "Datacenter": "d"})),
            "Redirect.Peer cannot be set with Redirect.Datacenter",
        ),
        (
            redirect(json!({"SamenessGroup": "d", "Datacenter": "dc2"})),
            "Redirect.SamenessGroup cannot be set with Redirect.Datacenter",
        ),
        (
            redirect(json!({"Service": "x", "ServiceSubset": "v1"})),
            "Redirect.ServiceSubset \"v1\" is not a valid subset of \"x\"",
        ),
        (r(json!({"Failover": {"v1": {"Service": "b"}}})), "Bad Failover[\"v1\"]: not a valid subset subset"),
        (
            failover(json!({})),
            "Bad Failover[\"*\"]: one of Service, ServiceSubset, Namespace, Targets, SamenessGroup, or Datacenters is required",
        ),
        (
            failover(json!({"ServiceSubset": "v1"})),
            "Bad Failover[\"*\"].ServiceSubset \"v1\" is not a valid subset of \"x\"",
        ),
        (
            failover(json!({"Targets": [{"Service": "a"}], "Datacenters": ["d"]})),
            "Bad Failover[\"*\"]: Targets cannot be set with Datacenters",
        ),
        (
            failover(json!({"Targets": [{"Service": "a"}], "ServiceSubset": "d"})),
            "Bad Failover[\"*\"]: Targets cannot be set with ServiceSubset",
        ),
        (
            failover(json!({"Targets": [{"Service": "a"}], "Service": "d"})),
            "Bad Failover[\"*\"]: Targets cannot be set with Service",
        ),
        (
            failover(json!({"Targets": [{"Peer": "p", "Datacenter": "d"}]})),
            "Bad Failover[\"*\"].Targets[0]: Peer cannot be set with Datacenter",
        ),
        (
            failover(json!({"Targets": [{"Peer": "p", "ServiceSubset": "d"}]})),
            "Bad Failover[\"*\"].Targets[0]: Peer cannot be set with ServiceSubset",
        ),
        (failover(json!({"Datacenters": [""]})), "Bad Failover[\"*\"].Datacenters: found empty datacenter"),
        (
            failover(json!({"Targets": [{"Peer": "p"}], "SamenessGroup": "g"})),
            "Bad Failover[\"*\"]: SamenessGroup cannot be set with Targets",
        ),
        (r(json!({"ConnectTimeout": "-1s"})), "Bad ConnectTimeout '-1s', must be >= 0"),
        (r(json!({"RequestTimeout": "-1s"})), "Bad RequestTimeout '-1s', must be >= 0"),
        (lb(json!({"Policy": "x"})), "Bad LoadBalancer policy: \"x\" is not supported"),
        (
            lb(json!({"Policy": "random", "RingHashConfig": {"MinimumRingSize": 1}})),
            "Bad LoadBalancer configuration. RingHashConfig specified for incompatible load balancing policy \"random\"",
        ),
        (
            lb(json!({"Policy": "random", "LeastRequestConfig": {"ChoiceCount": 1}})),
            "Bad LoadBalancer configuration. LeastRequestConfig specified for incompatible load balancing policy \"random\"",
        ),
        (
            lb(json!({"Policy": "random", "HashPolicies": [{"Field": "header", "FieldValue": "x"}]})),
            "Bad LoadBalancer configuration: HashPolicies specified for non-hash-based Policy: \"random\"",
        ),
        (
            hash(json!({"Field": "bogus", "FieldValue": "x"})),
            "Bad LoadBalancer HashPolicy[0]: \"bogus\" is not a supported field",
        ),
        (
            hash(json!({"Field": "header", "SourceIP": true})),
            "Bad LoadBalancer HashPolicy[0]: A single hash policy cannot hash both a source address and a \"header\"",
        ),
        (
            hash(json!({"FieldValue": "x", "SourceIP": true})),
            "Bad LoadBalancer HashPolicy[0]: A FieldValue cannot be specified when hashing SourceIP",
        ),
        (
            hash(json!({"Field": "header"})),
            "Bad LoadBalancer HashPolicy[0]: Field \"header\" was specified without a FieldValue",
        ),
        (
            hash(json!({"FieldValue": "x"})),
            "Bad LoadBalancer HashPolicy[0]: FieldValue requires a Field to apply to",
        ),
        (
            hash(json!({"Field": "header", "FieldValue": "x", "CookieConfig": {}})),
            "Bad LoadBalancer HashPolicy[0]: cookie_config provided for \"header\"",
        ),
        (
            hash(
                json!({"Field": "cookie", "FieldValue": "x", "CookieConfig": {"Session": true, "TTL": "1s"}}),
            ),
            "Bad LoadBalancer HashPolicy[0]: a session cookie cannot have an associated TTL",
        ),
    ]);
    let text = read(&r(json!({"Subsets": {"v1": {"Filter": "(("}}}))).unwrap_err().to_string();
    assert!(text.starts_with("Filter for subset \"v1\" is not a valid expression: 1:3"), "{text}");
    read(&redirect(json!({"Service": "x"}))).unwrap();
}

#[test]
fn route_policies_are_refused_by_path() {
    let abort = json!({"Status": 503});
    let fixed = json!({"Status": 200});
    let origins = json!([{"Exact": "*"}]);
    let cases = [
        (json!({"Fault": {}}), "Fault.Delay or Abort is required"),
        (json!({"Fault": {"Delay": {"Fixed": "1us"}}}), "Fault.Delay.Fixed must be"),
        (json!({"Fault": {"Delay": {"Fixed": "1s", "Percent": -1}}}), "Fault.Delay.Percent must be"),
        (json!({"Fault": {"Abort": {"Status": 600}}}), "Fault.Abort.Status must be"),
        (json!({"Fault": {"Abort": {"GRPCStatus": "14"}}}), "Fault.Abort.GRPCStatus \"14\" is not"),
        (json!({"Fault": {"Abort": {"Status": 500, "GRPCStatus": "OK"}}}), "Fault.Abort.Status cannot"),
        (json!({"Fault": {"Abort": abort, "At": "both"}}), "Fault.At must be"),
        (
            json!({"Fault": {"Abort": abort, "At": "callee"}, "Service": "y"}),
            "Fault.At can be \"callee\" only",
        ),
        (json!({"Mirrors": [{}]}), "Mirrors[0] needs"),
        (json!({"Mirrors": [{"Service": "y", "Percent": 101}]}), "Mirrors[0].Percent must be"),
        (json!({"Mirrors": vec![json!({"Service": "y"}); 17]}), "Mirrors has more than 16"),
        (json!({"PerTryTimeout": "-1s"}), "PerTryTimeout must be"),
        (json!({"RetryOtherHosts": true, "NumRetries": 2}), "RetryOtherHosts needs"),
        (json!({"RetryOn": ["5xx"], "RetryBackOff": {}}), "RetryBackOff.BaseInterval must be"),
        (
            json!({"RetryOn": ["5xx"], "RetryBackOff": {"BaseInterval": "2s", "MaxInterval": "1s"}}),
            "RetryBackOff.MaxInterval",
        ),
        (json!({"HostRewrite": "a\nb"}), "HostRewrite must be"),
        (json!({"HostRewrite": "a", "RequestHeaders": {"Set": {"host": "b"}}}), "HostRewrite cannot"),
        (
            json!({"HostRewrite": "a", "Splits": [{"Weight": 100, "RequestHeaders": {"Set": {"Host": "b"}}}]}),
            "HostRewrite cannot",
        ),
        (json!({"PathRegexRewrite": {"Pattern": "("}}), "PathRegexRewrite.Pattern is not"),
        (
            json!({"PathRegexRewrite": {"Pattern": "(a)", "Substitution": "\\2"}}),
            "PathRegexRewrite.Substitution has",
        ),
        (json!({"Redirect": {}}), "Redirect must change"),
        (json!({"Redirect": {"Path": "/a", "Status": 304}}), "Redirect.Status must be"),
        (json!({"Redirect": {"Path": "/a", "PrefixRewrite": "/b"}}), "Redirect.Path cannot"),
        (json!({"Redirect": {"Host": "a:1", "Port": 2}}), "Redirect.Port cannot"),
        (
            json!({"Redirect": {"Path": "/a"}, "Service": "y"}),
            "Redirect cannot be combined with a destination",
        ),
        (json!({"DirectResponse": {}}), "DirectResponse.Status must be"),
        (json!({"DirectResponse": {"Status": 200, "Body": "x".repeat(4097)}}), "DirectResponse.Body exceeds"),
        (
            json!({"DirectResponse": fixed, "CORS": {"AllowOrigins": origins}}),
            "DirectResponse cannot be combined with CORS",
        ),
        (json!({"CORS": {}}), "CORS.AllowOrigins is required"),
        (json!({"CORS": {"AllowOrigins": [{"Exact": "a", "Prefix": "b"}]}}), "CORS.AllowOrigins[0] needs"),
        (json!({"CORS": {"AllowOrigins": origins, "AllowHeaders": ["a b"]}}), "CORS.AllowHeaders[0] is not"),
        (json!({"Splits": [{"Weight": 90}]}), "Splits: the sum"),
        (json!({"Splits": [{"Weight": 100}], "Service": "y"}), "Splits cannot"),
    ];
    let in_route = cases.map(|(to, why)| {
        (json!({"Routes": [{}, {"Destination": to}]}), format!("Routes[1].Destination.{why}"))
    });
    let at_callee = json!({"Destination": {"Fault": {"Abort": abort, "At": "callee"}}});
    let others = [
        (json!({"Unmatched": 99}), "Unmatched must be"),
        (json!({"Routes": [{"Match": {"Callers": [{}]}}]}), "Routes[0].Match.Callers[0] needs"),
        (json!({"Routes": vec![at_callee; 17]}), "Routes[16].Destination.Fault: more than 16"),
    ];
    for (fields, expected) in in_route.into_iter().chain(others.map(|(fields, why)| (fields, why.to_owned())))
    {
        let found = read(&entry("service-router", fields)).unwrap_err().to_string();
        assert!(found.starts_with(&expected), "expected {expected:?}, found {found:?}");
    }
}

#[test]
fn route_defaults_and_the_fault_extension_are_checked() {
    let fault =
        |arguments: Value| json!({"EnvoyExtensions": [{"Name": "praetor/fault", "Arguments": arguments}]});
    let global = |mut fields: Value| {
        fields["Name"] = "global".into();
        read(&entry("proxy-defaults", fields))
    };
    let delay = json!({"Fixed": "1s"});
    for (fields, expected) in [
        (json!({"RouteDefaults": {"RetryOn": ["never"]}}), "RouteDefaults.RetryOn[0] \"never\" is not"),
        (json!({"RouteDefaults": {"NumRetries": 2}}), "RouteDefaults.NumRetries needs"),
        (json!({"RouteDefaults": {"RequestTimeout": 5}}), "RouteDefaults.RequestTimeout must be"),
        (fault(Value::Null), "Arguments.Delay or Abort is required"),
        (fault(json!({"Delay": {"Fixd": "1s"}})), "Arguments.Delay.Fixd is not an argument"),
        (fault(json!({"Delay": delay, "At": "caller"})), "Arguments.At cannot"),
    ] {
        let found = global(fields).unwrap_err().to_string();
        assert!(found.contains(expected), "expected {expected:?}, found {found:?}");
    }
    global(fault(json!({"delay": [delay], "listener": "outbound"}))).unwrap();
    let mut tcp = entry("service-defaults", fault(json!({"Delay": delay})));
    tcp["Protocol"] = "tcp".into();
    assert!(read(&tcp).unwrap_err().to_string().contains("needs a service with protocol http"));
}
