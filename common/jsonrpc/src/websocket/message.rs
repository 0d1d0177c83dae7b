//! An answer as WebSocket frames.

use axolotl_service::http_server::websocket::{
    TextFragmentPosition, WebSocketCloseReason, WriterStopReason, part_head, text_head,
};
use bytes::Bytes;
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// Longest frame that tungstenite, and hence alloy, accepts by default. A message of several frames
/// may be four times as long.
const MAX_FRAME_BYTES: usize = 16 << 20;

/// The answer to a client's message.
pub enum WebSocketAnswer {
    /// Complete in memory; sent as one frame if it fits.
    Whole(Vec<Bytes>),
    /// Of unknown length; sent in fragments. An error closes the connection.
    Streamed(BoxStream<'static, Result<Bytes, WebSocketCloseReason>>),
}

impl WebSocketAnswer {
    /// Writes the parts, and releases the memory of each.
    pub(super) async fn write(
        self,
        out: &mut (impl AsyncWrite + Unpin),
    ) -> Result<(), WriterStopReason> {
        let mut parts = match self {
            Self::Whole(parts) => {
                let length = parts.iter().map(Bytes::len).sum();
                if length <= MAX_FRAME_BYTES {
                    out.write_all(&text_head(length)).await?;
                    for part in parts {
                        out.write_all(&part).await?;
                    }
                    return Ok(());
                }
                stream::iter(parts).map(Ok).boxed()
            }
            Self::Streamed(parts) => parts,
        };

        // Send each part as a fragment. The last part is not known in advance, so an empty fragment
        // ends the message.
        let mut position = TextFragmentPosition::First;
        while let Some(part) = parts.next().await.transpose()? {
            out.write_all(&part_head(part.len(), position)).await?;
            out.write_all(&part).await?;
            position = TextFragmentPosition::Next;
        }
        out.write_all(&part_head(0, TextFragmentPosition::Last))
            .await?;
        Ok(())
    }
}
