//! Finds the KV keys that changed since the last read, without reading unchanged keys.
//!
//! Praetor has a change query that returns these keys directly. Without it, the keys are found by a prefix search, which relies on a
//! listing's index being that of the last write or deletion under its prefix. The search descends, one character at a time, into prefixes
//! whose index has increased, and reads small prefixes in full.

use super::{Reader, Watch, names_params};
use crate::{
    Cluster, Error,
    carry::Profile,
    cluster::is_filtered,
    object::{Id, Kind, Listing, Scope},
    shape::{self, KvRow},
};
use api_client::{ApiResponse, Path};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};
use types::txn::TXN_OPS_MAX;

/// A prefix with at most this many keys is re-read in full instead of being searched for the changed keys.
const SMALL_PREFIX_KEYS: usize = 128;
/// The maximum number of key listings, or of changed keys, in one incremental KV scan. Beyond it, reading all keys is cheaper.
const LISTINGS_MAX: usize = 1024;
const CHANGES_MAX: usize = 8192;
const LISTINGS_AT_ONCE: usize = 8;

/// The `ModifyIndex` of each key.
type Indexes = BTreeMap<String, u64>;

/// The source's keys as they were last read.
pub(crate) struct KnownKeys {
    scopes: BTreeSet<Scope>,
    /// The last seen query index of each selected KV prefix.
    prefixes: BTreeMap<(Scope, String), u64>,
    keys: BTreeMap<Scope, Indexes>,
}

/// The KV changes in the source since the last read.
pub(crate) struct Changes {
    /// The keys that were written or deleted, and whether each existed before.
    pub(crate) ids: BTreeMap<Id, bool>,
    /// The changed keys that still exist.
    pub(crate) listing: Listing,
    pub(crate) watches: Vec<Watch>,
}

impl KnownKeys {
    /// Records the keys and query indexes from a full read of the KV store.
    pub(crate) fn new(listing: &Listing, watches: &[Watch]) -> Self {
        let mut keys = BTreeMap::<Scope, Indexes>::new();
        for (id, object) in &listing.objects {
            keys.entry(id.scope.clone()).or_default().insert(id.name.clone(), object.index);
        }
        let prefixes =
            watches.iter().filter_map(|watch| Some((watch.prefix.clone()?, watch.index))).collect();
        Self { scopes: listing.scopes.clone(), prefixes, keys }
    }

    /// Reads the keys that changed since the last read, and remembers their indexes. After `None` or an error, a full read is required.
    pub(crate) async fn read_changes(
        &mut self,
        cluster: &Cluster,
        profile: &Profile,
    ) -> Result<Option<Changes>, Error> {
        let mut reader = Reader::with_scopes(cluster, profile).await?;
        if reader.listing.scopes != self.scopes {
            return Ok(None);
        }
        let mut ids = BTreeMap::new();
        for ((scope, prefix), since) in &mut self.prefixes {
            let known = self.keys.entry(scope.clone()).or_default();
            let mut delta = None;
            if profile.praetor {
                delta = reader.query_changes(scope, prefix, *since).await?;
            }
            if delta.is_none() {
                delta = reader.search_changes(scope, prefix, known, *since).await?;
            }
            let Some(Delta { found, gone, index }) = delta else { return Ok(None) };
            for (id, object) in found.objects {
                let before = known.insert(id.name.clone(), object.index);
                if before != Some(object.index) {
                    ids.insert(id.clone(), before.is_some());
                    reader.listing.objects.insert(id, object);
                }
            }
            for key in gone.into_iter().filter(|key| known.remove(key).is_some()) {
                ids.insert(Id::new(Kind::Kv, scope, &key), true);
            }
            *since = index;
        }
        let Reader { listing, watches, .. } = reader;
        Ok((!listing.filtered && ids.len() <= CHANGES_MAX).then_some(Changes { ids, listing, watches }))
    }
}

/// The changes under one prefix.
struct Delta {
    /// The keys that were written since the last read. May also include unchanged keys.
    found: Listing,
    /// The keys that were deleted since the last read. May also include keys that no earlier read saw.
    gone: Vec<String>,
    /// The index from which the next read continues.
    index: u64,
}

#[derive(serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
struct KvChanges {
    changed: Vec<KvRow>,
    deleted: Vec<String>,
}

