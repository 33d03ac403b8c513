//! Numbers of the forms in which things are stored and sent.
//!
//! The first release reads format 1. Whatever is new since raises the number by one in each release, and says of itself which number
//! it needs: a command by [`Command::facts`](crate::command::Command::facts), a message by its first byte, a snapshot in its header.
//! What needs nothing new is written as format 1 for ever, so that the first release reads it.

/// The highest format that this program understands.
pub const FORMAT: u8 = 5;
/// What the first release understands.
pub const FIRST: u8 = 1;
/// The first format in which records carry tagged fields.
pub const TAGGED: u8 = 4;
/// The first format with [`Rules::Revised`].
pub const REVISED: u8 = 5;
/// Tag by which agents tell it in gossip. The first release has none.
pub const TAG: &str = "fmt";

/// First bytes of every snapshot of the state; its format comes next, two bytes, little-endian.
pub const SNAPSHOT_MAGIC: &[u8; 8] = b"PRAETOR\0";

/// The rules by which a command is applied. A log replays to the same state in every release, so a corrected rule applies only to
/// the commands that ask for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rules {
    /// Those of formats 1 to 4.
    Original,
    /// Those of [`Command::Revised`](crate::command::Command::Revised).
    Revised,
}

/// Format that a member understands by the value of its tag [`TAG`], `""` without one.
pub fn of_tag(value: &str) -> u8 {
    value.parse().unwrap_or(FIRST)
}

/// Format of an encoded message, such as an entry of the log; one without content has none to understand.
pub fn of_message(bytes: &[u8]) -> u8 {
    bytes.first().copied().unwrap_or(FIRST)
}

/// Format of the snapshot that begins with `head`, [`FIRST`] for what is none.
pub fn of_snapshot(head: &[u8]) -> u8 {
    match head.strip_prefix(SNAPSHOT_MAGIC) {
        Some(&[low, 0, ..]) => low.max(FIRST),
        Some([_, _, ..]) => u8::MAX,
        _ => FIRST,
    }
}

/// What operators read where something needs a newer program.
pub fn needs(format: u8, understood: u8) -> String {
    format!("needs a version of praetor that understands format {format}, this one understands {understood}")
}

/// The objects of one kind that require one format.
#[derive(Clone, Default, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
pub struct Requirement {
    /// The format.
    pub format: u8,
    /// Their kind, as `snapshot inspect` names it.
    pub kind: String,
    /// How many there are.
    pub count: u64,
    /// The names of the first ones.
    pub names: Vec<String>,
}
