//! Properties of a command that are checked before it is proposed to Raft. Their values are listed after the definition of [`Command`].

use super::KvOp;
use crate::{
    entry::EntryKind,
    format::FIRST,
    txn::{KvVerb, RowVerb, TxnOp},
};

/// Which agents may originate a command, from least to most trusted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Writer {
    /// Any agent may submit the command on behalf of its API clients.
    Agent,
    /// A server of any datacenter may submit the command.
    AnyServer,
    /// A server of this datacenter, on its own behalf.
    Server,
}

/// The static properties of a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Facts {
    /// Which agents may originate the command.
    pub writer: Writer,
    /// Whether the command changes global data, and so is applied in the primary datacenter.
    pub global: bool,
    /// The format version that introduced this command. [`Command::format`](super::Command::format) also considers tagged fields.
    pub format: u8,
}

impl Facts {
    /// The properties of a command that holds both.
    pub(super) fn and(self, other: Self) -> Self {
        Self {
            writer: self.writer.max(other.writer),
            global: self.global || other.global,
            format: self.format.max(other.format),
        }
    }
}

/// A client command that is applied in a single datacenter.
pub(super) const fn local(format: u8) -> Facts {
    Facts { writer: Writer::Agent, global: false, format }
}

/// A client command that is applied in the primary datacenter and replicated.
pub(super) const fn global(format: u8) -> Facts {
    Facts { global: true, ..local(format) }
}

/// The properties of a command that writes a config entry. The command is applied in the primary datacenter if entries of `kind` are
/// replicated.
pub(super) const fn of_entry(kind: EntryKind, format: u8) -> Facts {
    Facts { global: kind.is_shared(), ..local(format) }
}

/// An internal command of the leader.
pub(super) const fn own(format: u8) -> Facts {
    Facts { writer: Writer::Server, ..local(format) }
}

impl KvOp {
    pub(super) fn format(&self) -> u8 {
        match self {
            Self::Set { .. }
            | Self::Cas { .. }
            | Self::Delete { .. }
            | Self::DeleteCas { .. }
            | Self::DeleteTree { .. }
            | Self::Lock { .. }
            | Self::Unlock { .. } => FIRST,
            Self::WithTtl { write, .. } => write.format(),
        }
    }
}

impl TxnOp {
    pub(super) fn format(&self) -> u8 {
        match self {
            Self::Kv { verb, .. } => match verb {
                KvVerb::Set
                | KvVerb::Cas
                | KvVerb::Lock
                | KvVerb::Unlock
                | KvVerb::Get
                | KvVerb::GetOrEmpty
                | KvVerb::GetTree
                | KvVerb::CheckIndex
                | KvVerb::CheckSession
                | KvVerb::CheckNotExists
                | KvVerb::Delete
                | KvVerb::DeleteTree
                | KvVerb::DeleteCas
                | KvVerb::Unknown(_) => FIRST,
            },
            Self::Node { verb, .. } | Self::Service { verb, .. } | Self::Check { verb, .. } => match verb {
                RowVerb::Get
                | RowVerb::Set
                | RowVerb::Cas
                | RowVerb::Delete
                | RowVerb::DeleteCas
                | RowVerb::Unknown(_) => FIRST,
            },
        }
    }
}

impl EntryKind {
    /// Lowest format that an agent must understand to decode an entry of this kind.
    pub fn format(self) -> u8 {
        match self {
            Self::RateLimit | Self::ProductUsage => 6,
            Self::RequestLimit => 3,
            Self::ServiceDefaults
            | Self::ProxyDefaults
            | Self::Mesh
            | Self::ServiceResolver
            | Self::ServiceSplitter
            | Self::ServiceRouter
            | Self::ServiceIntentions
            | Self::IngressGateway
            | Self::TerminatingGateway
            | Self::ExportedServices
            | Self::SamenessGroup
            | Self::JwtProvider
            | Self::ApiGateway
            | Self::BoundApiGateway
            | Self::HttpRoute
            | Self::TcpRoute
            | Self::InlineCertificate
            | Self::FileSystemCertificate => FIRST,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Str,
        command::{Command, Proposal},
        format::{FORMAT, SNAPSHOT_MAGIC},
        record::Partition,
    };
    use bytes::Bytes;

    #[test]
    fn a_command_needs_what_its_newest_part_needs() {
        let new = || Command::PartitionWithoutGossipSet(Box::<Partition>::default());
        let batch = Command::Batch(vec![Command::Noop, new(), Command::CaSerial]);
        assert_eq!(batch.facts(), own(2));
        let shared = Command::FederationStateDelete { datacenter: "dc1".into() };
        assert_eq!(
            Command::Batch(vec![new(), shared]).facts(),
            Facts { writer: Writer::AnyServer, ..global(2) }
        );
        assert_eq!(Command::Batch(vec![Command::Noop]).facts(), local(FIRST));
    }

    #[test]
    fn a_restore_needs_what_its_snapshot_needs() {
        let piece = |at, version: [u8; 2]| {
            let data: Bytes = [&SNAPSHOT_MAGIC[..], &version, b"rest"].concat().into();
            Command::RestoreChunk { id: Str::new("r"), at, data }.facts().format
        };
        assert_eq!([piece(0, [1, 0]), piece(0, [2, 0]), piece(0, [1, 1]), piece(1, [2, 0])], [1, 2, 255, 1]);
        let nonsense =
            Command::RestoreChunk { id: "r".into(), at: 0, data: Bytes::from_static(b"PRAETOR\0") };
        assert_eq!(nonsense.facts().format, FIRST, "refused when it is applied");
    }

    #[test]
    fn an_encoded_chunk_is_recognised_in_every_format() {
        let is_chunk = |format, proposed_at_ms, command| {
            let encoded = crate::codec::encode_as(format, &Proposal { proposed_at_ms, command }).unwrap();
            Proposal::is_restore_chunk(&encoded)
        };
        for format in FIRST..=FORMAT {
            for time in [0, 19, u64::MAX] {
                assert!(is_chunk(
                    format,
                    time,
                    Command::RestoreChunk { id: "r".into(), at: 1, data: "x".into() }
                ));
                assert!(!is_chunk(format, time, Command::discard_restore("r".into())));
                assert!(!is_chunk(format, time, Command::Noop));
            }
        }
        assert!(!Proposal::is_restore_chunk(&[]) && !Proposal::is_restore_chunk(&[1, 19]));
    }
}
