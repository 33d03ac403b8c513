//! Providers against scripted responses, without sockets. The system tests cover the credential libraries and real HTTP.

use crate::{
    Host, Source, Targets,
    found::{ADDRESSES_MAX, Found, PAGES_MAX},
    gce,
    kubernetes::Pod,
};
use cloud_credentials::{Fetch, FetchError, FetchResponse, Request};
use config::auto_join::Query;
use parking_lot::Mutex;
use runtime::{BoxFuture, TestClock};
use serde_json::{Value, json};
use std::{collections::VecDeque, sync::Arc};

const STATIC_AWS: &str =
    "provider=aws region=eu-west-1 access_key_id=AKID secret_access_key=xyzzy tag_key=role tag_value=server";

/// Records requests and returns the scripted responses in order. Hangs once the responses run out.
#[derive(Default)]
struct Script {
    responses: Mutex<VecDeque<(u16, String)>>,
    requests: Mutex<Vec<Request>>,
}

impl Fetch for Script {
    fn fetch(&self, request: Request) -> BoxFuture<'_, Result<FetchResponse, FetchError>> {
        self.requests.lock().push(request);
        match self.responses.lock().pop_front() {
            Some((status, body)) => {
                Box::pin(async move { Ok(FetchResponse { status, body, ..FetchResponse::default() }) })
            }
            None => Box::pin(std::future::pending()),
        }
    }
}

impl Script {
    fn reply(&self, status: u16, body: impl Into<String>) -> &Self {
        self.responses.lock().push_back((status, body.into()));
        self
    }

    fn json(&self, body: &Value) -> &Self {
        self.reply(200, body.to_string())
    }

    fn urls(&self) -> Vec<String> {
        self.requests.lock().iter().map(|request| request.url.clone()).collect()
    }

    fn body(&self, request: usize) -> String {
        self.requests.lock()[request].body.clone()
    }
}

/// Returns a host with these environment variables, and the scripted responders for its web client and its metadata client.
fn host(variables: Value) -> (Host, Arc<Script>, Arc<Script>) {
    let (web, metadata) = (Arc::<Script>::default(), Arc::<Script>::default());
    let host = Host {
        variables: Arc::new(move |name| variables[name].as_str().map(str::to_owned)),
        web: web.clone(),
        metadata: metadata.clone(),
        clock: Arc::new(TestClock::at(0)),
        lookups: telemetry::Counter::noop(),
        failures: telemetry::Counter::noop(),
    };
    (host, web, metadata)
}

fn shown(addresses: impl IntoIterator<Item = crate::Address>) -> String {
    addresses.into_iter().map(|address| address.to_string()).collect::<Vec<_>>().join(" ")
}

async fn lookup(host: &Host, entry: &str) -> Result<String, String> {
    Source::new(entry).lookup(host).await.map(shown)
}

fn ec2_page(instances: std::ops::Range<u16>, token: &str) -> String {
    let instance = |n: u16| {
        let host = format!("{}.{}", n / 256, n % 256);
        format!(
            "<item><privateIpAddress>10.0.{host}</privateIpAddress><ipAddress>198.18.{host}</ipAddress>\
             <networkInterfaceSet><item><privateIpAddress>10.9.9.9</privateIpAddress><ipv6AddressesSet>\
             <item><ipv6Address>2001:db8::{n}</ipv6Address></item></ipv6AddressesSet></item></networkInterfaceSet></item>"
        )
    };
    format!(
        "<DescribeInstancesResponse xmlns=\"http://ec2.amazonaws.com/doc/2016-11-15/\"><reservationSet><item><instancesSet>\
         {}<item/></instancesSet></item></reservationSet><nextToken>{token}</nextToken></DescribeInstancesResponse>",
        instances.map(instance).collect::<String>()
    )
}

#[tokio::test(start_paused = true)]
async fn ec2_pages_are_read_for_each_address_type() {
    for (kind, addresses) in [
        ("private_v4", "10.0.0.1 10.0.0.2"),
        ("public_v4", "198.18.0.1 198.18.0.2"),
        ("public_v6", "2001:db8::1 2001:db8::2"),
    ] {
        let (host, web, _) = host(json!({}));
        web.reply(200, ec2_page(1..2, "a+b")).reply(200, ec2_page(0..0, "c")).reply(200, ec2_page(2..3, ""));
        assert_eq!(lookup(&host, &format!("{STATIC_AWS} addr_type={kind}")).await.unwrap(), addresses);
        assert_eq!(web.urls(), ["https://ec2.eu-west-1.amazonaws.com/"; 3]);
        let filters = "Filter.1.Name=tag%3Arole&Filter.1.Value.1=server&Filter.2.Name=instance-state-name&Filter.2.Value.1=running";
        assert!(web.body(1).ends_with(&format!("{filters}&NextToken=a%2Bb")), "{}", web.body(1));
    }
}

