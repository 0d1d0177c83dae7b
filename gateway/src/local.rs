//! The node of an [embedded](crate::embedded) gateway. It is in the same process, so a call to it
//! cannot get lost, and needs no connection that several clients would share.

use axolotl_common::head_mark::HeadMark;
use axum::response::Response;
use bytes::Bytes;
use futures::future::BoxFuture;

use crate::{
    client::{batch_of, unbatch},
    reply::{NoAnswerReason, Reply},
};

/// A node's JSON-RPC server, as one client or the gateway itself calls it.
pub trait LocalNode: Send + Sync {
    /// Answers a body as over HTTP, once the chain has reached `seen`. The gateway has already
    /// checked that the client may make these calls.
    fn answer(&self, body: Bytes, seen: HeadMark) -> BoxFuture<'static, Response>;
}

impl dyn LocalNode {
    /// Returns the node's reply to a body.
    pub(crate) async fn call(&self, body: &Bytes, seen: &HeadMark) -> Reply {
        Reply::read_local(self.answer(body.clone(), *seen).await).await
    }

    /// Makes calls with ids and small answers in one batch. Returns the outcome of each.
    pub(crate) async fn call_all(
        &self,
        calls: &[Bytes],
        seen: &HeadMark,
    ) -> Vec<Result<Reply, NoAnswerReason>> {
        if let [call] = calls {
            return vec![Ok(self.call(call, seen).await)];
        }

        let reply = self.call(&batch_of(calls), seen).await;
        let (outcomes, _) = unbatch(Ok(reply), calls).await;
        outcomes
    }
}
