//! Stubs for tokio's Unix socket types, which do not exist on Windows. The constructors always fail.
#![expect(missing_docs, reason = "see tokio")]

use crate::Feature;
use std::{
    convert::Infallible,
    io,
    os::windows::io::{AsSocket, BorrowedSocket},
    path::Path,
    pin::Pin,
    task::{Context, Poll},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

#[derive(Debug)]
pub struct UnixListener(Infallible);

impl UnixListener {
    pub fn bind(_path: impl AsRef<Path>) -> io::Result<Self> {
        Err(Feature::UnixSockets.missing())
    }

    pub async fn accept(&self) -> io::Result<(UnixStream, ())> {
        match self.0 {}
    }
}

impl AsSocket for UnixListener {
    fn as_socket(&self) -> BorrowedSocket<'_> {
        match self.0 {}
    }
}

#[derive(Debug)]
pub struct UnixStream(Infallible);

impl UnixStream {
    pub async fn connect(_path: impl AsRef<Path>) -> io::Result<Self> {
        Err(Feature::UnixSockets.missing())
    }

    pub fn split(&mut self) -> (&mut Self, &mut Self) {
        match self.0 {}
    }
}

impl AsyncRead for UnixStream {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.0 {}
    }
}

impl AsyncWrite for UnixStream {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, _: &[u8]) -> Poll<io::Result<usize>> {
        match self.0 {}
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.0 {}
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.0 {}
    }
}

#[derive(Debug)]
pub struct UnixDatagram(Infallible);

impl UnixDatagram {
    pub fn unbound() -> io::Result<Self> {
        Err(Feature::UnixSockets.missing())
    }

    pub fn connect(&self, _path: impl AsRef<Path>) -> io::Result<()> {
        match self.0 {}
    }

    pub async fn send(&self, _bytes: &[u8]) -> io::Result<usize> {
        match self.0 {}
    }
}
