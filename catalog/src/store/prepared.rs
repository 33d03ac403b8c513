//! Prepared queries, stored by ID and looked up by name or longest name prefix.

mod template;

use crate::{
    changes::ChangeSet,
    snapshot::{Parts, Record},
    topic::TableTopic,
};
use imbl::OrdMap;
use std::sync::Arc;
use types::{
    Str,
    command::Command,
    names::fold,
    prepared::{NAME_MAX, PreparedQuery},
    query::QueryResult,
    record::RaftIndex,
};

use template::Expression;

#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct QueryTable {
    rows: OrdMap<Str, Arc<PreparedQuery>>,
    /// Case-folded name to ID, excluding templates.
    names: OrdMap<Str, Str>,
    /// Case-folded template prefix to ID.
    templates: OrdMap<Str, Str>,
    /// The compiled regular expressions of query templates, by query ID.
    expressions: OrdMap<Str, Expression>,
    /// The IDs of the query templates whose regular expression requires format version 3.
    re2_only: OrdMap<Str, ()>,
    /// An index from each session to the prepared queries that are bound to it.
    sessions: OrdMap<(Str, Str), ()>,
    /// Index of the last change.
    pub index: u64,
}

impl QueryTable {
    /// Answers [`types::query::Query::PreparedQueries`].
    pub fn read(&self, id: Option<&Str>) -> (QueryResult, u64) {
        match id {
            Some(id) => {
                let found: Vec<_> = self.get(id).cloned().into_iter().collect();
                let index = found.first().map_or(self.index, |q| q.index.modify);
                (QueryResult::PreparedQueries(found), index)
            }
            None => (QueryResult::PreparedQueries(self.rows.values().cloned().collect()), self.index),
        }
    }

    pub fn get(&self, id: &str) -> Option<&Arc<PreparedQuery>> {
        self.rows.get(id)
    }

    /// The query with exactly this name, or else the template with the longest matching prefix.
    pub fn named(&self, name: &str) -> Option<&Arc<PreparedQuery>> {
        let folded = fold(name);
        if let Some(id) = self.names.get(&folded).filter(|_| !folded.is_empty()) {
            return self.rows.get(id);
        }
        // No template name is longer than `NAME_MAX`, so skip longer prefixes.
        let mut ends = (0..=folded.len().min(NAME_MAX)).rev().filter(|n| folded.is_char_boundary(*n));
        ends.find_map(|n| self.templates.get(&folded[..n])).and_then(|id| self.rows.get(id))
    }

    pub(crate) fn rendered(&self, template: &PreparedQuery, name: &str) -> Result<PreparedQuery, String> {
        template::render(template, self.expressions.get(&template.id), name, "")
    }

    /// Inserts a query, without advancing Raft indexes or notifying watchers.
    pub fn restore(&mut self, query: Arc<PreparedQuery>) {
        let name = query.name_key();
        if query.is_template() {
            self.templates.insert(name, query.id.clone());
        } else if !name.is_empty() {
            self.names.insert(name, query.id.clone());
        }
        if !query.session.is_empty() {
            self.sessions.insert((query.session.clone(), query.id.clone()), ());
        }
        if let Some(expression) = Expression::of(&query) {
            self.expressions.insert(query.id.clone(), expression);
        }
        self.rows.insert(query.id.clone(), query);
    }

    /// Records that releases before format 3 cannot compile the expression of this template.
    pub fn mark_re2_only(&mut self, id: Str) {
        self.re2_only.insert(id, ());
    }

    fn take_out(&mut self, id: &str) -> Option<Arc<PreparedQuery>> {
        let query = self.rows.remove(id)?;
        let name = query.name_key();
        let names = if query.is_template() { &mut self.templates } else { &mut self.names };
        if names.get(&name).is_some_and(|held| *held == query.id) {
            names.remove(&name);
        }
        self.expressions.remove(id);
        self.re2_only.remove(id);
        self.sessions.remove(&(query.session.clone(), query.id.clone()));
        Some(query)
    }

