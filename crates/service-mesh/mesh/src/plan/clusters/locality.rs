//! The order of instances and failover targets by their distance from the caller.

use types::{
    Str,
    entry::{FailoverPolicy, LocalityDistribution, PrioritizeByLocality},
    record::{Locality, Node, NodeService},
};

/// Returns an instance's locality, falling back to its node's. The region is empty if neither has one.
pub(crate) fn of_instance(node: Option<&Node>, service: &NodeService) -> Locality {
    let both = service.locality.iter().chain(node.and_then(|node| node.locality.as_ref()));
    both.into_iter().find(|at| !at.region.is_empty()).cloned().unwrap_or_default()
}

/// The priority group of an instance. Only the lowest priority number with a healthy instance gets traffic.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Rank {
    pub(crate) priority: usize,
    /// The locality pattern that the instance's group matches, and the group's weight within its priority level.
    pub(crate) share: Option<(Str, u32)>,
}

/// How one caller ranks the instances of a destination.
pub(crate) enum Preference<'a> {
    /// All instances rank equally.
    None,
    /// In order: the caller's zone, the caller's region, the failover region, then the rest.
    Nearest { caller: &'a Locality, failover_region: Option<&'a Str> },
    /// Localities that have a configured traffic weight rank first, then the rest.
    Shares(&'a LocalityDistribution),
}

/// How specific a `REGION/ZONE` pattern is, if it matches.
fn specificity(pattern: &str, at: &Locality) -> Option<(bool, bool)> {
    let (region, zone) = pattern.split_once('/')?;
    let part =
        |wanted: &str, is: &str| if wanted == "*" { Some(false) } else { (wanted == is).then_some(true) };
    Some((part(region, &at.region)?, part(zone, &at.zone)?))
}

fn most_specific<T>(all: impl Iterator<Item = T>, pattern: impl Fn(&T) -> &str, at: &Locality) -> Option<T> {
    let matching = all.filter_map(|one| Some((specificity(pattern(&one), at)?, one)));
    matching.max_by_key(|(specificity, _)| *specificity).map(|(_, one)| one)
}

/// Returns 0 for the caller's zone, 1 for the rest of its region, and `None` otherwise.
fn nearness(caller: &Locality, at: &Locality) -> Option<usize> {
    (!caller.region.is_empty() && at.region == caller.region).then_some(usize::from(at.zone != caller.zone))
}

impl<'a> Preference<'a> {
    pub(crate) fn new(setting: Option<&'a PrioritizeByLocality>, caller: &'a Locality) -> Self {
        let Some(setting) = setting else { return Self::None };
        if let Some(rule) = most_specific(setting.distribute.iter(), |rule| &rule.from, caller) {
            return Self::Shares(rule);
        }
        if caller.region.is_empty() || (setting.mode != "failover" && setting.region_failover.is_empty()) {
            return Self::None;
        }
        let failover = setting.region_failover.iter().find(|rule| rule.from == caller.region);
        Self::Nearest { caller, failover_region: failover.map(|rule| &rule.to) }
    }

    pub(crate) fn rank(&self, at: &Locality) -> Rank {
        match self {
            Self::None => Rank::default(),
            Self::Nearest { caller, failover_region } => {
                let far = if *failover_region == Some(&at.region) { 2 } else { 3 };
                Rank { priority: nearness(caller, at).unwrap_or(far), share: None }
            }
            Self::Shares(rule) => match most_specific(rule.to.iter(), |(pattern, _)| pattern, at) {
                Some((pattern, share)) => Rank { priority: 0, share: Some((pattern.clone(), *share)) },
                None => Rank { priority: 1, share: Some((Str::new_static("*/*"), 1)) },
            },
        }
    }
}

/// Whether a policy changes the order of failover targets.
pub(crate) fn reorders(policy: &FailoverPolicy) -> bool {
    policy.mode == "order-by-locality" || !policy.regions.is_empty()
}

/// Returns a failover target's sort key, based on its nearest instance. Regions listed in the policy's `Regions` sort in the listed order,
/// before unlisted regions.
///
/// With `order-by-locality`, the caller's zone sorts first, followed by the rest of the caller's region. If that region is listed in
/// `Regions`, it keeps its listed position instead.
pub(crate) fn failover_distance(
    policy: &FailoverPolicy,
    caller: &Locality,
    instances: impl Iterator<Item = Locality>,
) -> (usize, usize) {
    let distance = |at: Locality| {
        let near = nearness(caller, &at).filter(|_| policy.mode == "order-by-locality");
        let listed = policy.regions.iter().position(|region| *region == at.region).map(|i| i + 1);
        (listed.or(near.map(|_| 0)).unwrap_or(usize::MAX), near.unwrap_or(usize::MAX))
    };
    instances.map(distance).min().unwrap_or((usize::MAX, usize::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::entry::RegionFailover;

    fn at(text: &str) -> Locality {
        let (region, zone) = text.split_once('/').unwrap();
        Locality { region: region.into(), zone: zone.into() }
    }

    #[test]
    fn instances_are_ranked_for_each_caller() {
        let shares = |from: &str, to: &[(&str, u32)]| LocalityDistribution {
            from: from.into(),
            to: to.iter().map(|(pattern, share)| (Str::new(pattern), *share)).collect(),
            ..Default::default()
        };
        let setting = PrioritizeByLocality {
            mode: "failover".into(),
            distribute: vec![shares("ap/a", &[("eu/*", 30), ("eu/a", 70)]), shares("ap/*", &[("*/*", 100)])],
            region_failover: vec![RegionFailover {
                from: "eu".into(),
                to: "us".into(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let ranks = |caller: &str| {
            let caller = at(caller);
            let preference = Preference::new(Some(&setting), &caller);
            let ranks = ["eu/a", "eu/b", "us/a", "/"].map(|place| preference.rank(&at(place)));
            ranks.map(|rank| (rank.priority, rank.share.map_or(0, |(_, share)| share)))
        };
        assert_eq!(ranks("eu/a"), [(0, 0), (1, 0), (2, 0), (3, 0)]);
        assert_eq!(ranks("us/b"), [(3, 0), (3, 0), (1, 0), (3, 0)]);
        assert_eq!(ranks("/"), [(0, 0); 4]);
        assert_eq!(ranks("ap/a"), [(0, 70), (0, 30), (1, 1), (1, 1)]);
        assert_eq!(ranks("ap/b"), [(0, 100); 4]);
    }

    #[test]
    fn failover_targets_are_ordered() {
        let order = |mode: &str, regions: &[&str]| {
            let policy = FailoverPolicy {
                mode: mode.into(),
                regions: regions.iter().map(Str::new).collect(),
                ..Default::default()
            };
            let mut targets = ["/", "ap/a", "us/a", "eu/b", "eu/a"];
            targets.sort_by_key(|target| failover_distance(&policy, &at("eu/a"), [at(target)].into_iter()));
            targets.join(" ")
        };
        assert_eq!(order("order-by-locality", &[]), "eu/a eu/b / ap/a us/a");
        assert_eq!(order("order-by-locality", &["us"]), "eu/a eu/b us/a / ap/a");
        assert_eq!(order("order-by-locality", &["us", "eu"]), "us/a eu/a eu/b / ap/a");
        assert_eq!(order("sequential", &["us"]), "us/a / ap/a eu/b eu/a");
    }
}