#[tokio::test(start_paused = true)]
async fn the_aws_region_and_role_come_from_metadata_without_a_proxy() {
    let keys = json!({"AccessKeyId": "ROLE", "SecretAccessKey": "s", "Token": "t"});
    let (instance, web, metadata) = host(json!({"HOME": "/nonexistent"}));
    // The first token request fails, as with IMDSv1.
    metadata.reply(403, "").reply(200, "cn-north-1").reply(200, "token").reply(200, "web").json(&keys);
    web.reply(200, ec2_page(1..2, ""));
    assert_eq!(lookup(&instance, "provider=aws tag_key=a tag_value=b").await.unwrap(), "10.0.0.1");
    assert_eq!(metadata.urls()[1], "http://169.254.169.254/latest/meta-data/placement/region");
    assert_eq!(web.urls(), ["https://ec2.cn-north-1.amazonaws.com.cn/"]);

    let (task, web, metadata) = host(json!({
        "HOME": "/nonexistent", "ECS_CONTAINER_METADATA_URI_V4": "http://task", "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI": "/keys",
    }));
    metadata.json(&json!({"TaskARN": "arn:aws:ecs:us-west-2:1:task/a"})).json(&keys);
    web.json(&json!({"taskArns": []}));
    assert_eq!(
        lookup(&task, "provider=aws service=ecs ecs_cluster=c tag_key=a tag_value=b").await.unwrap(),
        ""
    );
    assert_eq!(web.urls(), ["https://ecs.us-west-2.amazonaws.com/"]);
}

#[tokio::test(start_paused = true)]
async fn ecs_tasks_of_all_clusters_are_filtered_by_tag() {
    let task = |tag: &str, ip: &str| {
        let details =
            json!([{"name": "subnetId", "value": "10.9.9.9"}, {"name": "privateIPv4Address", "value": ip}]);
        json!({"tags": [{"key": "role", "value": tag}], "attachments": [{"details": details}]})
    };
    let (host, web, _) =
        host(json!({"AWS_ENDPOINT_URL": "http://all", "AWS_ENDPOINT_URL_ECS": "http://ecs"}));
    web.json(&json!({"clusterArns": ["a"], "nextToken": "2"})).json(&json!({"clusterArns": ["b"]}));
    web.json(&json!({"taskArns": ["1", "2"], "nextToken": "3"}));
    web.json(&json!({"tasks": [task("server", "10.0.0.1"), task("client", "10.0.0.2")]}))
        .json(&json!({"taskArns": []}));
    web.json(&json!({"taskArns": ["3"]})).json(&json!({"tasks": [task("server", "10.0.0.3")]}));
    assert_eq!(
        lookup(&host, &format!("{STATIC_AWS} service=ecs ecs_family=f")).await.unwrap(),
        "10.0.0.1 10.0.0.3"
    );
    assert_eq!(web.urls(), ["http://ecs/"; 7]);
    let body = |request| serde_json::from_str::<Value>(&web.body(request)).unwrap();
    assert_eq!(body(1), json!({"nextToken": "2"}));
    assert_eq!(body(4), json!({"cluster": "a", "desiredStatus": "RUNNING", "family": "f", "nextToken": "3"}));
    assert_eq!(body(6), json!({"cluster": "b", "tasks": ["3"], "include": ["TAGS"]}));
}

#[tokio::test(start_paused = true)]
async fn lookups_are_bounded() {
    let (host, web, _) = host(json!({}));
    assert_eq!(lookup(&host, STATIC_AWS).await.unwrap_err(), "timed out after 30s");
    web.reply(200, ec2_page(0..1000, "more"));
    assert_eq!(Source::new(STATIC_AWS).lookup(&host).await.unwrap().len(), ADDRESSES_MAX);
    for _ in 0..PAGES_MAX {
        web.reply(200, ec2_page(0..0, "again"));
    }
    assert!(lookup(&host, STATIC_AWS).await.unwrap_err().contains("more than 500 pages"));
}

