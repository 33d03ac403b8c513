//! `migrate copy`: reads both clusters, plans, writes, and reads the destination back until nothing is left to do.

mod follow;
mod guard;
mod ids;
mod plan;
mod record;
pub(crate) mod report;
mod write;

use crate::{
    Cluster, Error, Selection,
    carry::{Profile, Route},
    object::{Group, Id, Kind, Listing, Scope, short_hash},
    read::{
        Watch,
        changes::{Changes, KnownKeys, read_keys},
        read,
    },
};
use follow::Round;
use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use plan::{Action, Level, Planner, Step};
use record::Record;
use report::{Findings, Report};
use runtime::WallClock;
use serde_json::json;
use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::Duration,
};
use tokio::time::Instant;
use write::Writer;

/// The timeout for removing the marker key when a `-follow` copy stops.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// The options of a copy.
#[derive(Default, Debug)]
pub struct Options {
    /// The objects to copy.
    pub selection: Selection,
    /// Keep the destination current until stopped.
    pub follow: bool,
    /// Report the planned changes without writing them.
    pub dry_run: bool,
    /// Resolve conflicts in favour of the source.
    pub overwrite: bool,
    /// Also delete the selected objects that only the destination has.
    pub prune: bool,
    /// The directory of the state file that lists the objects copied so far.
    pub state_dir: PathBuf,
}

/// Copies `source` to `dest`, and passes each line of output to `print`. Returns whether no conflict or error remains. With `follow`,
/// returns `true` when `stop` completes.
///
/// # Errors
/// The copy could not start or continue, or a one-time copy was interrupted.
pub async fn run(
    (source, dest): (&Cluster, &Cluster),
    mut options: Options,
    clock: &dyn WallClock,
    stop: impl Future<Output = ()>,
    print: &mut dyn FnMut(&str),
) -> Result<bool, Error> {
    let mut report = Report::new(print, options.dry_run);
    let mut stop =
        std::pin::pin!(stop.map(|()| Error::Fatal("interrupted; run it again to continue".into())));
    let starting = async {
        let (from, to) = (source.profile().await?, dest.profile().await?);
        let names = names((source, dest), &from, &to).await?;
        compare_acls((source, dest), &from, &to, &mut options.selection, &mut report).await?;
        Ok::<_, Error>((from, to, names))
    };
    let (from, to, (source_name, dest_name)) = tokio::select! {
        started = starting => started?,
        stopped = &mut stop => return Err(stopped),
    };
    let record =
        Record::open(&options.state_dir, &source_name, &dest_name, options.dry_run).map_err(Error::Fatal)?;
    let mut copy = Copier {
        source,
        dest,
        from,
        to,
        options,
        clock,
        record,
        report,
        simulated: BTreeSet::new(),
        followed: None,
        keeps_ids: false,
        is_in_sync: &Cell::default(),
    };
    let (follow, owner) = (copy.options.follow, copy.record.owner.clone());
    if follow {
        guard::claim(dest, &source_name, &owner).await?;
    }
    if !copy.options.dry_run {
        guard::check(dest, &source_name, &owner, follow).await?;
    }
    let outcome = tokio::select! {
        outcome = copy.run(&dest_name) => outcome,
        stopped = stop => if follow { Ok(true) } else { Err(stopped) },
    };
    if follow
        && !matches!(
            tokio::time::timeout(RELEASE_TIMEOUT, guard::release(dest, &source_name)).await,
            Ok(Ok(()))
        )
    {
        copy.report
            .warn(&format!("could not delete the key {} in the destination", guard::key(&source_name)));
    }
    outcome
}

/// Keeps the selected objects of `dest` equal to those of `source`. Nobody else may write them there, so no record is kept, and the next
/// run can be on another host.
pub(crate) async fn replicate(
    (source, dest): (&Cluster, &Cluster),
    mut selection: Selection,
    clock: &dyn WallClock,
    print: &mut dyn FnMut(&str),
    is_in_sync: &Cell<bool>,
) -> Result<(), Error> {
    let mut report = Report::new(print, false);
    let (from, to) = (source.profile().await?, dest.profile().await?);
    let (_, dest_name) = names((source, dest), &from, &to).await?;
    compare_acls((source, dest), &from, &to, &mut selection, &mut report).await?;
    let options = Options { selection, follow: true, overwrite: true, prune: true, ..Options::default() };
    let (record, simulated) = Default::default();
    let mut copy = Copier {
        source,
        dest,
        from,
        to,
        options,
        clock,
        record,
        report,
        simulated,
        followed: None,
        keeps_ids: true,
        is_in_sync,
    };
    copy.run(&dest_name).await.map(drop)
}

