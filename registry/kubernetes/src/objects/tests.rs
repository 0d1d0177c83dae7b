//! Each object that is sent, compared with the file that shows it. `AXOLOTL_UPDATE_DOCS=1` writes the files.

use std::{collections::BTreeSet, fs, path::Path, time::Duration};

use axolotl_common::{
    KeyPair,
    recovery::{RegistryStart, StartId},
    tokens::{Token, TokenDerivationKey},
};
use axolotl_registry_runtime::NodeFile;

use super::*;
use crate::{
    PodTemplate,
    lease::{acquire_or_renew, vacant},
};

const TEMPLATE: &str = "
metadata:
  labels: {team: payments}
  annotations: {example.com/owner: ops}
spec:
  imagePullSecrets: [{name: pull}]
  nodeSelector: {pool: chain}
  tolerations: [{key: dedicated, operator: Exists}]
  priorityClassName: high
  runtimeClassName: gvisor
  serviceAccountName: chain
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
          - matchExpressions: [{key: ssd, operator: Exists}]
          - matchFields: [{key: metadata.name, operator: NotIn, values: [small]}]
";

fn options() -> KubernetesOptions {
    KubernetesOptions {
        unauthenticated_api_url: None,
        namespace: None,
        node_image: "registry.example/axolotl-node:1.0".to_owned(),
        storage_class: Some("fast".to_owned()),
        volume_size: "10Gi".to_owned(),
        volume_expansion_limit_bytes: None,
        volume_access_mode: "ReadWriteOnce".to_owned(),
        pod_memory_size: "512Mi".to_owned(),
        cpu_limit_cores: None,
        may_use_ipv6: false,
        has_cluster_assigned_user_ids: false,
        name_prefix: "axolotl-".to_owned(),
        registry_store_id: "5e1f".to_owned(),
        registry_url: "https://registry:9443".to_owned(),
        token_derivation_key: TokenDerivationKey::derive(&KeyPair::from_seed(&[9; 32])),
        extra_node_environment: vec![("LOG_FORMAT".to_owned(), "json".to_owned())],
        secret_variable_names: BTreeSet::new(),
        node_files: vec![NodeFile {
            is_hot_reloaded: false,
            environment_variable_name: "RPC_TOKEN_FILE".to_owned(),
            source_path: "token".into(),
        }],
        pod_template: PodTemplate::default(),
    }
}

fn with_template() -> KubernetesOptions {
    KubernetesOptions {
        pod_template: PodTemplate::parse(TEMPLATE).unwrap(),
        ..options()
    }
}

fn spec() -> SpawnSpec {
    SpawnSpec {
        node: NodeId::numbered(3),
        node_number: 3,
        spawn_attempt: 2,
        is_first_genesis_validator: false,
        is_observer: false,
        is_archive_node: false,
        machine_with_node_data: None,
        zone_under_maintenance: None,
        preferred_zones: Vec::new(),
        program_path_or_image: None,
    }
}

