//! What the registry's RBAC Role must allow, and which version of the policy API the cluster has.

use std::sync::atomic::Ordering;

use futures::future::try_join_all;
use serde_json::json;

use super::{
    KubernetesRuntimeState,
    cluster::{
        ApiResourceType, BUDGETS, CLAIMS, CONFIG_MAPS, EVICTIONS, KubernetesApiError,
        KubernetesClient, LEASES, PODS, RbacVerb, SECRETS, core,
    },
};

/// The rights that the registry needs to restart and replace nodes. Creating events and patching
/// claims are optional, because nodes still start without those rights.
const REQUIRED_RIGHTS: [(ApiResourceType, &[RbacVerb]); 7] = [
    (
        PODS,
        &[
            RbacVerb::Get,
            RbacVerb::List,
            RbacVerb::Watch,
            RbacVerb::Create,
            RbacVerb::Patch,
            RbacVerb::Delete,
        ],
    ),
    (EVICTIONS, &[RbacVerb::Create]),
    (
        CLAIMS,
        &[
            RbacVerb::Get,
            RbacVerb::List,
            RbacVerb::Create,
            RbacVerb::Delete,
        ],
    ),
    (CONFIG_MAPS, &[RbacVerb::Get, RbacVerb::Create]),
    (
        SECRETS,
        &[
            RbacVerb::Get,
            RbacVerb::Create,
            RbacVerb::Update,
            RbacVerb::Delete,
        ],
    ),
    (LEASES, &[RbacVerb::Get, RbacVerb::Create, RbacVerb::Update]),
    (BUDGETS, &[RbacVerb::Create, RbacVerb::Patch]),
];

/// Where a process asks what it may do. Every account may ask.
const REVIEWS: &str = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";

impl KubernetesClient {
    /// Returns the verbs that this process's account lacks.
    pub(super) async fn missing_rights(
        &self,
    ) -> Result<Vec<(RbacVerb, ApiResourceType)>, KubernetesApiError> {
        let required = REQUIRED_RIGHTS
            .iter()
            .flat_map(|(resource, verbs)| verbs.iter().map(move |verb| (*verb, *resource)));
        let reviews = required.map(|(verb, resource)| async move {
            let is_allowed = self.may(verb, resource).await?;
            Ok::<_, KubernetesApiError>((!is_allowed).then_some((verb, resource)))
        });

        let answers = try_join_all(reviews).await?;
        Ok(answers.into_iter().flatten().collect())
    }

    /// Returns whether this process's account may apply `verb` to `resource`.
    pub(super) async fn may(
        &self,
        verb: RbacVerb,
        resource: ApiResourceType,
    ) -> Result<bool, KubernetesApiError> {
        let review = json!({
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SelfSubjectAccessReview",
            "spec": {
                "resourceAttributes": {
                    "namespace": self.namespace(),
                    "verb": verb.as_str(),
                    "group": resource.api_group,
                    "resource": resource.plural_name,
                    "subresource": resource.subresource,
                },
            },
        });
        let reviews = ApiResourceType {
            api_group: "authorization.k8s.io",
            ..core("selfsubjectaccessreviews")
        };
        let answer = self.post(reviews, REVIEWS, &review).await?;
        Ok(answer["status"]["allowed"] == true)
    }

    /// Returns the newest version of the policy API that both the cluster and this program support.
    pub(super) async fn policy_version(&self) -> Result<Option<&'static str>, KubernetesApiError> {
        let groups = ApiResourceType {
            api_group: "policy",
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

impl KubernetesRuntimeState {
    /// Checks the Role before the first start, and after a call was forbidden.
    pub(super) async fn check_rights(&self) -> Result<(), KubernetesApiError> {
        if self.has_verified_rbac_role.load(Ordering::Relaxed) {
            return Ok(());
        }

        let missing = self.api_client.missing_rights().await?;
        if !missing.is_empty() {
            let namespace = self.api_client.namespace().to_owned();
            return Err(KubernetesApiError::RoleIncomplete { namespace, missing });
        }
        self.has_verified_rbac_role.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Schedules another check of the Role if `error` is a forbidden call, so that `/status` names
    /// the missing verb.
    pub(super) fn recheck_rights_if_forbidden(&self, error: &KubernetesApiError) {
        if matches!(error, KubernetesApiError::Forbidden { .. }) {
            self.has_verified_rbac_role.store(false, Ordering::Relaxed);
        }
    }

    /// Returns the version of the policy API.
    pub(super) async fn policy(&self) -> Result<Option<&'static str>, KubernetesApiError> {
        self.policy_api_version
            .get_or_try_init(|| self.api_client.policy_version())
            .await
            .copied()
    }
}
