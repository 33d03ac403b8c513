//! The Windows ACL of private files. It is set at creation, because a handle opened before an ACL is set keeps its access.
#![expect(unsafe_code, reason = "the standard library takes no security descriptor")]

use std::{
    ffi::c_void,
    fs::File,
    io,
    os::windows::io::{AsRawHandle as _, FromRawHandle as _, OwnedHandle},
    path::Path,
    ptr::{null, null_mut},
};
use widestring::{U16CStr, U16CString};
use windows_sys::Win32::{
    Foundation::{GENERIC_READ, GENERIC_WRITE, INVALID_HANDLE_VALUE, LocalFree},
    Security::{
        Authorization::{
            ConvertSidToStringSidW, ConvertStringSecurityDescriptorToSecurityDescriptorW,
            GetNamedSecurityInfoW, SDDL_REVISION_1, SE_FILE_OBJECT, SetNamedSecurityInfoW,
        },
        DACL_SECURITY_INFORMATION, GetSecurityDescriptorControl, GetSecurityDescriptorDacl,
        GetSecurityDescriptorOwner, GetTokenInformation, OWNER_SECURITY_INFORMATION,
        PROTECTED_DACL_SECURITY_INFORMATION, PSID, SE_DACL_PROTECTED, SECURITY_ATTRIBUTES, TOKEN_QUERY,
        TOKEN_USER, TokenUser,
    },
    Storage::FileSystem::{
        CREATE_NEW, CreateDirectoryW, CreateFileW, FILE_FLAG_OPEN_REPARSE_POINT, FILE_SHARE_DELETE,
        FILE_SHARE_READ, FILE_SHARE_WRITE,
    },
    System::Threading::{GetCurrentProcess, OpenProcessToken},
};

pub(super) const SHARE_ALL: u32 = FILE_SHARE_READ | FILE_SHARE_WRITE | FILE_SHARE_DELETE;
/// Length of the longest path that Windows accepts without the prefix `\\?\`.
const SHORT_PATH_MAX: usize = 247;

pub(super) fn check(succeeded: i32) -> io::Result<()> {
    if succeeded == 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

fn check_code(code: u32) -> io::Result<()> {
    if code == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(code.cast_signed())) }
}