impl Reader<'_> {
    /// Runs a change query. Returns `None` if the agent does not support change queries or cannot serve this one.
    async fn query_changes(
        &mut self,
        scope: &Scope,
        prefix: &str,
        since: u64,
    ) -> Result<Option<Delta>, Error> {
        let path = Path::of("/v1/changes/kv/", prefix);
        let params = [scope.params(), vec![("index", since.to_string()), ("wait", "1ms".into())]].concat();
        let answer = self.cluster.get(path.clone(), params).await?;
        if answer.status != 200 || since == 0 {
            return Ok(None);
        }
        let KvChanges { changed, deleted } = self.cluster.decode("/v1/changes/kv", &answer)?;
        self.watch(path, scope.params(), &answer);
        let mut found = Listing::default();
        for row in changed {
            found.add(shape::key(scope, row));
        }
        Ok(Some(Delta { found, gone: deleted, index: answer.index }))
    }

    async fn search_changes(
        &mut self,
        scope: &Scope,
        prefix: &str,
        known: &Indexes,
        since: u64,
    ) -> Result<Option<Delta>, Error> {
        let top = names(self.cluster, scope, prefix).await?;
        let index = top.index;
        // The index can decrease after a snapshot restore.
        if index == 0 || index < since {
            return Ok(None);
        }
        self.watch_prefix(scope, prefix, &top);
        let found = search(self.cluster, scope, known, since, (prefix.to_owned(), top)).await?;
        Ok(found.map(|(found, gone)| Delta { found, gone, index }))
    }
}

/// Reads the given keys. The returned listing also holds the cluster's partitions and namespaces.
pub(crate) async fn read_keys(
    cluster: &Cluster,
    profile: &Profile,
    ids: &BTreeSet<Id>,
) -> Result<Listing, Error> {
    let mut reader = Reader::with_scopes(cluster, profile).await?;
    let mut by_scope = BTreeMap::<&Scope, Vec<String>>::new();
    for id in ids.iter().filter(|id| id.scope.is_default() || reader.listing.scopes.contains(&id.scope)) {
        by_scope.entry(&id.scope).or_default().push(id.name.clone());
    }
    for (scope, keys) in by_scope {
        for keys in keys.chunks(TXN_OPS_MAX) {
            reader.values(scope, keys).await?;
        }
    }
    Ok(reader.listing)
}

/// The keys and folders directly under a prefix.
async fn names(cluster: &Cluster, scope: &Scope, prefix: &str) -> Result<ApiResponse, Error> {
    cluster.get(Path::of("/v1/kv/", prefix), names_params(scope)).await
}

/// Searches the KV prefix `top` for keys written after `since`, and for keys in `known` that were deleted. The result may include unchanged
/// keys. Returns `None` if a full read is needed.
async fn search(
    cluster: &Cluster,
    scope: &Scope,
    known: &Indexes,
    since: u64,
    top: (String, ApiResponse),
) -> Result<Option<(Listing, Vec<String>)>, Error> {
    let mut reader = Reader { cluster, listing: Listing::default(), watches: Vec::new() };
    let (mut level, mut listings, mut single) = (vec![top], 0, Vec::new());
    let is_missing =
        |listing: &Listing, key: &str| !listing.objects.contains_key(&Id::new(Kind::Kv, scope, key));
    while !level.is_empty() {
        let mut next = Vec::new();
        for (prefix, answer) in level {
            let names: Vec<String> = match answer.status {
                _ if answer.index == 0 || is_filtered(&answer) => return Ok(None),
                200 if answer.index <= since => continue,
                404 => Vec::new(),
                _ => cluster.decode("/v1/kv", &answer)?,
            };
            // A key that is not valid UTF-8 cannot be requested by name.
            if names.iter().any(|name| name.contains('\u{fffd}')) {
                return Ok(None);
            }
            if let Some(Split { key, prefixes }) = split(&prefix, &names, known) {
                single.extend(key);
                next.extend(prefixes);
                continue;
            }
            if !names.is_empty() {
                reader.keys(scope, &prefix).await?;
            }
            // Read each key that is missing from the listing individually, to confirm that it was deleted.
            single.extend(
                under(known, &prefix, &prefix).filter(|key| is_missing(&reader.listing, key)).cloned(),
            );
        }
        listings += next.len();
        if listings > LISTINGS_MAX || single.len() > CHANGES_MAX {
            return Ok(None);
        }
        let list = async |prefix: String| names(cluster, scope, &prefix).await.map(|answer| (prefix, answer));
        level = stream::iter(next).map(list).buffered(LISTINGS_AT_ONCE).try_collect().await?;
    }
    for keys in single.chunks(TXN_OPS_MAX) {
        reader.values(scope, keys).await?;
    }
    single.retain(|key| known.contains_key(key) && is_missing(&reader.listing, key));
    Ok((!reader.listing.filtered).then_some((reader.listing, single)))
}

/// Iterates over the previously read keys under `prefix`, starting at `from`.
fn under<'a>(known: &'a Indexes, prefix: &'a str, from: &str) -> impl Iterator<Item = &'a String> + use<'a> {
    let rest = known.range::<str, _>((Bound::Included(from), Bound::Unbounded));
    rest.map(|(key, _)| key).take_while(move |key| key.starts_with(prefix))
}

/// A KV prefix split into longer, disjoint prefixes. Together they cover its current keys and its previously known keys.
#[derive(PartialEq, Eq, Debug)]
struct Split {
    /// The key that equals the common prefix, if there is one.
    key: Option<String>,
    prefixes: BTreeSet<String>,
}

