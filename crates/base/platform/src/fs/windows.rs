//! Files on Windows.

use super::{Existing, Space, acl};
use std::{
    fs::{self, File, Metadata},
    io::{self, ErrorKind},
    os::windows::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _},
    os::windows::io::{AsRawHandle as _, HandleOrInvalid, OwnedHandle},
    path::Path,
    time::Duration,
};
use windows_sys::Win32::{
    Foundation::{
        ERROR_ACCESS_DENIED, ERROR_INVALID_FUNCTION, ERROR_INVALID_PARAMETER, ERROR_NOT_SUPPORTED,
        ERROR_SHARING_VIOLATION, GENERIC_WRITE,
    },
    Storage::FileSystem::{FILE_FLAG_BACKUP_SEMANTICS, GetDiskFreeSpaceExW, ReOpenFile},
};

fn is_private(mode: u32) -> bool {
    mode & 0o077 == 0
}

fn is_one_of(error: &io::Error, codes: &[u32]) -> bool {
    error.raw_os_error().is_some_and(|code| codes.contains(&code.cast_unsigned()))
}

/// Opens a file, creating it with permissions `mode` if it is missing.
pub fn create(path: impl AsRef<Path>, existing: Existing, mode: u32) -> io::Result<File> {
    let path = path.as_ref();
    if path.file_name().is_some_and(|name| name.as_encoded_bytes().contains(&b':')) {
        // On NTFS, a name with a colon refers to an alternate data stream of another file.
        return Err(io::Error::new(ErrorKind::InvalidFilename, "a file name cannot have a colon on Windows"));
    }
    if !is_private(mode) {
        return existing.options().create(true).create_new(existing == Existing::Refuse).open(path);
    }
    match acl::create_file(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists && existing != Existing::Refuse => {
            existing.options().open(path)
        }
        Ok(_) if existing == Existing::Append => existing.options().open(path),
        created => created,
    }
}

/// Truncates a file. This works even for an append-only handle, which lacks the right to truncate.
#[expect(unsafe_code, reason = "one call of the Windows API")]
pub fn truncate(file: &File, len: u64) -> io::Result<()> {
    // SAFETY: the old handle is open, and nothing else owns the new one.
    let writable = unsafe {
        HandleOrInvalid::from_raw_handle(ReOpenFile(file.as_raw_handle(), GENERIC_WRITE, acl::SHARE_ALL, 0))
    };
    File::from(OwnedHandle::try_from(writable).map_err(|_invalid| io::Error::last_os_error())?).set_len(len)
}

/// Creates the missing directories of a path. `mode` applies only to the last directory.
pub fn create_dirs(path: &Path, mode: u32) -> io::Result<()> {
    if !is_private(mode) || path.as_os_str().is_empty() {
        return fs::create_dir_all(path);
    }
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    acl::create_dir(path).or_else(|error| if path.is_dir() { Ok(()) } else { Err(error) })
}

/// Creates the data directory with a private ACL, or restricts the ACL of an existing one. This is needed because by default every user can
/// add files below `C:\` and `ProgramData`.
pub fn create_data_dir(path: &Path) -> io::Result<()> {
    if !path.is_dir() {
        // Check the owner, because another user may have created the directory in the meantime.
        return create_dirs(path, 0o700).and_then(|()| check_owner(path));
    }
    check_owner(path)?;
    acl::protect(path).map_err(|error| {
        let remedy = "give the agent's account full control, or disable inheritance on the directory";
        io::Error::new(error.kind(), format!("cannot restrict access: {error}; {remedy}"))
    })?;
    let mut pending = vec![path.to_owned()];
    while let Some(dir) = pending.pop() {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            match check_owner(&entry.path()) {
                // A running agent replaced the file concurrently.
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                checked => checked?,
            }
            pending.extend(entry.file_type()?.is_dir().then(|| entry.path()));
        }
    }
    Ok(())
}

/// Fails if `path` is owned by an untrusted account. A file's owner can always change its ACL, and so could make the agent run commands by
/// writing a script check definition into the data directory.
fn check_owner(path: &Path) -> io::Result<()> {
    let Some(owner) = acl::untrusted_owner(path)? else { return Ok(()) };
    let path = path.display();
    Err(io::Error::other(format!(
        "{path} belongs to another account ({owner}); remove it, or if you trust its content and ACL, run: \
         icacls \"{path}\" /setowner *S-1-5-32-544 /T"
    )))
}

/// Gives the file a private ACL if `mode` excludes group and others, unless the file already has an ACL of its own.
pub fn set_mode(path: impl AsRef<Path>, mode: u32) -> io::Result<()> {
    if is_private(mode) { acl::protect(path.as_ref()) } else { Ok(()) }
}

