//! The encodings of Raft log entries, snapshots and queries match those of released versions.

use ::types::{
    ca::{CaAnswer, CaRequest},
    codec,
    command::{Command, CommandResponse, KvOp, Proposal},
    entry::{ConfigEntry, EntryKind},
    event::UserEvent,
    query::{Query, QueryOptions, QueryResponse, QueryResult},
    record::{PeerMeta, ServicePort},
};
use catalog::snapshot::{Records, show_records};
use exemplar::Book;
use serde::{Serialize, de::DeserializeOwned};

struct InBook<'b>(&'b mut Book);

impl Records for InBook<'_> {
    fn see<T: Serialize + DeserializeOwned>(&mut self) {
        self.0.check::<T>("Record");
    }
}

/// Checks the encoding of one config entry per kind, with every field of storage format 3 set. That format stores its new fields as JSON,
/// so their names must not change.
fn check_full_entries(book: &mut Book) -> anyhow::Result<()> {
    for kind in EntryKind::ALL {
        let entry =
            codec::without_newer(3, &ConfigEntry { body: kind.sample(), ..ConfigEntry::new(*kind, "web") })?;
        book.tagged_line(&format!("FullEntry/{kind}"), &entry);
        book.line(&format!("FullEntry/{kind}"), &codec::encode(&entry)?, |recorded| {
            let read: ConfigEntry = codec::decode(recorded).map_err(|e| e.to_string())?;
            codec::encode(&read).map_err(|e| e.to_string())
        });
    }
    Ok(())
}

#[test]
fn commands_queries_and_answers_keep_their_bytes() -> anyhow::Result<()> {
    let mut book =
        Book::open(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/formats/types.txt")).with_tagged_layout();
    book.check::<ConfigEntry>("ConfigEntry");
    book.check::<KvOp>("KvOp");
    book.check::<Command>("Command");
    book.check::<Proposal>("Proposal");
    book.check::<CommandResponse>("CommandResponse");
    book.check::<Query>("Query");
    book.check::<QueryOptions>("QueryOptions");
    book.check::<QueryResult>("QueryResult");
    book.check::<QueryResponse>("QueryResponse");
    book.check::<CaRequest>("CaRequest");
    book.check::<CaAnswer>("CaAnswer");
    book.check::<UserEvent>("UserEvent");
    show_records(&mut InBook(&mut book));
    check_full_entries(&mut book)?;
    // Also check the types of the tagged fields that occur outside config entries.
    book.check::<ServicePort>("ServicePort");
    book.check::<PeerMeta>("PeerMeta");
    book.finish();
    Ok(())
}
