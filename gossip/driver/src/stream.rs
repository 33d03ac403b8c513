//! Stream framing: a message is a sequence of length-prefixed, sealed records.

use crate::{ExchangeError, driver::Driver};
use gossip::{PoolId, StreamBinding, StreamReader};
use runtime::Stream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Reads one message. The caller may pass its first header if already read. Not cancel safe: close the stream after cancellation.
pub(crate) async fn read(
    driver: &Driver,
    stream: &mut dyn Stream,
    bound_to: StreamBinding,
    mut first: Option<[u8; 4]>,
) -> Result<(Vec<u8>, StreamBinding), ExchangeError> {
    let mut reader = StreamReader::new(bound_to);
    loop {
        let header = match first.take() {
            Some(first) => first,
            None => stream.read_u32().await.map_err(ExchangeError::Read)?.to_be_bytes(),
        };
        let mut record = vec![0; StreamReader::record_len(header)?];
        stream.read_exact(&mut record).await.map_err(ExchangeError::Read)?;
        let done = driver.with_core(|core, _| core.open_record(&mut reader, header, &record))?;
        if done {
            let binding = reader.binding();
            return Ok((reader.into_body(), binding));
        }
    }
}

/// Encrypts and writes one message, prefixed with the pool `id`. Returns the value that ties the reply to this message.
pub(crate) async fn write(
    driver: &Driver,
    stream: &mut dyn Stream,
    id: Option<PoolId>,
    body: &[u8],
    bound_to: StreamBinding,
) -> Result<StreamBinding, ExchangeError> {
    let (mut bytes, binding) = driver.with_core(|core, _| core.seal_stream(body, bound_to));
    if let Some(id) = id {
        bytes = [id.as_bytes(), &bytes].concat();
    }
    stream.write_all(&bytes).await.map_err(ExchangeError::Write)?;
    stream.flush().await.map_err(ExchangeError::Write)?;
    Ok(binding)
}