/// Does nothing, because Windows has no umask.
pub fn override_umask(_file: &File, _mode: u32) -> io::Result<()> {
    Ok(())
}

/// Fails, because Windows has no numeric owners.
pub fn chown(_path: &Path, _user: Option<u32>, _group: Option<u32>) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Fails, because Windows has no FIFOs.
pub fn create_fifo(_path: &Path) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Retries on the error `codes` for up to a second, because virus scanners and indexers briefly open new files and directories.
fn retry<T>(codes: &[u32], mut operation: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    for attempt in 0..10 {
        match operation() {
            Err(error) if is_one_of(&error, codes) => std::thread::sleep(Duration::from_millis(1 << attempt)),
            done => return done,
        }
    }
    operation()
}

/// Renames `from`, replacing `to`.
pub fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    retry(&[ERROR_ACCESS_DENIED, ERROR_SHARING_VIOLATION], || fs::rename(&from, &to))
}

fn open_file_or_dir(path: &Path) -> io::Result<File> {
    retry(&[ERROR_SHARING_VIOLATION], || {
        File::options().write(true).custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(path)
    })
}

/// Fails unless the file or directory exists and this user may write to it.
pub fn check_writable(path: &Path) -> io::Result<()> {
    open_file_or_dir(path).map(drop)
}

/// Syncs a directory's entries, if the file system and the directory's ACL allow it.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    match open_file_or_dir(dir).and_then(|opened| opened.sync_all()) {
        Err(error)
            if is_one_of(
                &error,
                &[ERROR_ACCESS_DENIED, ERROR_INVALID_FUNCTION, ERROR_INVALID_PARAMETER, ERROR_NOT_SUPPORTED],
            ) =>
        {
            Ok(())
        }
        synced => synced,
    }
}

/// Whether the file may be executable.
pub fn is_executable(file: &Metadata) -> bool {
    file.is_file()
}

/// Always `false`, because the metadata does not include the ACL.
pub fn is_private(_file: &Metadata) -> bool {
    false
}

/// Always returns `false`, because Unix sockets are not supported on Windows.
pub fn is_socket(_file: &Metadata) -> bool {
    false
}

/// Returns a fingerprint that changes when the file is written or replaced.
pub fn version(file: &Metadata) -> [u64; 4] {
    [file.last_write_time(), file.creation_time(), file.file_size(), file.file_attributes().into()]
}

/// The size of the file system that holds the directory `path`.
#[expect(unsafe_code, reason = "one call of the Windows API")]
pub fn space(path: &Path) -> io::Result<Space> {
    let path = acl::wide(path)?;
    let (mut available, mut total, mut free) = (0, 0, 0);
    // SAFETY: the path is NUL-terminated, and each other pointer is to a `u64`.
    acl::check(unsafe {
        GetDiskFreeSpaceExW(path.as_ptr(), &raw mut available, &raw mut total, &raw mut free)
    })?;
    Ok(Space { total, used: total.saturating_sub(free), available, inodes: None })
}

/// Reads and writes at an offset. Unlike on Unix, these calls move the file's cursor.
pub trait FileExt {
    /// Performs one read at `offset`, and returns the number of bytes read.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Reads from `offset` until the buffer is full.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// Writes all of `bytes` at `offset`.
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
}

impl FileExt for File {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.seek_read(buffer, offset)
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        repeat(buffer.len(), ErrorKind::UnexpectedEof, |done| {
            self.seek_read(&mut buffer[done..], offset + done as u64)
        })
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        repeat(bytes.len(), ErrorKind::WriteZero, |done| {
            self.seek_write(&bytes[done..], offset + done as u64)
        })
    }
}

fn repeat(
    len: usize,
    if_stuck: ErrorKind,
    mut step: impl FnMut(usize) -> io::Result<usize>,
) -> io::Result<()> {
    let mut done = 0;
    while done < len {
        done += Some(step(done)?).filter(|bytes| *bytes > 0).ok_or(if_stuck)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sharing_violation_is_retried_but_not_for_ever() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("scanned");
        let mut scanner =
            Some(File::options().write(true).create_new(true).share_mode(0).open(&path).unwrap());
        assert!(is_one_of(&check_writable(&path).unwrap_err(), &[ERROR_SHARING_VIOLATION]));
        retry(&[ERROR_SHARING_VIOLATION], || File::open(&path).inspect_err(|_| drop(scanner.take())))
            .unwrap();
        assert!(scanner.is_none());
    }
}
