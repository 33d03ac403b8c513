//! TUN devices.
#![expect(unsafe_code, reason = "one ioctl (TUNSETIFF), justified below")]

use std::{
    fs::{File, OpenOptions},
    io,
    os::fd::AsRawFd,
};

const DEVICE: &str = "/dev/net/tun";
/// The size of `struct ifreq`: a 16-byte name and a 24-byte union.
const IFREQ_BYTES: usize = 40;

/// Creates a TUN device in this thread's network namespace. Each read of the file returns one outgoing packet, and each write injects
/// one. Closing the file deletes the device.
///
/// # Errors
/// The kernel lacks `CONFIG_TUN`, or this process lacks the privilege.
pub fn device(name: &str) -> io::Result<File> {
    let file = OpenOptions::new().read(true).write(true).open(DEVICE)?;
    let mut request = [0_u8; IFREQ_BYTES];
    // Leave room for the name's NUL terminator.
    let name_field = &mut request[..libc::IFNAMSIZ - 1];
    let name = name.as_bytes().get(..name.len().min(name_field.len())).unwrap_or_default();
    name_field[..name.len()].copy_from_slice(name);
    let flags = libc::IFF_TUN | libc::IFF_NO_PI;
    request[libc::IFNAMSIZ..libc::IFNAMSIZ + 2].copy_from_slice(&(flags as u16).to_ne_bytes());
    // SAFETY: the descriptor is open for the length of the call; the kernel reads and writes one `struct ifreq`, which fits into
    // the array, and keeps no pointer to it.
    let status = unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF as _, request.as_mut_ptr()) };
    if status < 0 { Err(io::Error::last_os_error()) } else { Ok(file) }
}
