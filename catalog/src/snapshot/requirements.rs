//! Computes the format version that a state requires.

use super::{
    parts::{Parts, Sink},
    survey::Survey,
};
use crate::store::Store;
use types::format::{FIRST, Requirement, of_snapshot};

impl Store {
    /// Returns a lower bound on the storage format that this state requires. It runs in constant time, because it checks only for the
    /// features of formats 5 and 6.
    pub fn format_in_use(&self) -> u8 {
        let features = [
            (self.histories.0.len(), types::kv_history::FORMAT),
            (self.replicas.0.len(), types::kv_replica::FORMAT),
            (self.checkers.len(), types::external::FORMAT),
            (self.expected_primary.iter().len(), types::primary::FORMAT),
            (self.finish.iter().len(), types::migration::FORMAT),
        ];
        features.into_iter().filter(|(rows, _)| *rows > 0).map(|(_, format)| format).fold(FIRST, u8::max)
    }

    /// Lists the objects that require a format version above 1, highest version first. Scans every row except KV entries and coordinates,
    /// whose records cannot gain fields.
    pub fn requirements(&self) -> Vec<Requirement> {
        let mut rows = self.clone();
        (rows.kv, rows.coordinates) = Default::default();
        let mut survey = Survey::default();
        let restore =
            rows.staging.take().and_then(|staging| staging.chunks.front().map(|head| of_snapshot(head)));
        if let Some(format) = restore.filter(|format| *format > FIRST) {
            survey.note(format, "Restore", || None);
        }
        let (mut parts, mut out) = (Parts::default(), Sink { survey: Some(survey), ..Sink::default() });
        rows.save(&mut parts);
        parts.heads.iter().for_each(|head| out.put(head));
        for part in &mut parts.rows {
            while part.write(&mut out) {}
        }
        out.survey.map(Survey::finish).unwrap_or_default()
    }

    /// Returns the lowest format version that a server must support to hold this state. Snapshots are written in that version.
    pub fn format(&self) -> u8 {
        self.requirements().first().map_or(FIRST, |highest| highest.format)
    }
}
