//! An echo server behind the mesh, and its client.

use anyhow::{Context, Result, bail};
use std::{
    io::{self, ErrorKind, Read, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    thread::{self, JoinHandle},
    time::Duration,
};

const MESSAGE: [u8; 4] = *b"ping";
const LIMIT: Duration = Duration::from_secs(5);

/// A server on 127.0.0.1 that echoes one message per connection. It stops on drop.
pub(super) struct Echo {
    pub(super) port: u16,
    listener: TcpListener,
    thread: Option<JoinHandle<()>>,
}

impl Echo {
    pub(super) fn start() -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let accepting = listener.try_clone()?;
        let thread = thread::spawn(move || {
            for stream in accepting.incoming().map_while(Result::ok) {
                // Ignore errors, because the client side reports a failed connection.
                let _ = answer(stream);
            }
        });
        Ok(Self { port: listener.local_addr()?.port(), listener, thread: Some(thread) })
    }
}

impl Drop for Echo {
    fn drop(&mut self) {
        // Shutting down the listener makes the pending `accept` fail.
        if rustix::net::shutdown(&self.listener, rustix::net::Shutdown::Both).is_ok() {
            let _ = self.thread.take().map(JoinHandle::join);
        }
    }
}

fn answer(mut stream: TcpStream) -> io::Result<()> {
    let mut message = [0; MESSAGE.len()];
    stream.set_read_timeout(Some(LIMIT))?;
    stream.read_exact(&mut message)?;
    stream.write_all(&message)
}

/// Whether a message to this port is echoed. `false` means that the connection was accepted and closed, which is how a proxy denies a
/// caller.
pub(super) fn call(port: u16) -> Result<bool> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).context("cannot connect")?;
    stream.set_read_timeout(Some(LIMIT))?;
    let mut reply = [0; MESSAGE.len()];
    match stream.write_all(&MESSAGE).and_then(|()| stream.read_exact(&mut reply)).map_err(|e| e.kind()) {
        Ok(()) if reply == MESSAGE => Ok(true),
        Ok(()) => bail!("the reply is {reply:?}"),
        Err(ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => Ok(false),
        Err(kind) => bail!("no reply: {kind}"),
    }
}
