//! The head of the OpenAPI document, and the parts that all calls share; the calls are collected from the
//! handlers.

use axolotl_common::{
    ids::{MAX_HEIGHT, MAX_ROUND},
    registry_api::Problem,
};
use utoipa::{
    Number, OpenApi,
    openapi::{
        Content, KnownFormat, LicenseBuilder, Ref, RefOr, ResponseBuilder, Schema, SchemaFormat,
        path::Operation,
        schema::{AdditionalProperties, ArrayItems, SchemaType},
        security::{Http, HttpAuthScheme, SecurityScheme},
    },
};

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Axolotl registry",
        description = "Registers, monitors and starts the nodes of an Axolotl network. Node calls are signed with the node's Ed25519 key \
             (headers x-axolotl-key, -timestamp, -counter, -signature); operator calls carry the admin token. Errors are \
             application/problem+json.",
    ),
    components(schemas(Problem))
)]
struct Head;

/// Media type of every error.
const PROBLEM: &str = "application/problem+json";

/// The calls that may answer with an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Of {
    /// All calls.
    Every,
    /// Calls that may have a body.
    Sending,
    /// Calls that must have a body.
    Document,
}

/// Errors that many calls share: status, name, meaning, and the calls concerned.
const COMMON: [(&str, &str, &str, Of); 8] = [
    (
        "408",
        "TooSlow",
        "timed out receiving or handling the request",
        Of::Every,
    ),
    (
        "500",
        "Failed",
        "internal error; see the registry's log",
        Of::Every,
    ),
    (
        "503",
        "Busy",
        "too many concurrent requests, or the registry is shutting down; try again",
        Of::Every,
    ),
    ("400", "Unreadable", "malformed body or header", Of::Sending),
    (
        "403",
        "Foreign",
        "cross-origin request, or a credential that is limited to other calls",
        Of::Every,
    ),
    (
        "413",
        "TooLarge",
        "the body is larger than 1 MiB",
        Of::Sending,
    ),
    (
        "415",
        "NotJson",
        "the body is not application/json",
        Of::Sending,
    ),
    (
        "422",
        "Unfitting",
        "a field is missing or invalid",
        Of::Document,
    ),
];

/// What the parser of a type requires, and its derived schema does not say.
#[derive(Clone, Copy, Debug)]
enum Constraint {
    Maximum(u64),
    Pattern(&'static str),
    /// The maximum of this field, in each variant that has it.
    FieldMaximum(&'static str, u64),
    /// An object whose only key names the variant.
    SingleKey,
}

const CONSTRAINTS: [(&str, Constraint); 7] = [
    ("Height", Constraint::Maximum(MAX_HEIGHT)),
    ("Epoch", Constraint::Maximum(MAX_HEIGHT)),
    ("Round", Constraint::Maximum(MAX_ROUND as u64)),
    (
        "AccountAddress",
        Constraint::Pattern("^(0x)?[0-9a-fA-F]{40}$"),
    ),
    (
        "Wei",
        Constraint::Pattern("^([0-9]{1,38}|0x[0-9a-fA-F]{1,32})$"),
    ),
    (
        "OwnerChange",
        Constraint::FieldMaximum("seats", u8::MAX as u64),
    ),
    ("EndorsementRequest", Constraint::SingleKey),
];

impl Constraint {
    /// Adds the constraint to a schema, or to each of its variants.
    fn apply(self, schema: &mut RefOr<Schema>) {
        match schema {
            RefOr::T(Schema::OneOf(one)) => one.items.iter_mut().for_each(|item| self.apply(item)),
            RefOr::T(Schema::Object(object)) => match self {
                Self::Maximum(most) => object.maximum = Some(Number::UInt(most as usize)),
                Self::Pattern(pattern) => object.pattern = Some(pattern.to_owned()),
                Self::FieldMaximum(name, most) => {
                    if let Some(field) = object.properties.get_mut(name) {
                        Self::Maximum(most).apply(field);
                    }
                }
                Self::SingleKey => {
                    let none = AdditionalProperties::FreeForm(false);
                    object.additional_properties = Some(Box::new(none));
                }
            },
            _ => {}
        }
    }
}

/// Returns title, licence and security schemes.
pub fn head() -> utoipa::openapi::OpenApi {
    let mut head = Head::openapi();
    head.info.license = Some(LicenseBuilder::new().name("Apache-2.0").build());
    head.info.contact = None;
    if let Some(components) = &mut head.components {
        components.add_security_scheme(
            "admin",
            SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer)),
        );
        for (_, name, meaning, _) in COMMON {
            let problem = Content::new(Some(Ref::from_schema_name("Problem")));
            let response = ResponseBuilder::new()
                .description(meaning)
                .content(PROBLEM, problem);
            components
                .responses
                .insert(name.to_owned(), response.into());
        }
    }
    head
}

