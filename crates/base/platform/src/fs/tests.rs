use super::*;
use std::{fs, io::Write as _, path::Path};

fn is_private(path: &Path) -> bool {
    cfg_select! {
        unix => { std::os::unix::fs::MetadataExt::mode(&path.metadata().unwrap()) & 0o077 == 0 }
        windows => { acl::is_private(path) }
    }
}

#[test]
fn an_existing_file_is_treated_alike_with_every_mode() {
    let dir = tempfile::tempdir().unwrap();
    for mode in [0o600, 0o644] {
        for (existing, expected) in [
            (Existing::Refuse, "old"),
            (Existing::Truncate, "x"),
            (Existing::Keep, "xld"),
            (Existing::Append, "oldx"),
        ] {
            let path = dir.path().join(format!("{existing:?} ü {mode}"));
            let write = |text: &str| create(&path, existing, mode)?.write_all(text.as_bytes());
            write("old").unwrap();
            assert_eq!(write("x").is_err(), existing == Existing::Refuse);
            assert_eq!(fs::read_to_string(&path).unwrap(), expected);
            assert!(mode != 0o600 || is_private(&path));
            truncate(&create(&path, Existing::Append, mode).unwrap(), 0).unwrap();
            assert_eq!(path.metadata().unwrap().len(), 0);
        }
    }
}

#[test]
fn a_file_is_replaced_in_a_private_directory_with_a_long_path() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("a".repeat(150)).join("b".repeat(150));
    assert_eq!(sync_dir(&dir).unwrap_err().kind(), io::ErrorKind::NotFound);
    assert_eq!(check_writable(&dir).unwrap_err().kind(), io::ErrorKind::NotFound);
    for text in [b"old", b"new"] {
        create_dirs(&dir, 0o700).unwrap();
        create(dir.join("next"), Existing::Refuse, 0o600).unwrap().write_all_at(text, 5).unwrap();
        rename(dir.join("next"), dir.join("file")).unwrap();
        sync_dir(&dir).unwrap();
    }
    let file = File::open(dir.join("file")).unwrap();
    let mut text = [0; 3];
    file.read_exact_at(&mut text, 5).unwrap();
    assert_eq!(&text, b"new");
    assert_eq!(file.read_exact_at(&mut text, 6).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    assert!(is_private(&dir) && check_writable(&dir).is_ok());
    assert!(space(root.path()).unwrap().available > 0);
}

#[cfg(windows)]
#[test]
fn a_data_directory_is_protected_and_gets_no_streams() {
    let dir = tempfile::tempdir().unwrap();
    let new = dir.path().join("new");
    create_data_dir(&new).unwrap();
    // Use a private parent directory, because Wine makes even a protected ACL inherit its parent's entries.
    let old = new.join("old");
    fs::create_dir(&old).unwrap();
    create_data_dir(&old).unwrap();
    assert!(is_private(&new) && is_private(&old));
    assert!(
        create(dir.path().join("12:00.snap"), Existing::Refuse, 0o600)
            .unwrap_err()
            .to_string()
            .contains("colon")
    );
}

#[cfg(target_os = "linux")]
#[test]
fn a_name_locks_a_file() {
    let file = tempfile::tempfile().unwrap();
    let held = lock_by_name(&file).unwrap().unwrap();
    assert_eq!(lock_by_name(&file).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    drop(held);
    lock_by_name(&file).unwrap();
}