    /// Deletes the queries bound to a destroyed session.
    pub fn session_ended(&mut self, index: u64, session: &Str, changes: &mut ChangeSet) {
        let from = (session.clone(), Str::default());
        let bound = self.sessions.range(from..).take_while(|((s, _), ())| s == session);
        let bound: Vec<Str> = bound.map(|((_, id), ())| id.clone()).collect();
        for id in bound {
            self.take_out(&id);
            self.index = index;
            changes.touch(TableTopic::PreparedQueries);
        }
    }

    /// Stores a query.
    ///
    /// # Errors
    /// The message for the client. Nothing was changed.
    pub fn set(
        &mut self,
        index: u64,
        query: &PreparedQuery,
        create: bool,
        re2_only: bool,
        session_exists: impl FnOnce(&Str) -> bool,
        changes: &mut ChangeSet,
    ) -> Result<(), Str> {
        let old = self.get(&query.id);
        if old.is_none() && !create {
            return Err(unknown(&query.id));
        }
        let name = query.name_key();
        let taken = |names: &OrdMap<Str, Str>| names.get(&name).is_some_and(|id| *id != query.id);
        if query.is_template() && name.is_empty() && taken(&self.templates) {
            return Err(failed("a query template with an empty name already exists"));
        }
        if !name.is_empty() && (taken(&self.names) || taken(&self.templates)) {
            return Err(failed(format!("name '{}' aliases an existing query name", query.name)));
        }
        if self.get(&name).is_some_and(|other| other.id != query.id) {
            return Err(failed(format!("name '{}' aliases an existing query ID", query.name)));
        }
        if !query.session.is_empty() && !session_exists(&query.session) {
            return Err(failed(format!("invalid session {:?}", query.session.as_str())));
        }
        if !re2_only {
            template::check_legacy(query).map_err(bad_template)?;
        }
        let create = old.map_or(index, |q| q.index.create);
        let mut row = query.clone();
        row.index = RaftIndex { create, modify: index };
        self.take_out(&query.id);
        self.restore(Arc::new(row));
        if re2_only {
            self.mark_re2_only(query.id.clone());
        }
        self.index = index;
        changes.touch(TableTopic::PreparedQueries);
        Ok(())
    }

    /// Deletes a query.
    ///
    /// # Errors
    /// The message for the client. Nothing was changed.
    pub fn delete(&mut self, index: u64, id: &str, changes: &mut ChangeSet) -> Result<(), Str> {
        self.take_out(id).ok_or_else(|| unknown(id))?;
        self.index = index;
        changes.touch(TableTopic::PreparedQueries);
        Ok(())
    }

    /// Adds the table's records to a snapshot.
    pub fn save(&self, parts: &mut Parts) {
        if self.index > 0 {
            parts.head(Record::PreparedQueryTable { index: self.index });
            parts.rows(&self.rows, |_, query| Record::PreparedQuery(query.clone()));
            parts.rows(&self.re2_only, |id, ()| Record::PreparedQueryRe2(id.clone()));
        }
    }
}

/// Validates a query, and returns the lowest-format command that can store it.
pub(crate) fn command(query: Box<PreparedQuery>, create: bool) -> Result<Command, Str> {
    template::check(&query).map_err(bad_template)?;
    Ok(if Expression::of(&query).is_none() || pattern::legacy::accepts(&query.template.regexp) {
        Command::PreparedQuerySet { query, create }
    } else {
        Command::PreparedQueryRe2Set { query, create }
    })
}

fn bad_template(why: String) -> Str {
    failed(format!("failed compiling template: {why}"))
}

trait NameKey {
    fn name_key(&self) -> Str;
}

impl NameKey for PreparedQuery {
    fn name_key(&self) -> Str {
        fold(&self.name)
    }
}

fn failed(why: impl std::fmt::Display) -> Str {
    Str::from(format!("raft apply failed: {why}"))
}

fn unknown(id: &str) -> Str {
    Str::from(format!("Cannot modify non-existent prepared query: '{id}'"))
}
