//! The control runtime: separate threads, with their own timers and socket events, for work that must never wait for requests.

use crate::Stream;
use std::{
    cell::Cell,
    io::{self, IoSlice},
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    runtime::{Builder, Runtime},
};

/// When an idle thread of a blocking pool ends.
///
/// Each thread that has stood in for a busy worker holds megabytes of the allocator's pages until it ends. Spare threads are used in
/// turn, so with tokio's 10 s a little work keeps all of them alive.
pub const SPARE_THREAD_IDLE: Duration = Duration::from_millis(200);

thread_local! {
    static IS_CONTROL: Cell<bool> = const { Cell::new(false) };
}

/// Starts the control runtime. [`Tasks::control`](crate::Tasks::control) puts tasks there.
///
/// # Errors
/// The system refuses a thread or a descriptor.
pub fn control_runtime(workers: usize) -> io::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(workers).thread_name("control").on_thread_start(|| IS_CONTROL.set(true));
    builder.thread_keep_alive(SPARE_THREAD_IDLE).enable_all().build()
}

/// An accepted connection whose events follow its task to the control runtime.
///
/// A socket's events come from the runtime that accepted it, so they would still wait for that runtime's tasks.
pub(crate) struct Accepted {
    /// `None` if the move failed.
    socket: Option<TcpStream>,
    is_on_control: bool,
}

impl Accepted {
    pub(crate) fn new(socket: TcpStream) -> Self {
        Self { socket: Some(socket), is_on_control: IS_CONTROL.get() }
    }

    fn socket(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        if !self.is_on_control && IS_CONTROL.get() {
            self.is_on_control = true;
            self.socket = self.socket.take().map(|old| TcpStream::from_std(old.into_std()?)).transpose()?;
        }
        self.socket.as_mut().map(Pin::new).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

impl Stream for Accepted {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.socket.as_ref().ok_or(io::ErrorKind::NotConnected)?.peer_addr()
    }
    fn discard_on_close(&self) {
        self.socket.iter().for_each(Stream::discard_on_close);
    }
}

impl AsyncRead for Accepted {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.get_mut().socket()?.poll_read(cx, buf)
    }
}

impl AsyncWrite for Accepted {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().socket()?.poll_write(cx, data)
    }
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().socket()?.poll_write_vectored(cx, data)
    }
    fn is_write_vectored(&self) -> bool {
        true
    }
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().socket()?.poll_flush(cx)
    }
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().socket()?.poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Listener, Shutdown, Tasks};
    use std::{
        io::{Read as _, Write as _},
        time::Duration,
    };
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    #[test]
    fn a_connection_is_served_while_the_runtime_that_accepted_it_stands_still() {
        let (control, accepting) =
            (control_runtime(1).unwrap(), Builder::new_current_thread().enable_all().build().unwrap());
        let (mut client, mut accepted) = accepting.block_on(async {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            (client, Listener::accept(&listener).await.unwrap().0)
        });
        let _entered = accepting.enter();
        let tasks = Tasks::new(Shutdown::new()).with_control(Some(control.handle().clone())).control();
        tasks.spawn("echo", async move {
            while let Ok(byte) = accepted.read_u8().await {
                accepted.write_u8(byte).await.unwrap();
            }
        });
        client.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
        for byte in 0..3 {
            let mut echoed = [9];
            client.write_all(&[byte]).and_then(|()| client.read_exact(&mut echoed)).unwrap();
            assert_eq!(echoed, [byte]);
        }
    }
}
