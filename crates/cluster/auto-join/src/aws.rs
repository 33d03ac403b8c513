//! The AWS auto-join provider, which discovers EC2 instances and ECS tasks.

use crate::{
    Host,
    found::Found,
    host::{decode, refused},
};
use cloud_credentials::aws::{AwsService, AwsSource, Machine};
use config::auto_join::{AddressType, Aws, AwsResource};
use futures_util::TryFutureExt as _;
use roxmltree::{Document, Node};
use serde_json::{Value, json};
use url::form_urlencoded::Serializer;

pub(crate) async fn lookup(host: &Host, query: &Aws, found: &mut Found) -> Result<(), String> {
    let process = Machine::of_process(&*host.web, &*host.metadata, host.clock.unix_ms());
    let machine = Machine { variable: &*host.variables, ..process };
    let region = match &query.region {
        Some(region) => region.clone(),
        None => machine
            .own_region()
            .await
            .map_err(|e| format!("no AWS region found: set region or AWS_REGION ({e})"))?,
    };
    let source = AwsSource {
        access_key_id: query.access_key_id.expose().to_owned(),
        secret_access_key: query.secret_access_key.expose().to_owned(),
        session_token: query.session_token.expose().to_owned(),
        region,
        ..AwsSource::default()
    };
    let service =
        |name| AwsService::new(&machine, name, &source, query.endpoint.as_deref()).map_err(|e| e.to_string());
    match &query.resource {
        AwsResource::Instances(address) => {
            instances(&service("ec2").await?, &query.tag, *address, found).await
        }
        AwsResource::Tasks { cluster, family } => {
            let ecs = service("ecs").await?;
            let clusters = match cluster {
                Some(cluster) => vec![cluster.clone()],
                None => clusters(&ecs, found).await?,
            };
            for cluster in clusters {
                if !found.is_full() {
                    tasks(&ecs, &cluster, family.as_deref(), &query.tag, found).await?;
                }
            }
            Ok(())
        }
    }
}

async fn instances(
    ec2: &AwsService<'_>,
    (key, value): &(String, String),
    address: AddressType,
    found: &mut Found,
) -> Result<(), String> {
    const ACTION: &str = "DescribeInstances";
    let path: &[&str] = match address {
        AddressType::PrivateV4 => &["privateIpAddress"],
        AddressType::PublicV4 => &["ipAddress"],
        AddressType::PublicV6 => &["networkInterfaceSet", "item", "ipv6AddressesSet", "item", "ipv6Address"],
    };
    let mut token = None;
    loop {
        let form = Serializer::new(String::new())
            .extend_pairs([("Action", ACTION), ("Version", "2016-11-15"), ("MaxResults", "1000")])
            .extend_pairs([("Filter.1.Name", &format!("tag:{key}")), ("Filter.1.Value.1", value)])
            .extend_pairs([("Filter.2.Name", "instance-state-name"), ("Filter.2.Value.1", "running")])
            .extend_pairs(token.map(|token: String| ("NextToken", token)))
            .finish();
        let answer = ec2.post(Vec::new(), &form).await.map_err(|e| e.to_string())?;
        let document = Document::parse(&answer.body);
        if answer.status != 200 {
            let field = |name| text(document.as_ref().ok()?.root_element(), &["Errors", "Error", name]);
            let message: Vec<_> = ["Code", "Message"].into_iter().filter_map(field).collect();
            return Err(refused(ACTION, answer.status, &message.join(": ")));
        }
        let document = document.map_err(|e| format!("invalid response to {ACTION}: {e}"))?;
        let response = document.root_element();
        for instance in select(response, &["reservationSet", "item", "instancesSet", "item"]) {
            for ip in select(instance, path) {
                found.add(ip.text().unwrap_or_default(), None);
            }
        }
        token = found.next_page(text(response, &["nextToken"]))?;
        if token.is_none() {
            return Ok(());
        }
    }
}

/// Returns all XML elements at `path` below `from`.
fn select<'a, 'i>(from: Node<'a, 'i>, path: &[&str]) -> Vec<Node<'a, 'i>> {
    path.iter().fold(vec![from], |nodes, name| {
        nodes.iter().flat_map(Node::children).filter(|child| child.tag_name().name() == *name).collect()
    })
}

fn text<'a>(from: Node<'a, '_>, path: &[&str]) -> Option<&'a str> {
    select(from, path).first()?.text()
}

async fn clusters(ecs: &AwsService<'_>, found: &mut Found) -> Result<Vec<String>, String> {
    let (mut clusters, mut request) = (Vec::new(), json!({}));
    loop {
        let page = call(ecs, "ListClusters", &request).await?;
        clusters.extend(items(&page["clusterArns"]).filter_map(Value::as_str).map(str::to_owned));
        let Some(token) = found.next_page(page["nextToken"].as_str())? else { return Ok(clusters) };
        request["nextToken"] = token.into();
    }
}

async fn tasks(
    ecs: &AwsService<'_>,
    cluster: &str,
    family: Option<&str>,
    (key, value): &(String, String),
    found: &mut Found,
) -> Result<(), String> {
    let mut request = json!({"cluster": cluster, "desiredStatus": "RUNNING"});
    if let Some(family) = family {
        request["family"] = family.into();
    }
    loop {
        // A page has at most 100 tasks, which is also the most that `DescribeTasks` takes.
        let page = call(ecs, "ListTasks", &request).await?;
        if items(&page["taskArns"]).next().is_some() {
            let describe = json!({"cluster": cluster, "tasks": page["taskArns"], "include": ["TAGS"]});
            let described = call(ecs, "DescribeTasks", &describe).await?;
            let tagged =
                |task: &&Value| items(&task["tags"]).any(|tag| tag["key"] == *key && tag["value"] == *value);
            let attachments =
                items(&described["tasks"]).filter(tagged).flat_map(|task| items(&task["attachments"]));
            for detail in attachments.flat_map(|attachment| items(&attachment["details"])) {
                if detail["name"] == "privateIPv4Address" {
                    found.add(detail["value"].as_str().unwrap_or_default(), None);
                }
            }
        }
        let Some(token) = found.next_page(page["nextToken"].as_str())? else { return Ok(()) };
        request["nextToken"] = token.into();
    }
}

async fn call(ecs: &AwsService<'_>, action: &str, request: &Value) -> Result<Value, String> {
    let headers = vec![
        ("Content-Type".to_owned(), "application/x-amz-json-1.1".to_owned()),
        ("X-Amz-Target".to_owned(), format!("AmazonEC2ContainerServiceV20141113.{action}")),
    ];
    let answer = ecs.post(headers, &request.to_string()).await.map_err(|e| e.to_string())?;
    // The key is `Message` or `message`, depending on the kind of error.
    let message = if answer.body.contains("\"Message\"") { "/Message" } else { "/message" };
    decode(action, answer.status, answer.body.as_bytes(), message)
}

fn items(list: &Value) -> std::slice::Iter<'_, Value> {
    list.as_array().map(Vec::as_slice).unwrap_or_default().iter()
}