/// Returns the IDs that identify the two clusters in the copy's state file and marker key. Fails if both are the same cluster.
async fn names(
    (source, dest): (&Cluster, &Cluster),
    from: &Profile,
    to: &Profile,
) -> Result<(String, String), Error> {
    if from.id != to.id {
        return Ok((from.id.clone(), to.id.clone()));
    }
    // Two different clusters have the same ID if one was restored from the other's snapshot. Tell them apart by their servers.
    let (ours, theirs) = (source.servers().await?, dest.servers().await?);
    if !ours.is_disjoint(&theirs) {
        return Err(Error::Fatal("the source and the destination are the same cluster".into()));
    }
    let name = |servers: BTreeSet<String>| short_hash(&json!([from.id, servers.first()]));
    Ok((name(ours), name(theirs)))
}

/// Checks that the destination's ACL settings protect the copied data.
async fn compare_acls(
    (source, dest): (&Cluster, &Cluster),
    from: &Profile,
    to: &Profile,
    selection: &mut Selection,
    report: &mut Report<'_>,
) -> Result<(), Error> {
    if !from.acls {
        selection.exclude_acls();
        return Ok(());
    }
    if !to.acls && selection.covers_acls() {
        let text = "the source has ACLs and the destination does not; enable them, or pass -exclude=acl to copy the \
                    data unprotected";
        return Err(Error::Fatal(text.into()));
    }
    if source.denies_by_default().await? && !(to.acls && dest.denies_by_default().await?) {
        report.warn("the source denies requests by default, and the destination allows them");
    }
    Ok(())
}

struct Copier<'a> {
    source: &'a Cluster,
    dest: &'a Cluster,
    from: Profile,
    to: Profile,
    options: Options,
    clock: &'a dyn WallClock,
    record: Record,
    report: Report<'a>,
    /// The namespaces that a dry run would have created.
    simulated: BTreeSet<Scope>,
    followed: Option<FollowedKeys>,
    /// Whether ACL objects get the IDs that they have in the source.
    keeps_ids: bool,
    /// Whether the last round of each group has left no conflict or error.
    is_in_sync: &'a Cell<bool>,
}

/// State that `-follow` keeps after an error-free KV copy, so that the next copy covers only changed keys.
struct FollowedKeys {
    known: KnownKeys,
    findings: Findings,
    /// When all KV keys were last compared between source and destination.
    compared: Instant,
}

impl FollowedKeys {
    fn is_current(&self) -> bool {
        self.compared.elapsed() < follow::resync_interval(self.findings.count(Level::Conflict) > 0)
    }
}

