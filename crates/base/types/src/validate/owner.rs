//! Names of partitions and namespaces.

use crate::Str;

/// Most characters: they are labels of host names.
const NAME_MAX: usize = 63;

/// Whether a partition or a namespace, as `what` says, can have this name.
///
/// # Errors
/// The text that clients see.
pub fn owner_name(what: &str, name: &str) -> Result<(), Str> {
    let fine = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    let ends = name.starts_with('-') || name.ends_with('-');
    if name.is_empty() || name.len() > NAME_MAX || ends || !name.bytes().all(fine) {
        return Err(Str::from(format!(
            "{what} name {name:?} is not valid: it must have 1 to {NAME_MAX} characters of a-z, 0-9 and '-', and neither \
             begin nor end with '-'"
        )));
    }
    Ok(())
}
