//! The Google Cloud auto-join provider, which discovers Compute Engine instances.

use crate::{Host, found::Found, host::refused};
use cloud_credentials::Request;
use config::auto_join::Gce;
use google_credentials::GoogleError;
use serde::Deserialize;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

const API: &str = "https://compute.googleapis.com/compute/v1";
const METADATA_HOST: &str = "metadata.google.internal";
/// The response field mask. It omits disks and metadata, which make up most of an instance's record.
const FIELDS: &str = "nextPageToken,items/*/instances(status,tags/items,labels,networkInterfaces/networkIP)";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Page {
    /// Keyed by `zones/NAME`.
    items: BTreeMap<String, Zone>,
    next_page_token: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Zone {
    instances: Vec<Instance>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Instance {
    status: String,
    tags: Tags,
    labels: BTreeMap<String, String>,
    network_interfaces: Vec<Interface>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Tags {
    items: Vec<String>,
}

#[derive(Deserialize)]
struct Interface {
    #[serde(default, rename = "networkIP")]
    ip: String,
}

pub(crate) async fn lookup(host: &Host, query: &Gce, found: &mut Found) -> Result<(), String> {
    let headers = authenticate(host, query).await.map_err(|e| format!("Google credentials: {e}"))?;
    list(host, query, &headers, found).await
}

pub(crate) async fn list(
    host: &Host,
    query: &Gce,
    headers: &[(String, String)],
    found: &mut Found,
) -> Result<(), String> {
    let project = match &query.project {
        Some(project) => project.clone(),
        None => {
            own_project(host).await.map_err(|e| format!("no Google project found: set project_name ({e})"))?
        }
    };
    let zones =
        query.zone_pattern.as_deref().map(pattern::Regex::anchored).transpose().map_err(|e| e.to_string())?;
    let path = ["projects", &project, "aggregated", "instances"];
    let mut first = host.url("CLOUDSDK_API_ENDPOINT_OVERRIDES_COMPUTE", API, &path)?;
    // An unavailable zone must not fail the listing of the other zones.
    first.query_pairs_mut().append_pair("returnPartialSuccess", "true").append_pair("fields", FIELDS);
    let mut url = first.clone();
    loop {
        let page: Page = host.get(&url, headers.to_vec()).await?;
        for (name, zone) in &page.items {
            if zones.as_ref().is_some_and(|zones| !zones.is_match(name.trim_start_matches("zones/"))) {
                continue;
            }
            for instance in &zone.instances {
                if instance.status == "RUNNING"
                    && query.tag.as_ref().is_none_or(|tag| instance.tags.items.contains(tag))
                    && query.label.as_ref().is_none_or(|(key, value)| instance.labels.get(key) == Some(value))
                    && let Some(interface) = instance.network_interfaces.first()
                {
                    found.add(&interface.ip, None);
                }
            }
        }
        let Some(token) = found.next_page(page.next_page_token.as_deref())? else { return Ok(()) };
        url.clone_from(&first);
        url.query_pairs_mut().append_pair("pageToken", &token);
    }
}

async fn own_project(host: &Host) -> Result<String, String> {
    let server = host.variable(&["GCE_METADATA_HOST"]).unwrap_or_else(|| METADATA_HOST.to_owned());
    let request = Request {
        method: "GET",
        url: format!("http://{server}/computeMetadata/v1/project/project-id"),
        headers: vec![("Metadata-Flavor".to_owned(), "Google".to_owned())],
        ..Request::default()
    };
    let answer = host.metadata.fetch(request).await.map_err(|e| e.to_string())?;
    match answer.status {
        200 => Ok(answer.body.trim().to_owned()),
        status => Err(refused("the metadata request", status, "no project ID")),
    }
}

async fn authenticate(host: &Host, query: &Gce) -> Result<Vec<(String, String)>, GoogleError> {
    let named = query.credentials_file.clone().or_else(|| host.variable(&["GOOGLE_APPLICATION_CREDENTIALS"]));
    let of_gcloud = host
        .variable(&["HOME"])
        .map(|home| Path::new(&home).join(".config/gcloud/application_default_credentials.json"));
    google_credentials::headers(
        named.map(PathBuf::from).or(of_gcloud.filter(|path| path.exists())).as_deref(),
    )
    .await
}
