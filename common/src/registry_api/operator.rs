//! Calls of operators about the number of validators and single nodes.

use serde::{Deserialize, Serialize};
use utoipa::{
    PartialSchema, ToSchema,
    openapi::{
        RefOr, Schema,
        schema::{ObjectBuilder, OneOfBuilder, Type},
    },
};

use super::Notice;
use crate::membership::MAX_MEMBERS;

/// `POST /scale`: one of the two numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScaleRequest {
    /// Desired number of voting nodes, from `min_nodes` to `max_nodes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_nodes: Option<usize>,
    /// Observers that run at least, whatever the load is, from `observers.min` to `observers.max`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_observers: Option<usize>,
}

impl PartialSchema for ScaleRequest {
    fn schema() -> RefOr<Schema> {
        // Without the other one: an object may have members that its schema does not name, of any type.
        let one = |name: &str, other: &str, minimum: usize, description: &str| {
            let number = ObjectBuilder::new()
                .schema_type(Type::Integer)
                .description(Some(description))
                .minimum(Some(minimum))
                .maximum(Some(MAX_MEMBERS));
            let absent = ObjectBuilder::new().schema_type(Type::Null);
            let object = ObjectBuilder::new().property(name, number);
            object.property(other, absent).required(name)
        };
        let nodes = "Desired number of voting nodes, from `min_nodes` to `max_nodes`.";
        let observers = "Minimum number of observers regardless of load, from `observers.min` to `observers.max`.";
        OneOfBuilder::new()
            .description(Some("One of the two numbers."))
            .item(one("target_nodes", "target_observers", 1, nodes))
            .item(one("target_observers", "target_nodes", 0, observers))
            .into()
    }
}

impl ToSchema for ScaleRequest {}

/// Answer to `POST /scale`, and to draining or deleting a node: the request is accepted, not completed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlanResponse {
    /// Stable code of the decision.
    pub code: String,
    /// Data of the code; absent where the code says everything.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub data: Option<serde_json::Value>,
    /// The same as text, for people.
    #[serde(deserialize_with = "crate::text::read")]
    pub message: String,
    /// Desired number of voting nodes.
    pub target_nodes: usize,
    /// Voting nodes of the epoch in force.
    pub voting_nodes: usize,
    /// Work in progress, each item with its reason.
    pub plan: Vec<Notice>,
}