/// Splits a KV prefix into longer ones where its keys differ. `names` is the prefix's `?keys` listing. Returns `None` if the prefix
/// should be read in full instead.
fn split(prefix: &str, names: &[String], known: &Indexes) -> Option<Split> {
    if names.is_empty() || under(known, prefix, prefix).nth(SMALL_PREFIX_KEYS).is_none() {
        return None;
    }
    let mut all: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut rest = under(known, prefix, prefix);
    while let Some(key) = rest.next() {
        let Some(at) = key[prefix.len()..].find('/').map(|at| prefix.len() + at) else {
            all.push(key);
            continue;
        };
        all.push(&key[..=at]);
        // Skip the folder's remaining keys, so that the cost depends only on the size of the listing. In ASCII, `0` follows `/`.
        rest = under(known, prefix, &format!("{}0", &key[..at]));
    }
    let (first, last) = (*all.iter().min()?, *all.iter().max()?);
    let common: usize =
        first.chars().zip(last.chars()).take_while(|(a, b)| a == b).map(|(a, _)| a.len_utf8()).sum();
    let mut split = Split { key: None, prefixes: BTreeSet::new() };
    let mut previous = None;
    for name in all {
        if previous.is_some_and(|part: &str| name.starts_with(part)) {
            continue;
        }
        let is_folder = name.len() > prefix.len() && name.ends_with('/');
        if name.len() == common && !is_folder {
            split.key = Some(name.to_owned());
            continue;
        }
        let ends = name.char_indices().map(|(at, c)| at + c.len_utf8());
        let mut parts = ends.filter(|end| *end > common || *end == name.len()).map(|end| &name[..end]);
        let part = parts.find(|part| is_clean(part))?;
        split.prefixes.insert(part.to_owned());
        previous = Some(part);
    }
    split.prefixes.iter().all(|part| part.len() > prefix.len()).then_some(split)
}

/// Whether the prefix is a clean URL path, which the agent does not redirect.
fn is_clean(prefix: &str) -> bool {
    !prefix.strip_suffix('/').unwrap_or(prefix).split('/').any(|step| matches!(step, "" | "." | ".."))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn indexes(keys: impl Iterator<Item = String>) -> Indexes {
        keys.map(|key| (key, 1)).collect()
    }

    /// Simulates a `?keys&separator=/` listing.
    fn listing(keys: &Indexes, prefix: &str) -> Vec<String> {
        let cut = |key: &String| {
            key[..key[prefix.len()..].find('/').map_or(key.len(), |at| prefix.len() + at + 1)].to_owned()
        };
        under(keys, prefix, prefix).map(cut).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns the cost of finding a change to `key`: the number of listings, and the number of known keys read.
    fn cost(known: &Indexes, now: &Indexes, key: &str) -> (usize, usize) {
        let (mut prefix, mut listings) = (String::new(), 1);
        while let Some(Split { key: single, prefixes }) = split(&prefix, &listing(now, &prefix), known) {
            listings += prefixes.len();
            assert!(prefixes.iter().all(|part| is_clean(part)), "{prefixes:?}");
            let mut parts: Vec<_> = prefixes.into_iter().filter(|part| key.starts_with(part)).collect();
            assert_eq!(parts.len() + usize::from(single.as_deref() == Some(key)), 1, "{key} in {parts:?}");
            let Some(part) = parts.pop() else { return (listings, 1) };
            prefix = part;
        }
        (listings, under(known, &prefix, &prefix).count())
    }

    #[test]
    fn one_change_among_many_keys_takes_few_small_reads() {
        let layouts: [fn(u32) -> String; 3] =
            [|n| format!("app/{}/{n}", n / 100), |n| format!("key-{n}"), |n| format!("a/.{}é/{n}/", n % 7)];
        for layout in layouts {
            let known = indexes((0..5000).map(layout));
            for key in [layout(1234), layout(1), layout(70_000), "app/".to_owned(), "new".to_owned()] {
                let mut now = known.clone();
                if now.remove(&key).is_none() {
                    now.insert(key.clone(), 2);
                }
                let (listings, read) = cost(&known, &now, &key);
                assert!(
                    listings <= 40 && read <= SMALL_PREFIX_KEYS,
                    "{key}: {listings} listings, {read} keys"
                );
            }
        }
    }

    #[test]
    fn a_deleted_folder_is_searched_and_an_unclean_one_is_read_with_its_parent() {
        let known = indexes((0..200).map(|n| format!("{}/{n}", ["a", "b"][n % 2])));
        let prefixes = ["a".to_owned(), "b".to_owned()].into();
        assert_eq!(split("", &["a/".to_owned()], &known), Some(Split { key: None, prefixes }));
        assert_eq!(split("", &["/".to_owned(), "a/".to_owned()], &known), None);
    }
}
