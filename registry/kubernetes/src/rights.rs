//! What the Role of the registry must allow, and which version of the policy API the cluster has.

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

/// Every verb that healing needs. Creating events and patching claims are not among them: without those rights nodes still start.
const NEEDED: [(Resource, &[Verb]); 7] = [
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
        let needed = NEEDED.iter();
        let needed =
            needed.flat_map(|(resource, verbs)| verbs.iter().map(move |verb| (*verb, *resource)));
        let asked = needed.map(|(verb, resource)| async move {
            let is_allowed = self.may(verb, resource).await?;
            Ok::<_, ClusterError>((!is_allowed).then_some((verb, resource)))
        });
        let answers = try_join_all(asked).await?;
        Ok(answers.into_iter().flatten().collect())
    }

    /// Whether this process's account may do something.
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

    /// Returns the newest version of the policy API that is known here; `None` when the cluster has none.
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
        let has = |wanted: &&'static str| {
            let mut versions = versions.into_iter().flatten();
            versions.any(|version| version["version"] == **wanted)
        };
        Ok(["v1", "v1beta1"].into_iter().find(has))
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

    /// Has the Role checked again after a call that it forbade, so that `/status` names the verb.
    pub(super) fn note(&self, error: &ClusterError) {
        if matches!(error, ClusterError::Forbidden { .. }) {
            self.has_rights.store(false, Ordering::Relaxed);
        }
    }

    /// Returns the version of the policy API.
    pub(super) async fn policy(&self) -> Result<Option<&'static str>, ClusterError> {
        let found = self
            .policy
            .get_or_try_init(|| self.cluster.policy_version());
        found.await.copied()
    }
}
