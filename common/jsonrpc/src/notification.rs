//! Encodes notifications as WebSocket frames.

use std::io;

use axolotl_service::http_server::websocket::text_head;
use bytes::Bytes;
use serde::Serialize;

use crate::{answers::AnswerBuffer, error::RpcError};

/// Collects notifications of one subscription.
pub struct NotificationEncoder {
    /// The JSON text that precedes the result in each notification.
    json_prefix: String,
    frames: AnswerBuffer,
}

impl NotificationEncoder {
    pub(crate) fn new(id: u128, frames: AnswerBuffer) -> Self {
        let prefix = format!(
            r#"{{"jsonrpc":"2.0","method":"eth_subscription","params":{{"subscription":"{id:#x}","result":"#
        );
        Self {
            json_prefix: prefix,
            frames,
        }
    }

    /// Appends a notification. The result is serialized twice, first only to count its bytes,
    /// because a frame begins with its length.
    ///
    /// # Errors
    /// When the memory budget is exhausted.
    pub fn push<T: Serialize + ?Sized>(&mut self, result: &T) -> Result<(), RpcError> {
        let suffix = b"}}";
        let mut counter = ByteCounter(self.json_prefix.len() + suffix.len());
        serde_json::to_writer(&mut counter, result).map_err(RpcError::internal)?;

        self.frames.push(&text_head(counter.0))?;
        self.frames.push(self.json_prefix.as_bytes())?;
        self.frames.push_json(result)?;
        self.frames.push(suffix)
    }

    pub(crate) fn into_parts(self) -> Vec<Bytes> {
        self.frames.into_parts()
    }
}

/// Counts the bytes that are written to it.
struct ByteCounter(usize);

impl io::Write for ByteCounter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