#[test]
fn generated_kubernetes_objects_match_the_checked_in_json_files() {
    let (options, spec) = (options(), spec());
    let contents =
        FileContents::from([("rpc_token_file".to_owned(), ByteString(vec![0, 255, 10]))]);
    let text = RegistryEventDetails {
        id: 4_294_967_299,
        code: "epoch_in_force",
        message: "epoch 2 is in force",
        is_warning: false,
        timestamp: "2026-12-01T10:00:00Z",
    };
    let (node, uid) = (&spec.node, "0b1e");
    let files = BackupFiles::from([("store.json".to_owned(), "{}".to_owned())]);
    let start = RegistryStart {
        start_number: 7,
        id: StartId([1; 16]),
    };
    let lease = acquire_or_renew(&vacant(&options.lease_name()), start, Duration::ZERO, 1_500);
    let reader = BlockReaderSpec {
        node: node.clone(),
        block_offer_token: Token::from_shared_secret("the-token-of-a-reader-0123456789").unwrap(),
        program_or_image: None,
    };
    let objects = [
        ("owner", options.owner()),
        ("lease", lease.unwrap()),
        ("claim", options.claim(node)),
        ("secret", options.secret(node, "token", uid, &contents)),
        ("backup", options.backup(&files)),
        (
            "pod",
            avoiding_machines(options.pod(&spec, uid, "d16e"), &["machine3"].into()),
        ),
        ("key_pod", options.key_pod(node, uid)),
        ("reader_pod", options.reader_pod(&reader, uid)),
        ("reader_secret", options.reader_secret(&reader, uid)),
        ("budget", options.budget("v1", 3)),
        (
            "event",
            options.event(("axolotl-node3-g2", uid), "chain", &text),
        ),
        ("eviction", eviction("v1", "axolotl-node3-g2", uid)),
    ];
    let reader_pod = options.reader_pod(&reader, uid).to_string();
    assert!(!reader_pod.contains(reader.block_offer_token.reveal().as_str()));

    let directory = Path::new("src/objects");
    for (name, object) in objects {
        let path = directory.join(name).with_extension("json");
        if std::env::var_os("AXOLOTL_UPDATE_DOCS").is_some() {
            fs::write(&path, format!("{object:#}\n")).unwrap();
        }
        let shown: Value = serde_json::from_str(&fs::read_to_string(&path).unwrap()).unwrap();
        assert_eq!(object, shown, "{name}");
    }
}

