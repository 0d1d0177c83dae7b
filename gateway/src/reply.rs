//! Answers on their way from a node to a client.

use std::{fmt::Display, future::ready};

use alloy_primitives::{Bloom, U64};
use axolotl_common::{
    head_mark::{HEAD_HEADER, HeadMark},
    json,
};
use axolotl_service::http_server::{self, BodyBudget, BodyError};
use axum::{
    body::Body,
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures::{StreamExt, stream::BoxStream};
use serde::Deserialize;
use serde_json::{Value, json, value::RawValue};

/// Answers up to this size are read to their end before they are passed on, so that a node may still fail meanwhile;
/// larger ones pass through.
const MAX_WHOLE_BYTES: u64 = 64 << 10;
/// Longest message of the gateway's own errors, bytes. Parsers quote their input, and no budget covers these answers.
const MAX_MESSAGE_BYTES: usize = 1 << 10;

/// Error codes of answers that the gateway makes itself, as a node has them (EIP-1474).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i64)]
pub(crate) enum ErrorCode {
    /// JSON, but no call.
    InvalidRequest = -32600,
    /// There is no such method, or subscription.
    MethodNotFound = -32601,
    /// The parameters do not fit the method.
    InvalidParams = -32602,
    /// No node answers.
    Internal = -32603,
    /// The call is valid, but cannot be executed.
    Server = -32000,
    /// A limit of the gateway.
    Limit = -32005,
}

/// Why a call has no result.
#[derive(Debug)]
pub(crate) struct Refused {
    pub(crate) code: ErrorCode,
    pub(crate) message: String,
}

impl Refused {
    /// As a node puts it.
    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }

    /// The parameters do not fit the method.
    pub(crate) fn invalid(error: impl Display) -> Self {
        Self {
            code: ErrorCode::InvalidParams,
            message: format!("invalid argument: {error}"),
        }
    }

    /// The call is valid, but was not executed.
    pub(crate) fn failed(error: impl Display) -> Self {
        Self {
            code: ErrorCode::Server,
            message: error.to_string(),
        }
    }
}

/// A part of an answer, or why it ends early.
pub(crate) type Part = Result<Bytes, axum::Error>;

#[derive(Debug)]
enum Content {
    Whole(Bytes),
    Passing(Body),
}

/// The answer to a body.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: StatusCode,
    /// Head of the chain when the answer was made, where a node says so.
    pub(crate) head: Option<HeadMark>,
    content: Content,
}

/// The error in an answer.
#[derive(Debug, Deserialize)]
pub(crate) struct Refusal {
    pub(crate) message: String,
    #[serde(default)]
    pub(crate) data: Value,
}

impl Refusal {
    /// Returns the stable code of the reason, if the node names one.
    pub(crate) fn reason(&self) -> &str {
        self.data["reason"].as_str().unwrap_or_default()
    }
}

/// The members of an answer.
#[derive(Deserialize)]
struct Members<'a> {
    #[serde(borrow, default)]
    result: Option<&'a RawValue>,
    #[serde(default)]
    error: Option<Refusal>,
}

/// The members of an answer that is a list.
#[derive(Deserialize)]
struct ListMembers<'a> {
    #[serde(borrow, default)]
    result: Option<Vec<&'a RawValue>>,
    #[serde(default)]
    error: Option<Refusal>,
}

/// Returns the items of a node's answer as they were sent; `None` where it is no list.
pub(crate) fn items(answer: &[u8]) -> Option<Result<Vec<&RawValue>, Refusal>> {
    // The items stay text, however dense they are: only reserved keys are refused.
    json::estimate(answer).ok()?;
    let members: ListMembers<'_> = serde_json::from_slice(answer).ok()?;
    match members.error {
        Some(refusal) => Some(Err(refusal)),
        None => members.result.map(Ok),
    }
}

/// Returns the index of a log in its block.
pub(crate) fn log_index(log: &RawValue) -> Option<u64> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Log {
        log_index: U64,
    }
    let log: Log = serde_json::from_str(log.get()).ok()?;
    Some(log.log_index.saturating_to())
}

/// Returns the bloom filter of a header.
pub(crate) fn logs_bloom(header: &str) -> Option<Bloom> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Header {
        logs_bloom: Bloom,
    }
    let header: Header = serde_json::from_str(header).ok()?;
    Some(header.logs_bloom)
}

/// Returns the hash of a transaction, in its quotation marks.
pub(crate) fn transaction_hash(transaction: &RawValue) -> Option<&str> {
    #[derive(Deserialize)]
    struct Transaction<'a> {
        #[serde(borrow)]
        hash: &'a RawValue,
    }
    let transaction: Transaction<'_> = serde_json::from_str(transaction.get()).ok()?;
    Some(transaction.hash.get())
}

impl Reply {
    /// Reads the head of a node's answer, and all of it if it is small.
    ///
    /// # Errors
    /// When the answer breaks off.
    pub(crate) async fn read(response: reqwest::Response) -> reqwest::Result<Self> {
        let (status, length) = (response.status(), response.content_length());
        let head = response.headers().get(HEAD_HEADER);
        let head = head.and_then(|value| value.to_str().ok()?.parse().ok());
        let content = match length {
            Some(0..=MAX_WHOLE_BYTES) => Content::Whole(response.bytes().await?),
            _ => Content::Passing(Body::new(reqwest::Body::from(response))),
        };
        Ok(Self {
            status,
            head,
            content,
        })
    }

    fn whole(status: StatusCode, text: String) -> Self {
        Self {
            status,
            head: None,
            content: Content::Whole(text.into()),
        }
    }

