//! Names of files on disk.

use rustix::io::Errno;
use std::{fs::File, io, path::Path, sync::Once};

/// Puts the names in a directory on disk.
///
/// Some file systems (shared folders of virtual machines among them) cannot do that for a directory. Then all of the file system is
/// synced, which is as much as can be asked of it, and a line in the log says once that this may not be enough.
///
/// # Errors
/// The directory cannot be opened, or the disk failed.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    let opened = File::open(dir)?;
    match opened.sync_all() {
        Err(error) if cannot(&error) => {
            static TOLD: Once = Once::new();
            TOLD.call_once(|| {
                tracing::warn!(dir = %dir.display(), %error,
                    "this file system cannot sync directories: files that were made just before a power failure may be missing after it");
            });
        }
        synced => return synced,
    }
    match rustix::fs::syncfs(&opened).map_err(io::Error::from) {
        Err(error) if cannot(&error) => Ok(()),
        synced => synced,
    }
}

/// Whether the call does not exist for this directory, which says nothing about the disk.
fn cannot(error: &io::Error) -> bool {
    let errno = Errno::from_io_error(error);
    [Errno::INVAL, Errno::BADF, Errno::OPNOTSUPP, Errno::NOSYS].map(Some).contains(&errno)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_cannot_be_synced_is_no_failure() {
        // The kernel has no such call for this one.
        let proc = Path::new("/proc");
        assert!(File::open(proc).unwrap().sync_all().is_err());
        sync_dir(proc).unwrap();
        assert_eq!(sync_dir(Path::new("/proc/none")).unwrap_err().kind(), io::ErrorKind::NotFound);
        assert!(!cannot(&Errno::IO.into()) && !cannot(&Errno::NOSPC.into()));
    }
}
