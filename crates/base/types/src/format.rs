//! Version numbers of the storage and wire formats.
//!
//! The first release reads format 1, and each release that extends the format increments the number. A command declares the format that it
//! needs in [`Command::facts`](crate::command::Command::facts), a message in its first byte, and a snapshot in its header. Data that uses
//! no newer feature is always written as format 1, so that the first release can read it.

/// The highest format that this program understands.
pub const FORMAT: u8 = 6;
/// The format of the first release.
pub const FIRST: u8 = 1;
/// The first format in which records carry tagged fields.
pub const TAGGED: u8 = 4;
/// The first format with [`Rules::Revised`].
pub const REVISED: u8 = 5;
/// The first format in which a forwarded request names its origin.
pub const RELAYED: u8 = 6;
/// The gossip tag in which agents advertise their format. The first release does not set it.
pub const TAG: &str = "fmt";

/// The first bytes of every state snapshot. The format version follows as a little-endian `u16`.
pub const SNAPSHOT_MAGIC: &[u8; 8] = b"PRAETOR\0";

/// The version of the state machine logic that applies a command. Every release must replay a log to the same state, so a fix to that logic
/// affects only commands that opt in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rules {
    /// The state machine's behavior in formats 1 to 4.
    Original,
    /// The rules for [`Command::Revised`](crate::command::Command::Revised).
    Revised,
}

/// Parses a member's format from its [`TAG`] value, which is `""` if the tag is absent.
pub fn of_tag(value: &str) -> u8 {
    value.parse().unwrap_or(FIRST)
}

/// Returns the format of an encoded message, such as a log entry. An empty message counts as format 1.
pub fn of_message(bytes: &[u8]) -> u8 {
    bytes.first().copied().unwrap_or(FIRST)
}

/// Returns the format of the snapshot that begins with `head`, or [`FIRST`] if it is not a snapshot.
pub fn of_snapshot(head: &[u8]) -> u8 {
    match head.strip_prefix(SNAPSHOT_MAGIC) {
        Some(&[low, 0, ..]) => low.max(FIRST),
        Some([_, _, ..]) => u8::MAX,
        _ => FIRST,
    }
}

/// Builds the error message for data that needs a newer release.
pub fn needs(format: u8, understood: u8) -> String {
    format!("needs a version of praetor that understands format {format}, this one understands {understood}")
}

/// The stored objects of one kind that require a particular format version.
#[derive(Clone, Default, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
pub struct Requirement {
    /// The format version that the objects require.
    pub format: u8,
    /// The kind of object, as `snapshot inspect` names it.
    pub kind: String,
    /// The number of objects.
    pub count: u64,
    /// The names of the first few objects.
    pub names: Vec<String>,
}