    /// An answer to the call with this id; nothing where it has none.
    pub(crate) fn result(id: Option<&str>, result: &Value) -> Self {
        match id {
            None => Self::nothing(),
            Some(id) => {
                let text = format!("{{\"jsonrpc\":\"2.0\",\"id\":{id},\"result\":{result}}}");
                Self::whole(StatusCode::OK, text)
            }
        }
    }

    /// A refusal of the call with this id.
    pub(crate) fn error(id: Option<&str>, code: ErrorCode, message: &str) -> Self {
        let message = &message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)];
        let error = json!({ "code": code as i64, "message": message });
        let id = id.unwrap_or("null");
        let text = format!("{{\"jsonrpc\":\"2.0\",\"id\":{id},\"error\":{error}}}");
        Self::whole(StatusCode::OK, text)
    }

    /// A refusal of the call with this id.
    pub(crate) fn refused(id: Option<&str>, refused: &Refused) -> Self {
        Self::error(id, refused.code, &refused.message)
    }

    /// The answer to notifications.
    pub(crate) fn nothing() -> Self {
        Self::whole(StatusCode::NO_CONTENT, String::new())
    }

    /// The answer to a batch, made while the client reads it.
    pub(crate) fn batch(replies: BoxStream<'static, Self>) -> Self {
        let answered = replies.filter(|reply| ready(reply.status != StatusCode::NO_CONTENT));
        let parts = answered.enumerate().flat_map(|(index, reply)| {
            let separator = Bytes::from_static(if index == 0 { b"[" } else { b"," });
            let separator = futures::stream::once(ready(Part::Ok(separator)));
            separator.chain(reply.into_parts())
        });
        let end = futures::stream::once(ready(Part::Ok(Bytes::from_static(b"]"))));
        Self {
            status: StatusCode::OK,
            head: None,
            content: Content::Passing(Body::from_stream(parts.chain(end))),
        }
    }

    fn into_parts(self) -> BoxStream<'static, Part> {
        match self.content {
            Content::Whole(text) => futures::stream::once(ready(Ok(text))).boxed(),
            Content::Passing(body) => body.into_data_stream().boxed(),
        }
    }

    /// Reads the answer to its end, into a budget.
    ///
    /// # Errors
    /// When the answer breaks off, is larger than `max_bytes`, or the budget has no bytes left for it.
    pub(crate) async fn collect(
        self,
        budget: &BodyBudget,
        max_bytes: usize,
    ) -> Result<http_server::Body, BodyError> {
        let mut arriving = budget.begin();
        let mut parts = self.into_parts();
        while let Some(part) = parts.next().await {
            let part = part.map_err(BodyError::Broken)?;
            budget.add(&mut arriving, &part, max_bytes, None).await?;
        }
        Ok(arriving.complete())
    }

    /// Reads the answer up to the size that is read whole. Returns that, and what follows where there is more.
    ///
    /// # Errors
    /// When the answer breaks off.
    pub(crate) async fn begin(
        self,
    ) -> Result<(Bytes, Option<BoxStream<'static, Part>>), axum::Error> {
        let mut parts = match self.content {
            Content::Whole(text) => return Ok((text, None)),
            Content::Passing(body) => body.into_data_stream().boxed(),
        };
        let mut first = Vec::new();
        while let Some(part) = parts.next().await {
            first.extend_from_slice(&part?);
            if first.len() as u64 > MAX_WHOLE_BYTES {
                return Ok((first.into(), Some(parts)));
            }
        }
        Ok((first.into(), None))
    }

    /// Returns the answer's text, if it is small.
    pub(crate) fn text(&self) -> Option<&[u8]> {
        match &self.content {
            Content::Whole(text) => Some(text),
            Content::Passing(_) => None,
        }
    }

    /// Whether the answer is `null`: there is nothing yet.
    pub(crate) fn is_null(&self) -> bool {
        let text = self.text().unwrap_or_default();
        text.ends_with(b"\"result\":null}")
    }

    /// Returns the error in the answer, if there is one. No node sends a large one to a call that is looked at.
    pub(crate) fn refusal(&self) -> Option<Refusal> {
        json::from_slice::<Members<'_>>(self.text()?).ok()?.error
    }

    /// Returns the code of a refusal with this answer: `otherwise`, unless no node could answer.
    pub(crate) fn code_or(&self, otherwise: ErrorCode) -> ErrorCode {
        match self.status {
            StatusCode::SERVICE_UNAVAILABLE => ErrorCode::Internal,
            _ => otherwise,
        }
    }

    /// Returns the result in a small answer as it was sent; `None` where it is `null`.
    pub(crate) fn result_text(&self) -> Option<&str> {
        let members: Members<'_> = json::from_slice(self.text()?).ok()?;
        members.result.map(RawValue::get)
    }

    /// Returns the result in a small answer.
    pub(crate) fn value(&self) -> Option<Value> {
        let members: Members<'_> = json::from_slice(self.text()?).ok()?;
        serde_json::from_str(members.result?.get()).ok()
    }
}

impl IntoResponse for Reply {
    fn into_response(self) -> Response {
        let body = match self.content {
            Content::Whole(text) => Body::from(text),
            Content::Passing(body) => body,
        };
        let mut response = (self.status, body).into_response();
        if self.status != StatusCode::NO_CONTENT {
            let json = HeaderValue::from_static("application/json");
            response.headers_mut().insert(header::CONTENT_TYPE, json);
        }
        response
    }
}
