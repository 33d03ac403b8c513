//! Files on Linux and macOS.

pub use std::{
    fs::rename,
    os::unix::fs::{FileExt, chown},
};

use super::{Existing, Space};
use rustix::io::Errno;
use std::{
    fs::{self, DirBuilder, File, Metadata, Permissions},
    io,
    os::unix::fs::{
        DirBuilderExt as _, FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _,
    },
    path::Path,
    sync::Once,
};

/// Opens a file, creating it with permissions `mode` if it is missing.
pub fn create(path: impl AsRef<Path>, existing: Existing, mode: u32) -> io::Result<File> {
    existing.options().create(true).create_new(existing == Existing::Refuse).mode(mode).open(path)
}

/// Shortens a file, even one that is open for appending.
pub fn truncate(file: &File, len: u64) -> io::Result<()> {
    file.set_len(len)
}

/// Creates the missing directories of a path.
pub fn create_dirs(path: &Path, mode: u32) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(mode).create(path)
}

/// Creates the data directory if it is missing, without write access for other users.
pub fn create_data_dir(path: &Path) -> io::Result<()> {
    create_dirs(path, 0o755)
}

/// Sets the permissions, whatever the umask.
pub fn set_mode(path: impl AsRef<Path>, mode: u32) -> io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(mode))
}

/// Sets the exact mode of a file from [`create`], ignoring the umask.
pub fn override_umask(file: &File, mode: u32) -> io::Result<()> {
    file.set_permissions(Permissions::from_mode(mode))
}

/// Creates a FIFO that only this user can read and write.
pub fn create_fifo(path: &Path) -> io::Result<()> {
    use nix::sys::stat::Mode;
    Ok(nix::unistd::mkfifo(path, Mode::S_IRUSR | Mode::S_IWUSR)?)
}

/// Fails unless the file or directory exists and this user may write to it.
pub fn check_writable(path: &Path) -> io::Result<()> {
    Ok(rustix::fs::access(path, rustix::fs::Access::WRITE_OK)?)
}

/// Whether the file is executable.
pub fn is_executable(file: &Metadata) -> bool {
    file.is_file() && file.mode() & 0o111 != 0
}

/// Whether this user owns the file, and no other has any access to it.
pub fn is_private(file: &Metadata) -> bool {
    file.uid() == rustix::process::geteuid().as_raw() && file.mode() & 0o077 == 0
}

/// Whether the file is a Unix socket.
pub fn is_socket(file: &Metadata) -> bool {
    file.file_type().is_socket()
}

/// Returns a fingerprint that changes when the file is written or replaced.
pub fn version(file: &Metadata) -> [u64; 4] {
    [file.mtime().cast_unsigned(), file.mtime_nsec().cast_unsigned(), file.size(), file.ino()]
}

/// The size of the file system that holds `path`.
pub fn space(path: &Path) -> io::Result<Space> {
    let stats = rustix::fs::statvfs(path)?;
    let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
    Ok(Space {
        total: bytes(stats.f_blocks),
        used: bytes(stats.f_blocks.saturating_sub(stats.f_bfree)),
        available: bytes(stats.f_bavail),
        inodes: Some((stats.f_files.saturating_sub(stats.f_ffree), stats.f_files)),
    })
}

/// Syncs a directory, to make its entries durable.
///
/// Some file systems, such as the shared folders of virtual machines, cannot sync a directory. The fallback on Linux is to sync the whole
/// file system. A warning that this may not be durable is logged once.
///
/// # Errors
/// The directory cannot be opened, or the disk has failed.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    let opened = File::open(dir)?;
    match opened.sync_all() {
        Err(error) if is_unsupported(&error) => {
            static WARNED: Once = Once::new();
            WARNED.call_once(|| {
                tracing::warn!(dir = %dir.display(), %error,
                    "this file system cannot sync directories: files that were made just before a power failure may be missing after it");
            });
        }
        synced => return synced,
    }
    #[cfg(target_os = "linux")]
    match rustix::fs::syncfs(&opened).map_err(io::Error::from) {
        Err(error) if is_unsupported(&error) => {}
        synced => return synced,
    }
    Ok(())
}

/// Whether the error means that the directory does not support fsync, rather than that the disk has failed.
fn is_unsupported(error: &io::Error) -> bool {
    let errno = Errno::from_io_error(error);
    [Errno::INVAL, Errno::BADF, Errno::OPNOTSUPP, Errno::NOTSUP, Errno::NOSYS].map(Some).contains(&errno)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_cannot_be_synced_is_no_failure() {
        let proc = Path::new("/proc");
        assert!(File::open(proc).unwrap().sync_all().is_err());
        sync_dir(proc).unwrap();
        assert!(!is_unsupported(&Errno::IO.into()) && !is_unsupported(&Errno::NOSPC.into()));
    }
}