impl Copier<'_> {
    async fn run(&mut self, dest_name: &str) -> Result<bool, Error> {
        if !self.options.dry_run {
            // Look for a copy in the opposite direction only after writing our own marker key. If two such copies start together, at least
            // one then detects the other.
            guard::check(self.source, dest_name, &self.record.owner, self.options.follow).await?;
        }
        let mut due: BTreeMap<Group, u32> = Group::ALL
            .into_iter()
            .filter(|g| self.options.selection.covers_group(*g))
            .map(|g| (g, 0))
            .collect();
        let mut waiting = FuturesUnordered::new();
        loop {
            let mut rounds = Vec::new();
            for (group, failures) in std::mem::take(&mut due) {
                rounds.push((group, failures, self.round(group).await?));
            }
            for (group, failures, (mut findings, mut round)) in rounds {
                // Retry the `Access` group if it failed. It deletes namespaces, which is possible only after the other groups have emptied
                // them.
                let failed = |findings: &Findings| findings.count(Level::Error) > 0;
                if group == Group::Access
                    && failed(&findings)
                    && self.report.changes() > 0
                    && !self.options.dry_run
                {
                    (findings, round) = self.round(group).await?;
                }
                let failures = if failed(&findings) { failures + 1 } else { 0 };
                let round = Round { failures, conflicts: findings.count(Level::Conflict) > 0, ..round };
                waiting.push(follow::until_due(self.source, round).map(move |()| (group, failures)));
                self.report.group(group, findings);
            }
            let in_sync = self.report.status();
            self.is_in_sync.set(in_sync);
            if !self.options.follow || waiting.is_empty() {
                return Ok(in_sync);
            }
            due.extend(waiting.next().await);
            while let Some(Some((group, failures))) = waiting.next().now_or_never() {
                due.insert(group, failures);
            }
        }
    }

    /// Copies one group of object kinds. A failed request is reported as a finding.
    async fn round(&mut self, group: Group) -> Result<(Findings, Round), Error> {
        let (started, mut findings) = (Instant::now(), Findings::default());
        let last = self.followed.take_if(|_| group == Group::Kv).filter(FollowedKeys::is_current);
        let is_scheduled = last.is_none();
        let watches = match self.copy_changes_or_all(group, last, &mut findings).await {
            Ok(watches) => watches,
            Err(Error::Request(why)) => {
                findings.note(Level::Error, group.name(), why);
                Vec::new()
            }
            Err(fatal) => return Err(fatal),
        };
        let mut round = Round { watches, took: started.elapsed(), ..Round::default() };
        if let Some(followed) = self.followed.as_ref().filter(|_| group == Group::Kv) {
            round.age = followed.compared.elapsed();
            // Reset `took` after a scheduled full comparison, so that the next copy does not wait that long. The next copy is incremental,
            // and therefore cheap.
            if is_scheduled {
                round.took = Duration::ZERO;
            }
        }
        Ok((findings, round))
    }

    async fn copy_changes_or_all(
        &mut self,
        group: Group,
        mut last: Option<FollowedKeys>,
        findings: &mut Findings,
    ) -> Result<Vec<Watch>, Error> {
        let changes = match &mut last {
            // Ignore errors here. The full read that follows reports them.
            Some(last) => last.known.read_changes(self.source, &self.from).await.unwrap_or_default(),
            None => None,
        };
        let (known, compared, watches) = if let Some((last, changes)) = last.zip(changes) {
            let Changes { ids, listing, watches } = changes;
            *findings = last.findings;
            let subjects: BTreeSet<String> = ids.keys().map(Id::to_string).collect();
            findings.notes.retain(|(_, subject, _)| !subjects.contains(subject));
            let selection = &self.options.selection;
            findings.objects -= ids.iter().filter(|(id, existed)| **existed && selection.covers(id)).count();
            let ids: BTreeSet<Id> = ids.into_keys().filter(|id| selection.covers(id)).collect();
            if !ids.is_empty() {
                self.copy(group, listing, Some(&ids), findings).await?;
            }
            (Some(last.known), last.compared, watches)
        } else {
            let (source, watches) = read(self.source, &self.from, group, &self.options.selection).await?;
            let known =
                (group == Group::Kv && self.options.follow).then(|| KnownKeys::new(&source, &watches));
            self.copy(group, source, None, findings).await?;
            (known, Instant::now(), watches)
        };
        if let Some(known) = known.filter(|_| findings.count(Level::Error) == 0) {
            self.followed = Some(FollowedKeys { known, findings: findings.clone(), compared });
        }
        Ok(watches)
    }

    /// Marks the source objects that must not be written.
    fn hold_back(&self, group: Group, source: &mut Listing, findings: &mut Findings) {
        let selection = &self.options.selection;
        if source.filtered {
            findings.note(
                Level::Error,
                group.name(),
                "ACLs hide some objects from the source's token, so none is deleted",
            );
        }
        let route = Route {
            source: &self.from,
            dest: &self.to,
            acls: selection.covers_acls(),
            now_ms: self.clock.unix_ms(),
        };
        for (id, object) in source.objects.iter_mut().filter(|(_, object)| object.hold.is_none()) {
            object.hold = route.hold(id, object);
            if let Some(why) =
                route.warning(id, object).filter(|_| object.hold.is_none() && selection.covers(id))
            {
                findings.note(Level::Warning, id, why);
            }
        }
    }

    async fn read_dest(&self, group: Group, only: Option<&BTreeSet<Id>>) -> Result<Listing, Error> {
        let mut dest = match only {
            Some(ids) => read_keys(self.dest, &self.to, ids).await?,
            None => read(self.dest, &self.to, group, &self.options.selection).await?.0,
        };
        if dest.filtered {
            return Err(self.dest.error("ACLs hide some objects from the token, so none is written"));
        }
        dest.scopes.extend(self.simulated.iter().cloned());
        Ok(dest)
    }

    /// Fails if either address now points to a different cluster, because the record of copied objects would not apply to it.
    async fn confirm_clusters(&self) -> Result<(), Error> {
        for (cluster, profile) in [(self.source, &self.from), (self.dest, &self.to)] {
            if cluster.profile().await? != *profile {
                let text = "it is no longer the same cluster, or ACLs were turned on or off";
                return Err(Error::Fatal(cluster.error(text).to_string()));
            }
        }
        Ok(())
    }

    /// Copies a group of objects. If `only` is set, copies just those keys.
    async fn copy(
        &mut self,
        group: Group,
        mut source: Listing,
        only: Option<&BTreeSet<Id>>,
        findings: &mut Findings,
    ) -> Result<(), Error> {
        self.hold_back(group, &mut source, findings);
        let mut dest = self.read_dest(group, only).await?;
        if self.keeps_ids && group == Group::Access && self.align_ids(&source, &dest).await? {
            dest = self.read_dest(group, only).await?;
        }
        let mut outcomes: BTreeMap<Step, write::Outcome> = BTreeMap::new();
        let mut written = BTreeSet::new();
        let mut progress = false;
        let plan = loop {
            let (record, options, accessor) = (&self.record, &self.options, &*self.to.accessor);
            let planner =
                Planner { group, source: &source, dest: &dest, record, options, accessor, written: &written };
            let mut plan = only.map_or_else(|| planner.plan(), |ids| planner.plan_for(ids.iter().collect()));
            // Retry a rejected write as long as other writes make progress, because config entries depend on each other.
            let is_open =
                |step: &&Step| outcomes.get(step).is_none_or(|outcome| outcome.is_err() && progress);
            let steps: Vec<Step> = plan.steps.iter().filter(is_open).cloned().collect();
            if outcomes.is_empty() && !(steps.is_empty() && plan.record.is_empty()) {
                self.confirm_clusters().await?;
            }
            self.record.update(std::mem::take(&mut plan.record)).map_err(Error::Fatal)?;
            if steps.is_empty() {
                break plan;
            }
            let done = self.write(&steps, &source, &dest, &mut outcomes).await?;
            progress = !done.is_empty();
            // Simulate the writes instead of reading the destination back, in a dry run or if all KV writes succeeded. The KV store may be
            // large, and servers store its entries unmodified.
            if self.options.dry_run || (group == Group::Kv && done.len() == steps.len()) {
                done.iter().for_each(|step| plan::simulate(step, &source, &mut dest));
            } else {
                drop(dest);
                dest = self.read_dest(group, only).await?;
            }
            if self.options.dry_run {
                self.simulated.clone_from(&dest.scopes);
            }
            written =
                done.into_iter().filter(|step| step.action != Action::Delete).map(|step| step.id).collect();
        };
        findings.objects += plan.objects;
        plan.notes.into_iter().for_each(|(level, id, why)| findings.note(level, id, why));
        for step in plan.steps {
            let why = outcomes.remove(&step).and_then(Result::err);
            findings.note(
                Level::Error,
                step.id,
                why.as_deref().unwrap_or("it changed in the destination meanwhile"),
            );
        }
        for (id, query) in source.objects.iter().filter(|(id, _)| id.kind == Kind::Query) {
            if let Some(copy) = dest.objects.get(id).filter(|copy| copy.handles != query.handles)
                && self.options.selection.covers(id)
            {
                findings.note(
                    Level::Warning,
                    id,
                    format!("its ID in the destination is {}", copy.handles.concat()),
                );
            }
        }
        Ok(())
    }

    /// Returns whether it has changed anything. After a refusal, the plan still copies the content.
    async fn align_ids(&mut self, source: &Listing, dest: &Listing) -> Result<bool, Error> {
        let moves = ids::moves(source, dest, &self.options.selection);
        if moves.is_empty() {
            return Ok(false);
        }
        self.confirm_clusters().await?;
        let writer = Writer { cluster: self.dest, profile: &self.to, source, dest, taken: None };
        for ids::Move { from, to } in &moves {
            let step = Step {
                action: to.map_or(Action::Delete, |_| Action::Update),
                id: to.unwrap_or(from).clone(),
            };
            match writer.object(&step, dest.objects.get(from)).await? {
                Ok(()) => self.report.step(&step),
                Err(why) => {
                    self.report.warn(&format!("{from} may keep another ID than in the source: {why}"));
                }
            }
        }
        Ok(true)
    }

    /// Executes `steps` against the destination and records their outcomes. Returns the steps that succeeded.
    async fn write(
        &mut self,
        steps: &[Step],
        source: &Listing,
        dest: &Listing,
        outcomes: &mut BTreeMap<Step, write::Outcome>,
    ) -> Result<Vec<Step>, Error> {
        let mut done = Vec::new();
        let mut finished = |step: &Step, outcome: write::Outcome| {
            if outcome.is_ok() {
                self.report.step(step);
                done.push(step.clone());
            }
            outcomes.insert(step.clone(), outcome);
        };
        let result = if self.options.dry_run {
            steps.iter().for_each(|step| finished(step, Ok(())));
            Ok(None)
        } else {
            let taken = self.keeps_ids.then(|| ids::Taken::new(dest));
            Writer { cluster: self.dest, profile: &self.to, source, dest, taken }.apply(steps, finished).await
        };
        self.record
            .update(done.iter().map(|step| plan::recorded(step, source)).collect())
            .map_err(Error::Fatal)?;
        if let Some(why) = result?.filter(|_| !done.is_empty()) {
            self.report.warn(&format!(
                "config entries were written one by one, so proxies may have seen a part of them; as a set they were refused: {why}"
            ));
        }
        Ok(done)
    }
}
