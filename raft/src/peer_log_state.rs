//! Tracks what each peer has acknowledged, to detect a log that was lost or rolled back.
//!
//! A peer that restarts with an empty or older disk lacks entries that it acknowledged. Its response looks like an ordinary log
//! conflict; only the record of its acknowledgements distinguishes the two.

use crate::{
    ServerId,
    type_config::{LogId, Vote},
};
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// The last entry that each peer acknowledged, with the leader's vote at the time.
#[derive(Default)]
pub struct PeerLogState(Mutex<BTreeMap<ServerId, (Vote, Option<LogId>)>>);

impl PeerLogState {
    /// Records that `member` acknowledged all entries up to `upto`.
    pub fn record(&self, member: ServerId, vote: Vote, upto: Option<LogId>) {
        let mut peer_logs = self.0.lock();
        let known = peer_logs.entry(member).or_insert((vote, upto));
        if known.0 != vote {
            *known = (vote, upto);
        }
        known.1 = known.1.max(upto);
    }

    /// Whether `member` acknowledged `entry` under this vote.
    pub fn acknowledged(&self, member: ServerId, vote: Vote, entry: Option<LogId>) -> bool {
        let peer_logs = self.0.lock();
        entry.is_some() && peer_logs.get(&member).is_some_and(|(by, upto)| *by == vote && entry <= *upto)
    }

    /// Clears the record of `member`, whose log is about to be replicated again.
    pub fn forget(&self, member: ServerId) {
        self.0.lock().remove(&member);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_was_acknowledged_to_this_leadership_is_missed() {
        let (peer_logs, me) = (PeerLogState::default(), ServerId(2));
        let (now, later) = (Vote::new_committed(3, ServerId(1)), Vote::new_committed(5, ServerId(1)));
        let at = |index| Some(LogId::new_term_index(3, index));
        assert!(!peer_logs.acknowledged(me, now, at(4)));
        peer_logs.record(me, now, at(7));
        peer_logs.record(me, now, at(6));
        assert!(peer_logs.acknowledged(me, now, at(7)) && peer_logs.acknowledged(me, now, at(4)));
        assert!(!peer_logs.acknowledged(me, now, at(8)) && !peer_logs.acknowledged(me, now, None));
        // An acknowledgement does not count under a later vote: another leader may have replaced uncommitted entries meanwhile.
        assert!(!peer_logs.acknowledged(me, later, at(4)));
        peer_logs.forget(me);
        assert!(!peer_logs.acknowledged(me, now, at(4)));
    }
}
