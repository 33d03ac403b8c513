//! Passes sockets to another process, for a hot restart.
#![cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only Linux has hot restarts"))]

use super::UnixStream;
use socket2::Socket;
use std::io;
#[cfg(target_os = "linux")]
use {
    rustix::net::{
        RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
        SendFlags, recvmsg, sendmsg,
    },
    std::{
        io::{IoSlice, IoSliceMut},
        mem::MaybeUninit,
        os::fd::AsFd as _,
    },
    tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, Interest},
};

/// Fails unless the peer runs as this user, because a process that receives the listeners can read the application's traffic.
pub fn require_same_user(stream: &UnixStream) -> io::Result<()> {
    cfg_select! {
        target_os = "linux" => {
            match stream.peer_cred()?.uid() {
                user if user == rustix::process::geteuid().as_raw() => Ok(()),
                user => Err(io::Error::other(format!("the other process runs as another user, {user}"))),
            }
        }
        _ => { Err(crate::Feature::HotRestart.missing()) }
    }
}

/// Sends one byte with a socket attached as ancillary data.
pub async fn send(stream: &UnixStream, byte: u8, socket: &Socket) -> io::Result<()> {
    cfg_select! {
        target_os = "linux" => {
            let attempt = || {
                let sockets = [socket.as_fd()];
                let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
                let mut control = SendAncillaryBuffer::new(&mut space);
                control.push(SendAncillaryMessage::ScmRights(&sockets));
                Ok(sendmsg(stream, &[IoSlice::new(&[byte])], &mut control, SendFlags::NOSIGNAL)?)
            };
            stream.async_io(Interest::WRITABLE, attempt).await.map(drop)
        }
        _ => { Err(crate::Feature::HotRestart.missing()) }
    }
}

/// Receives one byte and the attached socket, if any. At the end of the stream the byte is 0.
pub async fn receive(stream: &UnixStream) -> io::Result<(u8, Option<Socket>)> {
    cfg_select! {
        target_os = "linux" => {
            let attempt = || {
                let mut byte = [0];
                let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
                let mut control = RecvAncillaryBuffer::new(&mut space);
                recvmsg(stream, &mut [IoSliceMut::new(&mut byte)], &mut control, RecvFlags::CMSG_CLOEXEC)?;
                let socket = control.drain().find_map(|message| match message {
                    RecvAncillaryMessage::ScmRights(mut sockets) => sockets.next(),
                    _ => None,
                });
                Ok((byte[0], socket.map(Socket::from)))
            };
            stream.async_io(Interest::READABLE, attempt).await
        }
        _ => { Err(crate::Feature::HotRestart.missing()) }
    }
}

/// Sends one byte with a socket from which `data` can be read. A receiver that closes that socket unread causes no error.
pub async fn send_data(stream: &UnixStream, byte: u8, data: &[u8]) -> io::Result<()> {
    cfg_select! {
        target_os = "linux" => {
            let (mut writer, reader) = UnixStream::pair()?;
            send(stream, byte, &socket2::SockRef::from(&reader)).await?;
            drop(reader);
            let _unread = writer.write_all(data).await;
            Ok(())
        }
        _ => { Err(crate::Feature::HotRestart.missing()) }
    }
}

/// Reads the data from the socket that [`send_data`] has attached.
pub async fn read_data(socket: Socket) -> io::Result<Vec<u8>> {
    cfg_select! {
        target_os = "linux" => {
            let mut data = Vec::new();
            UnixStream::from_std(socket.into())?.read_to_end(&mut data).await?;
            Ok(data)
        }
        _ => {
            drop(socket);
            Err(crate::Feature::HotRestart.missing())
        }
    }
}
