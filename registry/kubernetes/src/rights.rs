//! What the registry's RBAC Role must allow, and which version of the policy API the cluster has.

use std::sync::atomic::Ordering;

use futures::future::try_join_all;
use serde_json::json;

use super::{
    Inner,
    cluster::{
        BUDGETS, CLAIMS, CONFIG_MAPS, Cluster, ClusterError, EVICTIONS, LEASES, PODS, Resource,
        SECRETS, Verb, core,
    },
};

/// The rights that the registry needs to restart and replace nodes. Creating events and patching
/// claims are optional, because nodes still start without those rights.
const REQUIRED_RIGHTS: [(Resource, &[Verb]); 7] = [
    (
        PODS,
        &[
            Verb::Get,
            Verb::List,
            Verb::Watch,
            Verb::Create,
            Verb::Patch,
            Verb::Delete,
        ],
    ),
    (EVICTIONS, &[Verb::Create]),
    (CLAIMS, &[Verb::Get, Verb::List, Verb::Create, Verb::Delete]),
    (CONFIG_MAPS, &[Verb::Get, Verb::Create]),
    (
        SECRETS,
        &[Verb::Get, Verb::Create, Verb::Update, Verb::Delete],
    ),
    (LEASES, &[Verb::Get, Verb::Create, Verb::Update]),
    (BUDGETS, &[Verb::Create, Verb::Patch]),
];

/// Where a process asks what it may do. Every account may ask.
const REVIEWS: &str = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";

impl Cluster {
    /// Returns the verbs that this process's account lacks.
    pub(super) async fn missing_rights(&self) -> Result<Vec<(Verb, Resource)>, ClusterError> {
        let required = REQUIRED_RIGHTS
            .iter()
            .flat_map(|(resource, verbs)| verbs.iter().map(move |verb| (*verb, *resource)));
        let reviews = required.map(|(verb, resource)| async move {
            let is_allowed = self.may(verb, resource).await?;
            Ok::<_, ClusterError>((!is_allowed).then_some((verb, resource)))
        });

        let answers = try_join_all(reviews).await?;
        Ok(answers.into_iter().flatten().collect())
    }

    /// Returns whether this process's account may apply `verb` to `resource`.
    pub(super) async fn may(&self, verb: Verb, resource: Resource) -> Result<bool, ClusterError> {
        let review = json!({
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SelfSubjectAccessReview",
            "spec": {
                "resourceAttributes": {
                    "namespace": self.namespace(),
                    "verb": verb.as_str(),
                    "group": resource.group,
                    "resource": resource.plural,
                    "subresource": resource.part,
                },
            },
        });
        let reviews = Resource {
            group: "authorization.k8s.io",
            ..core("selfsubjectaccessreviews")
        };
        let answer = self.post(reviews, REVIEWS, &review).await?;
        Ok(answer["status"]["allowed"] == true)
    }

    /// Returns the newest version of the policy API that both the cluster and this program support.
    pub(super) async fn policy_version(&self) -> Result<Option<&'static str>, ClusterError> {
        let groups = Resource {
            group: "policy",
            ..core("versions")
        };
        let group = match self.read(groups, "/apis/policy").await {
            Err(error) if error.is_missing() => return Ok(None),
            group => group?,
        };

        let versions = group["versions"].as_array();
        let is_served = |wanted: &&'static str| {
            versions
                .into_iter()
                .flatten()
                .any(|version| version["version"] == **wanted)
        };
        Ok(["v1", "v1beta1"].into_iter().find(is_served))
    }
}

impl Inner {
    /// Checks the Role before the first start, and after a call was forbidden.
    pub(super) async fn check_rights(&self) -> Result<(), ClusterError> {
        if self.has_rights.load(Ordering::Relaxed) {
            return Ok(());
        }

        let missing = self.cluster.missing_rights().await?;
        if !missing.is_empty() {
            let namespace = self.cluster.namespace().to_owned();
            return Err(ClusterError::RoleIncomplete { namespace, missing });
        }
        self.has_rights.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Schedules another check of the Role if `error` is a forbidden call, so that `/status` names
    /// the missing verb.
    pub(super) fn note(&self, error: &ClusterError) {
        if matches!(error, ClusterError::Forbidden { .. }) {
            self.has_rights.store(false, Ordering::Relaxed);
        }
    }

    /// Returns the version of the policy API.
    pub(super) async fn policy(&self) -> Result<Option<&'static str>, ClusterError> {
        self.policy_version
            .get_or_try_init(|| self.cluster.policy_version())
            .await
            .copied()
    }
}
