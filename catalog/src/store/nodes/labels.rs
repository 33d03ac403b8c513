//! Counts of the names, tags and gateways among a group's instances.

use imbl::OrdMap;
use types::{Str, record::NodeService};

/// Most labels that are kept in a vector.
const FEW_MAX: usize = 64;

/// A spelling of the service name (`None`), or a tag under it.
type Label = (Str, Option<Str>);

/// How often the instances use each label.
///
/// Nearly all services have a handful of distinct tags, for which a map would cost a kilobyte. A vector is copied with each write to
/// the group, so large sets move to a persistent map.
#[derive(Clone, Default, Debug)]
pub(crate) struct Labels {
    /// Sorted; empty while `many` is in use.
    few: Vec<(Label, u32)>,
    many: Option<OrdMap<Label, u32>>,
    /// Instances of any gateway kind.
    gateways: u32,
}

impl PartialEq for Labels {
    fn eq(&self, other: &Self) -> bool {
        self.gateways == other.gateways && self.counts().eq(other.counts())
    }
}

impl Labels {
    /// Counts an instance; whether a name or tag is new.
    pub fn add(&mut self, service: &NodeService) -> bool {
        self.gateways += u32::from(service.kind.is_gateway());
        let mut new = false;
        for label in labels(service) {
            new |= self.adjust(label, 1) == 1;
        }
        new
    }

    /// Forgets an instance; whether a name or tag is gone.
    pub fn remove(&mut self, service: &NodeService) -> bool {
        self.gateways = self.gateways.saturating_sub(service.kind.is_gateway().into());
        let mut gone = false;
        for label in labels(service) {
            gone |= self.adjust(label, -1) == 0;
        }
        gone
    }

    /// Whether any instance is a gateway.
    pub fn has_gateway(&self) -> bool {
        self.gateways > 0
    }

    /// Names and tags in order; a name (with `None`) comes before its tags.
    pub fn iter(&self) -> impl Iterator<Item = (&Str, Option<&Str>)> {
        self.counts().map(|((name, tag), _)| (name, tag.as_ref()))
    }

    fn counts(&self) -> impl Iterator<Item = (&Label, &u32)> {
        self.few.iter().map(|(label, count)| (label, count)).chain(self.many.iter().flatten())
    }

    /// Changes a count and returns the new one.
    fn adjust(&mut self, label: Label, by: i32) -> u32 {
        if self.few.len() > FEW_MAX {
            self.many = Some(std::mem::take(&mut self.few).into_iter().collect());
        }
        if let Some(many) = &mut self.many {
            let count = many.get(&label).map_or(0, |count| *count).saturating_add_signed(by);
            if count == 0 {
                many.remove(&label);
            } else {
                many.insert(label, count);
            }
            return count;
        }
        let at = self.few.binary_search_by(|(known, _)| known.cmp(&label)).unwrap_or_else(|at| {
            self.few.insert(at, (label, 0));
            at
        });
        let count = self.few[at].1.saturating_add_signed(by);
        self.few[at].1 = count;
        if count == 0 {
            self.few.remove(at);
        }
        count
    }
}

fn labels(service: &NodeService) -> impl Iterator<Item = Label> {
    let tags = service.tags.iter().flatten().cloned().map(Some);
    std::iter::once(None).chain(tags).map(|tag| (service.service.0.clone(), tag))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(name: &str, tags: &[&str]) -> NodeService {
        NodeService {
            service: name.into(),
            tags: Some(tags.iter().map(Str::new).collect()),
            ..Default::default()
        }
    }

    #[test]
    fn large_sets_count_like_small_ones() {
        let tags: Vec<String> = (0..3 * FEW_MAX).map(|n| format!("t{n:03}")).collect();
        let large = service("web", &tags.iter().rev().map(String::as_str).collect::<Vec<_>>());
        let mut small = Labels::default();
        small.add(&service("web", &["t007"]));
        let mut labels = small.clone();
        assert_eq!((labels.add(&large), labels.add(&large)), (true, false));
        assert!(labels.iter().filter_map(|(_, tag)| tag).eq(&tags));
        assert_eq!((labels.remove(&large), labels.remove(&large)), (false, true));
        assert_eq!(labels, small);
    }

    #[test]
    fn counts_names_and_tags() {
        let mut l = Labels::default();
        assert!(l.add(&service("web", &["a", "b", "a"])));
        assert!(!l.add(&service("web", &["a"])));
        assert!(l.add(&service("Web", &[])));
        let all: Vec<_> = l.iter().map(|(n, t)| (n.as_str(), t.map_or("", |t| t.as_str()))).collect();
        assert_eq!(all, [("Web", ""), ("web", ""), ("web", "a"), ("web", "b")]);
        assert!(l.remove(&service("web", &["a", "b", "a"])));
        assert!(l.remove(&service("web", &["a"])));
        assert!(l.remove(&service("Web", &[])));
        assert_eq!(l, Labels::default());
    }
}
