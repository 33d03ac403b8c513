//! Streams a file as a request body.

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

pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;

const CHUNK_BYTES: u64 = 64 << 10;

/// A body with the leading bytes of a file. Reads block, which is acceptable in a CLI command.
#[derive(Clone)]
pub(crate) struct FileBody {
    file: Arc<File>,
    /// The read offset. The file's own cursor is not used, because a retried request shares the file with the previous attempt.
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
        let want = self.left.min(CHUNK_BYTES);
        if want == 0 {
            return Poll::Ready(None);
        }
        let mut chunk = vec![0; want as usize];
        Poll::Ready(Some(match self.file.read_at(&mut chunk, self.at) {
            Ok(0) => {
                Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the file became shorter while it was read"))
            }
            Ok(n) => {
                self.at += n as u64;
                self.left -= n as u64;
                (self.progress)(self.at);
                chunk.truncate(n);
                Ok(Frame::data(chunk.into()))
            }
            Err(e) => Err(e),
        }))
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left)
    }
}