#[test]
fn a_pod_template_adds_fields_to_node_pods_and_key_pods_and_removes_none() {
    let spec = SpawnSpec {
        program_path_or_image: Some("next".to_owned()),
        ..spec()
    };
    let pods = |options: KubernetesOptions| {
        [
            options.pod(&spec, "0b1e", "d16e"),
            options.key_pod(&spec.node, "0b1e"),
        ]
    };
    let terms = json!([
        { "matchExpressions": [{ "key": "ssd", "operator": "Exists" }] },
        { "matchFields": [{ "key": "metadata.name", "operator": "NotIn", "values": ["small"] }] },
    ]);
    for (mut expected, pod) in pods(options()).into_iter().zip(pods(with_template())) {
        expected["metadata"]["labels"]["team"] = json!("payments");
        expected["metadata"]["annotations"]["example.com/owner"] = json!("ops");
        let fields = &mut expected["spec"];
        let mut tolerations = fields["tolerations"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        tolerations.push(json!({ "key": "dedicated", "operator": "Exists" }));
        fields["tolerations"] = json!(tolerations);
        fields["imagePullSecrets"] = json!([{ "name": "pull" }]);
        fields["nodeSelector"] = json!({ "pool": "chain" });
        fields["priorityClassName"] = json!("high");
        fields["runtimeClassName"] = json!("gvisor");
        fields["serviceAccountName"] = json!("chain");
        fields["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
            json!({ "nodeSelectorTerms": terms });
        assert_eq!(pod, expected);
    }
}

#[test]
fn every_node_affinity_term_of_a_pod_template_excludes_an_unresponsive_machine() {
    let pod = with_template().pod(&spec(), "0b1e", "d16e");
    let pod = avoiding_machines(pod, &["machine3"].into());
    let not_on =
        |name: &str| json!({ "key": "metadata.name", "operator": "NotIn", "values": [name] });
    let terms = json!([
        {
            "matchExpressions": [{ "key": "ssd", "operator": "Exists" }],
            "matchFields": [not_on("machine3")],
        },
        { "matchFields": [not_on("small"), not_on("machine3")] },
    ]);
    assert_eq!(
        pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"],
        json!({ "nodeSelectorTerms": terms })
    );
}

#[test]
fn a_setting_with_credentials_is_only_in_the_secret() {
    let (name, url) = ("HISTORY_URL", "https://old.example/the-key");
    let options = KubernetesOptions {
        extra_node_environment: vec![(name.to_owned(), url.to_owned())],
        secret_variable_names: [name.to_owned()].into(),
        node_files: Vec::new(),
        ..options()
    };

    let pod = options.pod(&spec(), "0b1e", "d16e");
    assert!(!pod.to_string().contains("the-key"), "{pod}");
    let variables = pod["spec"]["containers"][0]["env"].as_array().unwrap();
    let reference = from_secret(name, &options.secret_name(&spec().node), name);
    assert!(variables.contains(&reference), "{variables:?}");
    assert_eq!(options.read_files().unwrap()[name].0, url.as_bytes());
}

#[test]
fn dollar_signs_in_a_setting_are_escaped_so_that_the_kubelet_does_not_expand_them() {
    let options = KubernetesOptions {
        extra_node_environment: vec![("RUST_LOG".to_owned(), "$(POD_IP) $$ $".to_owned())],
        ..options()
    };
    let pod = options.pod(&spec(), "0b1e", "d16e");
    let variables = pod["spec"]["containers"][0]["env"].as_array().unwrap();
    for (name, value) in [
        ("RUST_LOG", "$$(POD_IP) $$$$ $$"),
        ("ADVERTISE_ADDR", "$(POD_IP)"),
    ] {
        let expected = json!({ "name": name, "value": value });
        assert!(variables.contains(&expected), "{variables:?}");
    }
}

#[test]
fn with_ipv6_a_node_listens_on_the_address_that_it_advertises() {
    let ipv6 = KubernetesOptions {
        may_use_ipv6: true,
        ..options()
    };
    let pod = ipv6.pod(&spec(), "0b1e", "d16e");
    let variables = pod["spec"]["containers"][0]["env"].as_array().unwrap();
    // The kubelet expands only variables that are defined earlier.
    assert_eq!(variables[0]["name"], "POD_IP");
    for name in ["BIND_ADDR", "ADVERTISE_ADDR"] {
        let last = variables.iter().rfind(|one| one["name"] == name).unwrap();
        assert_eq!(last["value"], "$(POD_IP)", "{name}");
    }
    assert_ne!(ipv6.digest(), options().digest());
}

#[test]
fn pods_set_no_user_or_group_id_when_the_cluster_assigns_them() {
    let assigned = KubernetesOptions {
        has_cluster_assigned_user_ids: true,
        ..options()
    };
    let expected = json!({
        "runAsNonRoot": true,
        "fsGroupChangePolicy": "OnRootMismatch",
        "seccompProfile": { "type": "RuntimeDefault" },
    });
    for pod in [
        assigned.pod(&spec(), "0b1e", "d16e"),
        assigned.key_pod(&spec().node, "0b1e"),
    ] {
        assert_eq!(pod["spec"]["securityContext"], expected);
    }
    assert_ne!(assigned.digest(), options().digest());
}

#[test]
fn only_pods_whose_role_changed_are_labelled() {
    let nodes: Vec<NodeId> = (1..=5).map(NodeId::numbered).collect();
    let has = [
        Some("validator"),
        Some("follower"),
        Some("validator"),
        Some("retired"),
        Some("validator"),
    ];
    let pods = nodes
        .iter()
        .zip(has)
        .map(|(node, has)| (node.as_str(), node, has));
    let validators = BTreeSet::from([nodes[0].clone(), nodes[1].clone()]);
    let others = BTreeSet::from([nodes[2].clone(), nodes[3].clone()]);
    // The fifth is in neither set: a validator that is silent for a moment keeps its role.
    let expected = [
        ("node2", PodRoleLabel::Validator),
        ("node3", PodRoleLabel::Follower),
    ];
    let expected = expected.map(|(pod, role)| (pod.to_owned(), role));
    assert_eq!(role_changes(pods, &validators, &others), expected);
}

#[test]
fn a_new_pod_stays_out_of_the_zone_under_maintenance() {
    assert_eq!(avoiding_zone(json!({}), None), json!({}));
    let zone: Zone = "a".parse().unwrap();
    let pod = avoiding_zone(
        avoiding_machines(json!({}), &BTreeSet::from(["m1"])),
        Some(&zone),
    );
    let affinity = &pod["spec"]["affinity"]["nodeAffinity"];
    assert_eq!(
        affinity["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"],
        json!([{
            "matchFields": [{ "key": "metadata.name", "operator": "NotIn", "values": ["m1"] }],
            "matchExpressions": [{ "key": "topology.kubernetes.io/zone", "operator": "NotIn", "values": ["a"] }],
        }])
    );
}