#[tokio::test(start_paused = true)]
async fn errors_explain_without_credentials_and_keep_the_last_result() {
    let (host, web, _) = host(json!({}));
    let error = "<Response><Errors><Error><Code>AuthFailure</Code><Message>not AKID or xyzzy\ntoken:t</Message></Error></Errors></Response>";
    web.reply(401, error);
    let error = lookup(&host, STATIC_AWS).await.unwrap_err();
    assert_eq!(error, "DescribeInstances failed with status 401: AuthFailure: not hidden or hidden");

    let targets = Targets::new(&[STATIC_AWS, "provider=mdns", "server:8301"].map(Into::into));
    web.reply(200, ec2_page(1..2, "")).reply(200, "<cut off").reply(200, ec2_page(2..3, ""));
    for address in ["10.0.0.1", "10.0.0.1", "10.0.0.2"] {
        assert_eq!(targets.resolve(&host).await, ["server:8301", address]);
    }
}

#[tokio::test(start_paused = true)]
async fn gce_instances_are_filtered_by_zone_state_tag_and_label() {
    let instance = |n: u8, status: &str, tag: &str, label: &str| {
        let interfaces = json!([{"networkIP": format!("10.0.0.{n}")}, {"networkIP": "10.9.9.9"}]);
        json!({"status": status, "tags": {"items": [tag]}, "labels": {"l": label}, "networkInterfaces": interfaces})
    };
    let first = [
        instance(1, "RUNNING", "a", "x"),
        instance(2, "TERMINATED", "a", "x"),
        instance(3, "RUNNING", "b", "x"),
    ];
    let first =
        json!({"items": {"zones/us-west1-a": {"instances": first}, "zones/empty": {}}, "nextPageToken": "2"});
    let second =
        json!({"items": {"zones/eu-west1-a": {"instances": [instance(4, "RUNNING", "a", "y"), {}]}}});
    for (keys, addresses) in [
        ("tag_value=a", "10.0.0.1 10.0.0.4"),
        ("label_key=l label_value=x", "10.0.0.1 10.0.0.3"),
        ("tag_value=a label_key=l label_value=y", "10.0.0.4"),
        ("tag_value=a zone_pattern=us-.*|west1-a", "10.0.0.1"),
    ] {
        let (host, web, metadata) = host(json!({}));
        metadata.reply(200, "shop");
        web.json(&first).json(&second);
        let Ok(Query::Gce(query)) = Query::parse(&format!("provider=gce {keys}")) else { panic!("{keys}") };
        let mut found = Found::default();
        gce::list(&host, &query, &[], &mut found).await.unwrap();
        assert_eq!(shown(found.addresses), addresses, "{keys}");
        assert_eq!(
            metadata.urls(),
            ["http://metadata.google.internal/computeMetadata/v1/project/project-id"]
        );
        let urls = web.urls();
        assert!(
            urls[0]
                .starts_with("https://compute.googleapis.com/compute/v1/projects/shop/aggregated/instances?")
        );
        assert_eq!(urls[1], format!("{}&pageToken=2", urls[0]));
    }
}

fn azure_page(n: u8, tags: &Value, next: &str) -> Value {
    let secondary = json!({"properties": {"privateIPAddress": "10.9.9.9"}});
    let primary = json!({"properties": {"primary": true, "privateIPAddress": format!("10.0.0.{n}")}});
    json!({"value": [{"tags": tags, "properties": {"ipConfigurations": [secondary, primary]}}], "nextLink": next})
}

