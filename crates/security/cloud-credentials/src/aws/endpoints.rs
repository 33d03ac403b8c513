//! AWS partitions and their STS and IAM endpoints, as in the endpoint data of the AWS SDKs.

/// A group of regions with its own domain and its own IAM.
struct Partition {
    /// The region name prefix, such as `us-gov` in `us-gov-west-1`.
    prefix: &'static str,
    domain: &'static str,
    /// IAM's host name within the domain.
    iam_host: &'static str,
    /// The region for which IAM requests are signed.
    iam_region: &'static str,
}

/// The `aws` partition, for regions with any two-letter prefix that no other partition uses.
const COMMERCIAL: Partition =
    Partition { prefix: "", domain: "amazonaws.com", iam_host: "iam", iam_region: "us-east-1" };
const OTHERS: &[Partition] = &[
    Partition {
        prefix: "cn",
        domain: "amazonaws.com.cn",
        iam_host: "iam.cn-north-1",
        iam_region: "cn-north-1",
    },
    Partition {
        prefix: "us-gov",
        domain: "amazonaws.com",
        iam_host: "iam.us-gov",
        iam_region: "us-gov-west-1",
    },
    Partition {
        prefix: "eusc-de",
        domain: "amazonaws.eu",
        iam_host: "iam.eusc-de-east-1",
        iam_region: "eusc-de-east-1",
    },
    Partition {
        prefix: "us-iso",
        domain: "c2s.ic.gov",
        iam_host: "iam.us-iso-east-1",
        iam_region: "us-iso-east-1",
    },
    Partition {
        prefix: "us-isob",
        domain: "sc2s.sgov.gov",
        iam_host: "iam.us-isob-east-1",
        iam_region: "us-isob-east-1",
    },
    Partition {
        prefix: "eu-isoe",
        domain: "cloud.adc-e.uk",
        iam_host: "iam.eu-isoe-west-1",
        iam_region: "eu-isoe-west-1",
    },
    Partition {
        prefix: "us-isof",
        domain: "csp.hci.ic.gov",
        iam_host: "iam.us-isof-south-1",
        iam_region: "us-isof-south-1",
    },
];

/// The AWS partition of `region`; `None` if the name does not have the form of a region.
fn partition(region: &str) -> Option<&'static Partition> {
    let is_word = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_lowercase());
    let (rest, _) = region.rsplit_once('-').filter(|(_, number)| number.parse::<u8>().is_ok())?;
    let (prefix, _) = rest.rsplit_once('-').filter(|(_, direction)| is_word(direction))?;
    let commercial = (prefix.len() == 2 && is_word(prefix)).then_some(&COMMERCIAL);
    OTHERS.iter().find(|partition| partition.prefix == prefix).or(commercial)
}

/// A service's URL, and the region for which requests to it are signed.
pub struct Endpoint {
    /// The URL.
    pub url: String,
    /// The signing region.
    pub region: String,
}

pub(super) fn regional(service: &str, region: &str) -> String {
    format!("https://{service}.{region}.{}/", partition(region).unwrap_or(&COMMERCIAL).domain)
}

/// Returns a region's STS endpoint, or the global endpoint if `region` is empty.
pub fn sts(region: &str) -> Endpoint {
    match region {
        "" | "aws-global" => Endpoint {
            url: "https://sts.amazonaws.com/".to_owned(),
            region: COMMERCIAL.iam_region.to_owned(),
        },
        region => Endpoint { url: regional("sts", region), region: region.to_owned() },
    }
}

/// Returns the IAM endpoint of a region's partition.
pub fn iam(region: &str) -> Endpoint {
    let Partition { domain, iam_host, iam_region, .. } = partition(region).unwrap_or(&COMMERCIAL);
    Endpoint { url: format!("https://{iam_host}.{domain}/"), region: (*iam_region).to_owned() }
}

/// Whether `host` is an AWS endpoint of one of `services`. Checking the domain is not enough, because it also hosts customers' S3 buckets.
pub fn is_service_host(host: &str, services: &[&str]) -> bool {
    let Some((_, rest)) = host.split_once('.').filter(|(service, _)| services.contains(service)) else {
        return false;
    };
    matches!(rest, "amazonaws.com" | "us-gov.amazonaws.com")
        || rest
            .split_once('.')
            .is_some_and(|(region, domain)| partition(region).is_some_and(|p| p.domain == domain))
}
