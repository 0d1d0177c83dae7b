//! The operator's pod template: labels, annotations and scheduling fields for the pods that the
//! registry creates.
//!
//! A template only adds to a pod. The API server would silently drop a misspelt field, so unknown
//! fields are refused here.

use k8s_openapi::api::core::v1::PodTemplateSpec;
use serde::Deserialize;
use serde_json::{Value, json};

use super::objects::{OWN_ANNOTATIONS, OWN_LABELS};

/// Fields that a template may set, by section.
const FIELDS: [(&str, &str); 9] = [
    ("metadata", "labels"),
    ("metadata", "annotations"),
    ("spec", "imagePullSecrets"),
    ("spec", "nodeSelector"),
    ("spec", "tolerations"),
    ("spec", "affinity"),
    ("spec", "priorityClassName"),
    ("spec", "runtimeClassName"),
    ("spec", "serviceAccountName"),
];

/// Why a pod template is refused.
#[derive(Debug, thiserror::Error)]
pub enum PodTemplateError {
    /// The text is neither YAML nor JSON.
    #[error("invalid YAML or JSON: {cause}")]
    Syntax {
        /// The parser's explanation.
        cause: String,
    },
    /// The template or one of its sections is a scalar or a list.
    #[error("{field} must be a mapping; supported fields: {}", supported_fields())]
    NoMapping {
        /// Path of the value.
        field: String,
    },
    /// The field is not one that a template may set.
    #[error("unsupported field {field}; supported fields: {}", supported_fields())]
    Unsupported { field: String },
    /// Kubernetes has no such field beneath a supported one.
    #[error(
        "unknown field {field}; compare it with `kubectl explain pod.{parent} --recursive`; supported fields: {}",
        supported_fields()
    )]
    Unknown {
        field: String,
        /// The supported field that contains it.
        parent: String,
    },
    /// A value has the wrong type.
    #[error("{field}: {source}")]
    Invalid {
        /// The supported field that contains the value.
        field: String,
        source: serde_json::Error,
    },
    /// The registry sets this label or annotation.
    #[error("{field} is set by the registry; use another key")]
    Reserved {
        /// Path of the label or annotation.
        field: String,
    },
}

/// A validated pod template. The default one adds nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodTemplate(Value);

impl PodTemplate {
    /// Parses and validates YAML or JSON.
    ///
    /// # Errors
    /// Names the first field that is unknown, unsupported, reserved or of the wrong type.
    pub fn parse(text: &str) -> Result<Self, PodTemplateError> {
        let written: Value = serde_saphyr::from_str(text).map_err(|error| {
            let cause = error.to_string();
            PodTemplateError::Syntax { cause }
        })?;

        let mut template = Value::Null;
        for (section, fields) in entries("the template", &written)? {
            if FIELDS.iter().all(|(known, _)| *known != section) {
                let field = section.to_owned();
                return Err(PodTemplateError::Unsupported { field });
            }
            for (name, value) in entries(section, fields)? {
                template[section][name] = validated(section, name, value)?;
            }
        }

        let reserved_keys = [
            ("labels", OWN_LABELS.as_slice()),
            ("annotations", OWN_ANNOTATIONS.as_slice()),
        ];
        for (name, keys) in reserved_keys {
            let given = &template["metadata"][name];
            if let Some(key) = keys.iter().find(|key| given.get(**key).is_some()) {
                let field = format!("metadata.{name}.{key}");
                return Err(PodTemplateError::Reserved { field });
            }
        }
        Ok(Self(template))
    }

    /// Adds the template to a pod. The pod's own tolerations stay in front, because the first
    /// toleration that matches a taint applies.
    pub(super) fn apply(&self, pod: &mut Value) {
        for (section, name) in FIELDS {
            let given = &self.0[section][name];
            if given.is_null() {
                continue;
            }
            match (&mut pod[section][name], given) {
                (Value::Array(own), Value::Array(more)) => own.extend_from_slice(more),
                (Value::Object(own), Value::Object(more)) => own.extend(more.clone()),
                (own, _) => *own = given.clone(),
            }
        }
    }

    /// Returns a text that changes with the template's content, but not with its formatting.
    pub(super) fn canonical(&self) -> String {
        let values = FIELDS.map(|(section, name)| &self.0[section][name]);
        json!(values).to_string()
    }
}

fn supported_fields() -> String {
    let paths = FIELDS.map(|(section, name)| format!("{section}.{name}"));
    paths.join(", ")
}

/// Returns the entries of a mapping. A key without a value counts as an empty mapping.
fn entries<'a>(
    field: &str,
    value: &'a Value,
) -> Result<Vec<(&'a str, &'a Value)>, PodTemplateError> {
    match value {
        Value::Null => Ok(Vec::new()),
        Value::Object(map) => Ok(map.iter().map(|(key, it)| (key.as_str(), it)).collect()),
        _ => Err(PodTemplateError::NoMapping {
            field: field.to_owned(),
        }),
    }
}

/// Validates a field by a round trip through the types of the Kubernetes API, and returns the
/// result. Anything that the round trip drops is unknown to Kubernetes.
fn validated(section: &str, name: &str, value: &Value) -> Result<Value, PodTemplateError> {
    let field = format!("{section}.{name}");
    if !FIELDS.contains(&(section, name)) {
        return Err(PodTemplateError::Unsupported { field });
    }

    let mut single_field_template = Value::Null;
    single_field_template[section][name] = value.clone();
    let mut typed = match PodTemplateSpec::deserialize(single_field_template) {
        Ok(typed) => json!(typed),
        Err(source) => return Err(PodTemplateError::Invalid { field, source }),
    };

    let kept = typed[section][name].take();
    match first_dropped_path(value, &kept) {
        Some(path) => Err(PodTemplateError::Unknown {
            field: format!("{field}{path}"),
            parent: field,
        }),
        None => Ok(kept),
    }
}

/// Returns the path of the first value of `written` that `kept` lacks.
fn first_dropped_path(written: &Value, kept: &Value) -> Option<String> {
    match written {
        Value::Null => None,
        _ if kept.is_null() => Some(String::new()),
        Value::Object(map) => map.iter().find_map(|(key, value)| {
            first_dropped_path(value, &kept[key]).map(|path| format!(".{key}{path}"))
        }),
        Value::Array(items) => items.iter().enumerate().find_map(|(index, item)| {
            first_dropped_path(item, &kept[index]).map(|path| format!("[{index}]{path}"))
        }),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