/// Adds the parts that handlers need not repeat to each call: the media type of errors, and the errors that
/// many calls share.
pub fn complete(mut document: utoipa::openapi::OpenApi) -> utoipa::openapi::OpenApi {
    for item in document.paths.paths.values_mut() {
        let reading = item.get.iter_mut().map(|call| (call, Of::Every));
        let sending = [&mut item.post, &mut item.put, &mut item.delete]
            .into_iter()
            .flatten();
        let sending = sending.map(|call| match call.request_body {
            Some(_) => (call, Of::Document),
            None => (call, Of::Sending),
        });
        for (call, kind) in reading.chain(sending) {
            complete_call(call, kind);
        }
    }
    let schemas = document.components.iter_mut();
    for (name, schema) in schemas.flat_map(|components| components.schemas.iter_mut()) {
        bound(schema);
        if let Some((_, constraint)) = CONSTRAINTS.iter().find(|(of, _)| of == name) {
            constraint.apply(schema);
        }
    }
    document
}

/// Writes the true bounds of tuples, and of unsigned numbers, which have no format.
fn bound(schema: &mut RefOr<Schema>) {
    let RefOr::T(schema) = schema else { return };
    match schema {
        Schema::Object(object) => {
            let integer = utoipa::openapi::Type::Integer;
            let is_integer = match &object.schema_type {
                SchemaType::Type(kind) => *kind == integer,
                SchemaType::Array(kinds) => kinds.contains(&integer),
                SchemaType::AnyValue => false,
            };
            if is_integer && object.minimum.is_some() && object.maximum.is_none() {
                let short = Some(SchemaFormat::KnownFormat(KnownFormat::Int32));
                let most = if object.format == short {
                    u32::MAX as usize
                } else {
                    usize::MAX
                };
                object.maximum = Some(Number::UInt(most));
                object.format = None;
            }
            object.properties.values_mut().for_each(bound);
        }
        Schema::Array(array) => {
            if !array.prefix_items.is_empty() {
                array.min_items = Some(array.prefix_items.len());
            }
            if let ArrayItems::RefOrSchema(items) = &mut array.items {
                bound(items);
            }
        }
        Schema::OneOf(one) => one.items.iter_mut().for_each(bound),
        Schema::AllOf(all) => all.items.iter_mut().for_each(bound),
        Schema::AnyOf(any) => any.items.iter_mut().for_each(bound),
        _ => {}
    }
}

fn complete_call(call: &mut Operation, kind: Of) {
    let responses = &mut call.responses.responses;
    for (status, response) in responses.iter_mut() {
        if let RefOr::T(response) = response
            && status.as_str() >= "400"
            && let Some(content) = response.content.swap_remove("application/json")
        {
            response.content.insert(PROBLEM.to_owned(), content);
        }
    }
    for (status, name, _, of) in COMMON {
        if of <= kind {
            let common = Ref::new(format!("#/components/responses/{name}"));
            let entry = responses.entry(status.to_owned());
            entry.or_insert(RefOr::Ref(common));
        }
    }
}

/// Returns the whole document as it is served and checked in.
pub fn text() -> String {
    let mut text = crate::http::document().to_pretty_json().unwrap_or_default();
    text.push('\n');
    text
}
