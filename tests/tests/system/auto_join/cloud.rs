//! One mock for all providers and their metadata services. Each API checks the credentials. To test pagination, the address to join appears
//! only on the second page.

use super::{SECRET, URL};
use serde_json::json;
use std::{
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    sync::atomic::{AtomicBool, Ordering},
};

/// Serves until a connection arrives after `done` is set.
pub(super) fn serve(listener: &TcpListener, done: &AtomicBool) {
    let mut ec2_lookups = 0;
    for stream in listener.incoming().flatten().take_while(|_| !done.load(Ordering::SeqCst)) {
        // Ignore errors, because an agent may be stopped in the middle of a request.
        let _ = exchange(&stream, &mut ec2_lookups);
    }
}

fn exchange(mut stream: &TcpStream, ec2_lookups: &mut u32) -> io::Result<()> {
    let (mut reader, mut request) = (BufReader::new(stream), String::new());
    while reader.read_line(&mut request)? > 2 {}
    request.make_ascii_lowercase();
    let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    reader.take(length.unwrap_or(0)).read_to_string(&mut request)?;
    let (status, body) = respond(&request, ec2_lookups).map_or((403, String::new()), |body| (200, body));
    let length = body.len();
    write!(
        stream,
        "HTTP/1.1 {status} \r\nMetadata-Flavor: Google\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    )
}

/// The mock's response to `request`, whose head has been lower-cased. `None` rejects the request.
fn respond(request: &str, ec2_lookups: &mut u32) -> Option<String> {
    let path = request.split([' ', '?']).nth(1)?;
    let has = |text: &str| request.contains(text);
    let second = has("page-two");
    let ip = if second { "127.0.0.1" } else { "127.0.0.99" };
    let next = (!second).then_some("page-two");
    let bearer = has(&format!("authorization: bearer {SECRET}\r"));
    let imds = has("x-aws-ec2-metadata-token: session\r");
    let google = has("metadata-flavor: google\r");
    let body = match path {
        "/latest/api/token" if request.starts_with("put") => return Some("session".to_owned()),
        "/latest/meta-data/placement/region" if imds => return Some("eu-west-1".to_owned()),
        "/latest/meta-data/iam/security-credentials/" if imds => return Some("web".to_owned()),
        "/latest/meta-data/iam/security-credentials/web" if imds => {
            json!({"AccessKeyId": "role", "SecretAccessKey": SECRET, "Token": SECRET})
        }
        "/" if has("credential=role/")
            && has("/eu-west-1/ec2/")
            && has(&format!("x-amz-security-token: {SECRET}\r")) =>
        {
            *ec2_lookups += u32::from(!second);
            // Hide the page with the server from the first EC2 lookup, so that the agent has to retry.
            let next = next.filter(|_| *ec2_lookups > 1).unwrap_or_default();
            return Some(format!(
                "<DescribeInstancesResponse><reservationSet><item><instancesSet><item><privateIpAddress>{ip}</privateIpAddress>\
                 </item></instancesSet></item></reservationSet><nextToken>{next}</nextToken></DescribeInstancesResponse>"
            ));
        }
        "/computemetadata/v1/project/project-id" if google => return Some("shop".to_owned()),
        "/computemetadata/v1/instance/service-accounts/default/token" if google => {
            json!({"access_token": SECRET, "expires_in": 3600, "token_type": "Bearer"})
        }
        "/projects/shop/aggregated/instances" if bearer => {
            let instance = json!({"status": "RUNNING", "tags": {"items": ["server"]}, "networkInterfaces": [{"networkIP": ip}]});
            json!({"items": {"zones/a": {"instances": [instance]}}, "nextPageToken": next})
        }
        "/metadata/identity/oauth2/token" if has("metadata: true\r") => {
            json!({"access_token": SECRET, "expires_on": "4000000000", "token_type": "Bearer", "resource": URL})
        }
        "/subscriptions/shop/providers/microsoft.network/networkinterfaces" if bearer => {
            let properties = json!({"ipConfigurations": [{"properties": {"privateIPAddress": ip}}]});
            let link = next.map(|token| format!("{URL}{path}?{token}"));
            json!({"value": [{"tags": {"role": "server"}, "properties": properties}], "nextLink": link})
        }
        "/api/v1/namespaces/mesh/pods" if bearer && has("labelselector=role%3dserver") => {
            let status =
                json!({"phase": "Running", "podIP": ip, "conditions": [{"type": "Ready", "status": "True"}]});
            json!({"metadata": {"continue": next}, "items": [{"status": status}]})
        }
        _ => return None,
    };
    Some(body.to_string())
}
