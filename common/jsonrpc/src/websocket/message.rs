//! An answer as WebSocket frames.

use axolotl_service::http_server::websocket::{End, Stop, TextPart, part_head, text_head};
use bytes::Bytes;
use futures::{StreamExt, stream::BoxStream};
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// The answer to a client's message.
pub enum Message {
    /// Complete in memory; sent as one frame.
    Whole(Vec<Bytes>),
    /// Of unknown length; sent in fragments. An error closes the connection.
    Streamed(BoxStream<'static, Result<Bytes, End>>),
}

impl Message {
    /// Writes the parts, and releases the memory of each.
    pub(super) async fn write(self, out: &mut (impl AsyncWrite + Unpin)) -> Result<(), Stop> {
        match self {
            Self::Whole(parts) => {
                let length = parts.iter().map(Bytes::len).sum();
                out.write_all(&text_head(length)).await?;
                for part in parts {
                    out.write_all(&part).await?;
                }
            }
            Self::Streamed(mut parts) => {
                let mut position = TextPart::First;
                while let Some(part) = parts.next().await.transpose()? {
                    out.write_all(&part_head(part.len(), position)).await?;
                    out.write_all(&part).await?;
                    position = TextPart::Next;
                }
                out.write_all(&part_head(0, TextPart::Last)).await?;
            }
        }
        Ok(())
    }
}
