//! Names of partitions and namespaces.

use crate::Str;

/// Maximum length, because these names are used as DNS labels.
const NAME_MAX: usize = 63;

/// Validates a partition or namespace name. `what` names the kind in the error.
///
/// # Errors
/// The message for the client.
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
