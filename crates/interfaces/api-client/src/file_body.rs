//! A file as the body of a request, read piece by piece.

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use platform::fs::FileExt;
use std::{
    fs::File,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

/// Any error of a body.
pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Bytes read at a time.
const PIECE_BYTES: u64 = 64 << 10;

/// The first bytes of a file. A command has nothing else to do, so reading may block it.
#[derive(Clone)]
pub(crate) struct FileBody {
    file: Arc<File>,
    /// Not the file's own position: a body that is sent again begins anew while the one before may still be read.
    at: u64,
    left: u64,
    progress: Arc<dyn Fn(u64) + Send + Sync>,
}

impl FileBody {
    pub(crate) fn new(file: File, length: u64, progress: impl Fn(u64) + Send + Sync + 'static) -> Self {
        Self { file: Arc::new(file), at: 0, left: length, progress: Arc::new(progress) }
    }
}

impl Body for FileBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        let want = self.left.min(PIECE_BYTES);
        if want == 0 {
            return Poll::Ready(None);
        }
        let mut piece = vec![0; want as usize];
        Poll::Ready(Some(match self.file.read_at(&mut piece, self.at) {
            Ok(0) => {
                Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the file became shorter while it was read"))
            }
            Ok(n) => {
                self.at += n as u64;
                self.left -= n as u64;
                (self.progress)(self.at);
                piece.truncate(n);
                Ok(Frame::data(piece.into()))
            }
            Err(e) => Err(e),
        }))
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left)
    }
}
