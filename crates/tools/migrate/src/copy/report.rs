//! The output of `migrate copy`.

use super::plan::{Action, Level, Step};
use crate::object::Group;
use std::collections::{BTreeMap, BTreeSet};

/// The conflicts and errors from copying one group of object kinds.
#[derive(Clone, Default)]
pub(super) struct Findings {
    pub(super) objects: usize,
    /// The notes, each as level, subject and reason.
    pub(super) notes: BTreeSet<(Level, String, String)>,
}

impl Findings {
    pub(super) fn note(
        &mut self,
        level: Level,
        subject: impl std::fmt::Display,
        why: impl std::fmt::Display,
    ) {
        self.notes.insert((level, subject.to_string(), why.to_string()));
    }

    pub(super) fn count(&self, level: Level) -> usize {
        self.notes.iter().filter(|note| note.0 == level).count()
    }
}

/// Prints each change, each new problem, and the status when it changes.
pub(super) struct Report<'a> {
    print: &'a mut dyn FnMut(&str),
    dry_run: bool,
    groups: BTreeMap<Group, Findings>,
    written: usize,
    deleted: usize,
    news: bool,
}

impl<'a> Report<'a> {
    pub(super) fn new(print: &'a mut dyn FnMut(&str), dry_run: bool) -> Self {
        Self { print, dry_run, groups: BTreeMap::new(), written: 0, deleted: 0, news: true }
    }

    pub(super) fn warn(&mut self, text: &str) {
        (self.print)(&format!("warning: {text}"));
    }

    pub(super) fn step(&mut self, Step { action, id }: &Step) {
        let (verb, count) = match action {
            Action::Create => ("create", &mut self.written),
            Action::Update => ("update", &mut self.written),
            Action::Delete => ("delete", &mut self.deleted),
        };
        *count += 1;
        self.news = true;
        (self.print)(&format!("{verb} {id}"));
    }

    /// The number of objects written or deleted since the last status line.
    pub(super) fn changes(&self) -> usize {
        self.written + self.deleted
    }

    pub(super) fn group(&mut self, group: Group, findings: Findings) {
        let before = self.groups.remove(&group).unwrap_or_default();
        for (level, subject, why) in findings.notes.difference(&before.notes) {
            let word = match level {
                Level::Skip => "skip",
                Level::Warning => "warning",
                Level::Conflict => "conflict",
                Level::Error => "error",
            };
            (self.print)(&format!("{word} {subject}: {why}"));
        }
        self.news |= findings.notes != before.notes;
        self.groups.insert(group, findings);
    }

    /// Prints the status line, and returns whether the clusters are in sync.
    pub(super) fn status(&mut self) -> bool {
        let count = |level| self.groups.values().map(|group| group.count(level)).sum::<usize>();
        let (errors, conflicts) = (count(Level::Error), count(Level::Conflict));
        let (error_text, conflict_text) = (plural(errors, "error"), plural(conflicts, "conflict"));
        let objects = plural(self.groups.values().map(|group| group.objects).sum(), "object");
        let (written, deleted, skipped) = (self.written, self.deleted, count(Level::Skip));
        let done = format!("{objects}, {written} written, {deleted} deleted, {skipped} skipped");
        let line = match (errors, conflicts) {
            _ if self.dry_run => format!(
                "Dry run ({error_text}, {conflict_text}): {objects}, {written} to write, {deleted} to delete, {skipped} skipped"
            ),
            (0, 0) => format!("In sync: {done}"),
            (0, _) => format!("In sync except for {conflict_text}: {done}"),
            _ => format!("Not in sync ({error_text}, {conflict_text}): {done}"),
        };
        if std::mem::take(&mut self.news) {
            (self.print)(&line);
        }
        (self.written, self.deleted) = (0, 0);
        errors + conflicts == 0
    }
}

pub(crate) fn plural(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
