//! The Azure auto-join provider, which discovers network interfaces by tag or scale set.

mod token;

use crate::{Host, found::Found};
use config::auto_join::{Azure, AzureInterfaces};
use serde::Deserialize;
use std::collections::BTreeMap;
use url::Url;

const API: &str = "https://management.azure.com";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Page {
    value: Vec<Interface>,
    next_link: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Interface {
    tags: Option<BTreeMap<String, String>>,
    properties: InterfaceProperties,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct InterfaceProperties {
    ip_configurations: Vec<IpConfiguration>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct IpConfiguration {
    properties: IpProperties,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct IpProperties {
    primary: bool,
    #[serde(rename = "privateIPAddress")]
    address: Option<String>,
}

pub(crate) async fn lookup(host: &Host, query: &Azure, found: &mut Found) -> Result<(), String> {
    let mut url = first_page(host, query)?;
    let origin = url.origin();
    let scope = format!("{}/.default", origin.ascii_serialization());
    let token = token::get(host, query, &scope).await?;
    loop {
        let page: Page =
            host.get(&url, vec![("Authorization".to_owned(), format!("Bearer {token}"))]).await?;
        for interface in page.value.iter().filter(|interface| is_selected(interface, &query.interfaces)) {
            let mut all = interface.properties.ip_configurations.iter().map(|ip| &ip.properties);
            let primary = all.clone().find(|ip| ip.primary).or_else(|| all.next());
            found.add(primary.and_then(|ip| ip.address.as_deref()).unwrap_or_default(), None);
        }
        let Some(link) = found.next_page(page.next_link.as_deref())? else { return Ok(()) };
        let next = Url::parse(&link).ok().filter(|next| next.origin() == origin);
        url = next.ok_or("nextLink points to another origin, which must not receive the token")?;
    }
}

fn first_page(host: &Host, query: &Azure) -> Result<Url, String> {
    let subscription = (query.subscription_id.clone())
        .or_else(|| host.variable(&["ARM_SUBSCRIPTION_ID", "AZURE_SUBSCRIPTION_ID"]))
        .ok_or("no Azure subscription found: set subscription_id or ARM_SUBSCRIPTION_ID")?;
    let mut path = vec!["subscriptions", &subscription];
    let version = match &query.interfaces {
        AzureInterfaces::Tag(..) => {
            path.extend(["providers", "Microsoft.Network"]);
            "2023-09-01"
        }
        AzureInterfaces::ScaleSet(group, name) => {
            path.extend([
                "resourceGroups",
                group,
                "providers",
                "Microsoft.Compute",
                "virtualMachineScaleSets",
                name,
            ]);
            // The network API pins its scale set operations to this version.
            "2018-10-01"
        }
    };
    path.push("networkInterfaces");
    let mut url = host.url("ARM_RESOURCE_MANAGER_ENDPOINT", API, &path)?;
    url.query_pairs_mut().append_pair("api-version", version);
    Ok(url)
}

/// Whether the query selects `interface`. As in Azure, tag names are case-insensitive and tag values are not.
fn is_selected(interface: &Interface, by: &AzureInterfaces) -> bool {
    match by {
        AzureInterfaces::Tag(name, value) => {
            interface.tags.iter().flatten().any(|tag| tag.0.eq_ignore_ascii_case(name) && tag.1 == value)
        }
        AzureInterfaces::ScaleSet(..) => true,
    }
}