pub(super) fn wide(path: &Path) -> io::Result<U16CString> {
    let mut path = std::path::absolute(path)?;
    if path.as_os_str().len() > SHORT_PATH_MAX
        && let Some(text) = path.to_str().filter(|text| !text.starts_with(r"\\?\"))
    {
        path = text
            .strip_prefix(r"\\")
            .map_or_else(|| format!(r"\\?\{text}"), |share| format!(r"\\?\UNC\{share}"))
            .into();
    }
    U16CString::from_os_str(path).map_err(io::Error::other)
}

/// Memory that Windows has allocated for a result.
struct Allocated(*mut c_void);

impl Drop for Allocated {
    fn drop(&mut self) {
        // SAFETY: the pointer is null or from `LocalAlloc`, and has no other owner.
        unsafe { LocalFree(self.0) };
    }
}

/// # Safety
/// `sid` points to a security identifier.
unsafe fn sid_text(sid: PSID) -> io::Result<String> {
    let mut text = Allocated(null_mut());
    // SAFETY: the SID is valid, and the returned string is NUL-terminated.
    unsafe {
        check(ConvertSidToStringSidW(sid, (&raw mut text.0).cast()))?;
        Ok(U16CStr::from_ptr_str(text.0.cast()).to_string_lossy())
    }
}

/// The security identifier of this process's user, as text.
fn own_user() -> io::Result<String> {
    let mut token = null_mut();
    // SAFETY: on success, the call writes a handle that nothing else owns.
    let token = unsafe {
        check(OpenProcessToken(GetCurrentProcess(), TOKEN_QUERY, &raw mut token))?;
        OwnedHandle::from_raw_handle(token)
    };
    // Allocate extra elements, because Windows stores the SID (at most 68 bytes) after the `TOKEN_USER` structure.
    let mut user = [TOKEN_USER::default(); 8];
    let mut size = size_of_val(&user) as u32;
    // SAFETY: the size passed is the buffer's size, and the buffer outlives every use of the SID that it holds.
    unsafe {
        check(GetTokenInformation(
            token.as_raw_handle(),
            TokenUser,
            user.as_mut_ptr().cast(),
            size,
            &raw mut size,
        ))?;
        sid_text(user[0].User.Sid)
    }
}

/// A security descriptor that inherits nothing, and gives full control to this user, the system and the administrators.
fn private() -> io::Result<Allocated> {
    let sddl = U16CString::from_str_truncate(format!(
        "D:P(A;OICI;FA;;;SY)(A;OICI;FA;;;BA)(A;OICI;FA;;;{})",
        own_user()?
    ));
    let mut descriptor = Allocated(null_mut());
    // SAFETY: the string is NUL-terminated, and the size out-parameter may be null.
    check(unsafe {
        ConvertStringSecurityDescriptorToSecurityDescriptorW(
            sddl.as_ptr(),
            SDDL_REVISION_1,
            &raw mut descriptor.0,
            null_mut(),
        )
    })?;
    Ok(descriptor)
}

fn attributes(descriptor: &Allocated) -> SECURITY_ATTRIBUTES {
    SECURITY_ATTRIBUTES {
        nLength: size_of::<SECURITY_ATTRIBUTES>() as u32,
        lpSecurityDescriptor: descriptor.0,
        bInheritHandle: 0,
    }
}

/// Creates a new private file, without following a link.
pub(super) fn create_file(path: &Path) -> io::Result<File> {
    let (path, descriptor) = (wide(path)?, private()?);
    let access = GENERIC_READ | GENERIC_WRITE;
    // SAFETY: the path and the descriptor outlive the call, and nothing else owns the handle.
    unsafe {
        let handle = CreateFileW(
            path.as_ptr(),
            access,
            SHARE_ALL,
            &attributes(&descriptor),
            CREATE_NEW,
            FILE_FLAG_OPEN_REPARSE_POINT,
            null_mut(),
        );
        check((handle != INVALID_HANDLE_VALUE).into())?;
        Ok(File::from_raw_handle(handle))
    }
}

pub(super) fn create_dir(path: &Path) -> io::Result<()> {
    let (path, descriptor) = (wide(path)?, private()?);
    // SAFETY: the path and the security attributes outlive the call.
    check(unsafe { CreateDirectoryW(path.as_ptr(), &attributes(&descriptor)) })
}

fn descriptor_of(path: &U16CStr) -> io::Result<Allocated> {
    let mut found = Allocated(null_mut());
    // SAFETY: the path is NUL-terminated, and the out-pointers for the parts of the descriptor may be null.
    check_code(unsafe {
        GetNamedSecurityInfoW(
            path.as_ptr(),
            SE_FILE_OBJECT,
            OWNER_SECURITY_INFORMATION | DACL_SECURITY_INFORMATION,
            null_mut(),
            null_mut(),
            null_mut(),
            null_mut(),
            &raw mut found.0,
        )
    })?;
    Ok(found)
}

/// Returns the SID of a file's owner, or `None` if the owner is trusted: this user, SYSTEM or the Administrators group.
pub(super) fn untrusted_owner(path: &Path) -> io::Result<Option<String>> {
    const SYSTEM: &str = "S-1-5-18";
    const ADMINISTRATORS: &str = "S-1-5-32-544";
    let descriptor = descriptor_of(&wide(path)?)?;
    let mut sid = null_mut();
    // SAFETY: the SID is null or points into the descriptor, which outlives both calls.
    let owner = unsafe {
        check(GetSecurityDescriptorOwner(descriptor.0, &raw mut sid, &mut 0))?;
        if sid.is_null() { "nobody".to_owned() } else { sid_text(sid)? }
    };
    Ok((![SYSTEM, ADMINISTRATORS, &own_user()?].contains(&owner.as_str())).then_some(owner))
}

/// Makes a file or directory private. An ACL that already blocks inheritance was set deliberately, so it is kept.
pub(super) fn protect(path: &Path) -> io::Result<()> {
    let path = wide(path)?;
    let (old, new) = (descriptor_of(&path)?, private()?);
    let mut control = 0;
    // SAFETY: the descriptor is valid.
    check(unsafe { GetSecurityDescriptorControl(old.0, &raw mut control, &mut 0) })?;
    if control & SE_DACL_PROTECTED != 0 {
        return Ok(());
    }
    let parts = DACL_SECURITY_INFORMATION | PROTECTED_DACL_SECURITY_INFORMATION;
    let mut acl = null_mut();
    // SAFETY: the ACL points into `new`, which outlives both calls.
    unsafe {
        check(GetSecurityDescriptorDacl(new.0, &mut 0, &raw mut acl, &mut 0))?;
        check_code(SetNamedSecurityInfoW(
            path.as_ptr(),
            SE_FILE_OBJECT,
            parts,
            null_mut(),
            null_mut(),
            acl,
            null(),
        ))
    }
}

/// Whether the ACL lists only this user, the system and the administrators.
#[cfg(test)]
pub(super) fn is_private(path: &Path) -> bool {
    use windows_sys::Win32::Security::Authorization::ConvertSecurityDescriptorToStringSecurityDescriptorW as to_text;
    let descriptor = descriptor_of(&wide(path).unwrap()).unwrap();
    let mut text = Allocated(null_mut());
    // SAFETY: the descriptor is valid, and the returned string is NUL-terminated.
    let sddl = unsafe {
        check(to_text(
            descriptor.0,
            SDDL_REVISION_1,
            DACL_SECURITY_INFORMATION,
            (&raw mut text.0).cast(),
            null_mut(),
        ))
        .unwrap();
        U16CStr::from_ptr_str(text.0.cast()).to_string_lossy()
    };
    println!("{}: {sddl}", path.display());
    let mut accounts = sddl.split_terminator(')').filter_map(|entry| entry.rsplit(';').next());
    accounts.all(|account| ["SY", "BA", "LA", &own_user().unwrap()].contains(&account))
}