#[tokio::test(start_paused = true)]
async fn azure_follows_links_only_within_the_origin() {
    let entry = "provider=azure tag_name=role tag_value=server secret_access_key=xyzzy";
    let variables = json!({"ARM_SUBSCRIPTION_ID": "s", "ARM_TENANT_ID": "t", "AZURE_CLIENT_ID": "c"});
    let (host, web, _) = host(variables);
    let token = json!({"access_token": "a", "expires_in": 60});
    web.json(&token).json(&azure_page(1, &json!({"Role": "server"}), "https://management.azure.com:443/2"));
    web.json(&azure_page(2, &json!({"role": "Server"}), "https://management.azure.com/3"));
    web.json(&azure_page(3, &Value::Null, ""));
    assert_eq!(lookup(&host, entry).await.unwrap(), "10.0.0.1");
    let first = "https://management.azure.com/subscriptions/s/providers/Microsoft.Network/networkInterfaces?api-version=2023-09-01";
    assert_eq!(web.urls()[1..3], [first, "https://management.azure.com/2"]);
    assert!(web.body(0).ends_with("scope=https%3A%2F%2Fmanagement.azure.com%2F.default"));
    for link in [
        "http://management.azure.com/",
        "https://management.azure.com:8443/",
        "https://management.azure.com@other.test/",
    ] {
        web.json(&token).json(&azure_page(1, &Value::Null, link));
        assert!(lookup(&host, entry).await.unwrap_err().contains("another origin"), "{link}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_azure_managed_identity_lists_a_scale_set() {
    let (host, web, metadata) = host(json!({}));
    metadata.json(
        &json!({"access_token": "a", "expires_on": "4000000000", "token_type": "Bearer", "resource": "r"}),
    );
    web.json(&azure_page(1, &Value::Null, ""));
    let entry = "provider=azure subscription_id=s client_id=c resource_group=g/h vm_scale_set=v";
    assert_eq!(lookup(&host, entry).await.unwrap(), "10.0.0.1");
    let token = &metadata.urls()[0];
    assert!(
        token.starts_with("http://169.254.169.254/metadata/identity/oauth2/token?")
            && token.ends_with("client_id=c")
    );
    assert!(web.urls()[0].contains(
        "/resourceGroups/g%2Fh/providers/Microsoft.Compute/virtualMachineScaleSets/v/networkInterfaces?"
    ));
}

/// The expected addresses match what Consul 1.21.4 discovers for these pods.
#[test]
fn pods_are_joined_at_their_annotated_port() {
    let address = |annotation: &str, phase: &str, ready: &str, host_network| {
        let ports = json!([{"name": "serf", "containerPort": 7001, "hostPort": 7002}, {"name": "inner", "containerPort": 7003}]);
        let pod = json!({
            "metadata": {"annotations": {"consul.hashicorp.com/auto-join-port": annotation}},
            "spec": {"containers": [{}, {"ports": ports}]},
            "status": {"phase": phase, "podIP": "fd00::1", "hostIP": "10.0.0.1", "conditions": [{"type": "Ready", "status": ready}]},
        });
        let mut found = Found::default();
        serde_json::from_value::<Pod>(pod).unwrap().add_to(&mut found, host_network);
        shown(found.addresses)
    };
    for (annotation, of_pod, of_host) in [
        ("", "fd00::1", "10.0.0.1"),
        ("serf", "[fd00::1]:7001", "10.0.0.1:7002"),
        ("7001", "[fd00::1]:7001", "10.0.0.1:7001"),
        ("inner", "[fd00::1]:7003", ""),
        ("unknown", "", ""),
    ] {
        assert_eq!([false, true].map(|host| address(annotation, "Running", "True", host)), [of_pod, of_host]);
    }
    assert_eq!([address("", "Pending", "True", false), address("", "Running", "False", false)], ["", ""]);
}

#[tokio::test]
async fn a_command_that_succeeds_gives_its_valid_addresses() {
    let (host, ..) = host(json!({}));
    let printed = r#"exec=printf '\357\273\27710.0.0.2 "10.0.0.1"\r\n[::1]:9 ::2\n'"#;
    for (entry, expected) in [
        (printed, Ok("10.0.0.1 10.0.0.2 [::1]:9 ::2")),
        ("exec=sh -c 'echo starting >&2; cat; echo 10.0.0.1'", Ok("10.0.0.1")),
        ("exec=true", Ok("")),
        ("exec=echo 10.0.0.1 None 10.0.0.2", Ok("10.0.0.1 10.0.0.2")),
        ("exec=echo xyzzy", Err("word 1 of the output is not an IP address or IP:PORT")),
        ("exec=sh -c 'echo 10.0.0.1; exit 3'", Err("the command failed with exit status: 3")),
        ("exec=yes 10.0.0.1", Err("the command printed more than 1048576 bytes")),
        ("exec=/nonexistent", Err("cannot run the command: No such file or directory (os error 2)")),
    ] {
        assert_eq!(lookup(&host, entry).await.as_deref().map_err(String::as_str), expected, "{entry}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_command_that_hangs_times_out() {
    let (host, ..) = host(json!({}));
    assert_eq!(lookup(&host, "exec=sleep 600").await.unwrap_err(), "timed out after 30s");
}
