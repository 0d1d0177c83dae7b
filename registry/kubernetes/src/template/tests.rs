//! Templates as operators write them, and the mistakes that they make.

use super::*;

fn refused(text: &str) -> PodTemplateError {
    PodTemplate::parse(text).unwrap_err()
}

#[test]
fn yaml_and_json_give_the_same_template() {
    let yaml = "# Chain hosts\nspec:\n  nodeSelector: {pool: chain, ssd: \"true\"}\n  tolerations:\n  - key: a\n    \
                tolerationSeconds: 30\n";
    let json = r#"{
        "spec": {
            "tolerations": [{ "tolerationSeconds": 30, "key": "a" }],
            "nodeSelector": { "ssd": "true", "pool": "chain" }
        }
    }"#;
    let templates = [yaml, json].map(|text| PodTemplate::parse(text).unwrap());
    assert_eq!(templates[0].canonical(), templates[1].canonical());
    let mut pod = json!({});
    templates[0].apply(&mut pod);
    let spec = json!({
        "nodeSelector": { "pool": "chain", "ssd": "true" },
        "tolerations": [{ "key": "a", "tolerationSeconds": 30 }],
    });
    assert_eq!(pod, json!({ "spec": spec }));
}

#[test]
fn empty_sections_add_nothing() {
    for text in ["{}", "metadata:\nspec: {}\n", "spec:\n  affinity:\n"] {
        let template = PodTemplate::parse(text).unwrap();
        assert_eq!(template.canonical(), PodTemplate::default().canonical());
        let mut pod = json!({ "kind": "Pod" });
        template.apply(&mut pod);
        assert_eq!(pod, json!({ "kind": "Pod" }), "{text}");
    }
}

#[test]
fn the_error_for_an_unsupported_field_names_it_and_lists_the_supported_fields() {
    let table = [
        ("nodeSelector: {pool: chain}", "nodeSelector"),
        ("metadata: {name: mine}", "metadata.name"),
        ("spec: {hostNetwork: true}", "spec.hostNetwork"),
        ("spec: {nodeselector: {pool: chain}}", "spec.nodeselector"),
    ];
    for (text, expected) in table {
        let error = refused(text);
        assert!(
            matches!(&error, PodTemplateError::Unsupported { field } if field == expected),
            "{error}"
        );
    }
    assert_eq!(
        refused("spec: {containers: []}").to_string(),
        "unsupported field spec.containers; supported fields: metadata.labels, metadata.annotations, \
         spec.imagePullSecrets, spec.nodeSelector, spec.tolerations, spec.affinity, spec.priorityClassName, \
         spec.runtimeClassName, spec.serviceAccountName"
    );
}

#[test]
fn a_misspelt_nested_field_is_named() {
    let table = [
        (
            "spec: {tolerations: [{key: a}, {key: b, efect: NoSchedule}]}",
            "spec.tolerations[1].efect",
        ),
        (
            "spec: {affinity: {nodeAffinity: {required: {}}}}",
            "spec.affinity.nodeAffinity.required",
        ),
    ];
    for (text, expected) in table {
        let error = refused(text);
        assert!(
            matches!(&error, PodTemplateError::Unknown { field, .. } if field == expected),
            "{error}"
        );
    }
}

#[test]
fn a_value_of_the_wrong_type_is_refused() {
    let table = [
        ("spec: {imagePullSecrets: [pull]}", "spec.imagePullSecrets"),
        ("metadata: {labels: {ssd: true}}", "metadata.labels"),
    ];
    for (text, expected) in table {
        let error = refused(text);
        assert!(
            matches!(&error, PodTemplateError::Invalid { field, .. } if field == expected),
            "{error}"
        );
    }
    for text in ["[spec]", "spec: chain"] {
        let error = refused(text);
        assert!(
            matches!(error, PodTemplateError::NoMapping { .. }),
            "{error}"
        );
    }
    let error = refused("spec: {nodeSelector: ");
    assert!(matches!(error, PodTemplateError::Syntax { .. }), "{error}");
}

#[test]
fn a_template_may_not_set_labels_or_annotations_that_the_registry_reserves() {
    for (name, key) in [("labels", "role"), ("annotations", "release")] {
        let error = refused(&format!("metadata:\n  {name}:\n    {key}: mine\n"));
        let expected = format!("metadata.{name}.{key}");
        assert!(
            matches!(&error, PodTemplateError::Reserved { field } if *field == expected),
            "{error}"
        );
    }
}
