//! The connection to the API server: a timeout on every call, and errors that name the verb that
//! was refused.

use std::{fmt, time::Duration};

use axolotl_registry_runtime::RuntimeFault;
use http::{Method, Request, header::CONTENT_TYPE, uri::InvalidUri};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret};
use kube::{Client, Config};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use strum::IntoStaticStr;
use tokio::time::timeout;

/// Timeout of a call. The API server itself gives up after a minute, which is longer than a lease
/// lasts.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// What is done to objects: the verbs of a Role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub(super) enum RbacVerb {
    Get,
    List,
    Watch,
    Create,
    Update,
    Patch,
    Delete,
}

impl RbacVerb {
    pub(super) fn as_str(self) -> &'static str {
        self.into()
    }
}

/// A resource type of the Kubernetes API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ApiResourceType {
    /// API group; empty for the core group.
    pub(super) api_group: &'static str,
    pub(super) version: &'static str,
    pub(super) plural_name: &'static str,
    /// The subresource, which has permissions of its own; empty for the object itself.
    pub(super) subresource: &'static str,
}

/// Returns a resource type of the core API group.
pub(super) const fn core(plural: &'static str) -> ApiResourceType {
    ApiResourceType {
        api_group: "",
        version: "v1",
        plural_name: plural,
        subresource: "",
    }
}

pub(super) const PODS: ApiResourceType = core("pods");
pub(super) const EVICTIONS: ApiResourceType = ApiResourceType {
    subresource: "eviction",
    ..PODS
};
pub(super) const CLAIMS: ApiResourceType = core("persistentvolumeclaims");
pub(super) const CONFIG_MAPS: ApiResourceType = core("configmaps");
pub(super) const SECRETS: ApiResourceType = core("secrets");
pub(super) const EVENTS: ApiResourceType = core("events");
pub(super) const LEASES: ApiResourceType = ApiResourceType {
    api_group: "coordination.k8s.io",
    ..core("leases")
};
pub(super) const BUDGETS: ApiResourceType = ApiResourceType {
    api_group: "policy",
    ..core("poddisruptionbudgets")
};

impl fmt::Display for ApiResourceType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.plural_name)?;
        if !self.subresource.is_empty() {
            write!(f, "/{}", self.subresource)?;
        }
        if !self.api_group.is_empty() {
            write!(f, " ({})", self.api_group)?;
        }
        Ok(())
    }
}

/// Why a call to the API server failed.
#[derive(Debug, thiserror::Error, IntoStaticStr)]
#[strum(serialize_all = "snake_case", prefix = "kubernetes_")]
pub(super) enum KubernetesApiError {
    /// There is no ServiceAccount, and no address was given.
    #[error(
        "no Kubernetes ServiceAccount found ({cause}); run the registry in a pod, or set KUBERNETES_API_URL"
    )]
    NoAccount {
        /// The client's explanation.
        cause: String,
    },
    /// The Role, a quota or an admission policy forbids the call; only the message says which.
    #[error("the API server refused to {} {resource}: {message}", verb.as_str())]
    Forbidden {
        verb: RbacVerb,
        resource: ApiResourceType,
        message: String,
    },
    /// The owner of the pods is being deleted, so the garbage collector would delete a new pod too.
    #[error(
        "ConfigMap {name}, which owns the pods, is being deleted; nodes start again once it is gone"
    )]
    OwnerDeleted { name: String },
    /// The Role lacks several verbs, as the API server says when it is asked.
    #[error(
        "the registry's Role in namespace {namespace} lacks {}; grant these permissions so that nodes can start",
        format_permissions(missing)
    )]
    RoleIncomplete {
        namespace: String,
        missing: Vec<(RbacVerb, ApiResourceType)>,
    },
    /// The object does not exist.
    #[error("{resource} {name} not found")]
    Missing {
        resource: ApiResourceType,
        name: String,
    },
    /// An object of this name exists.
    #[error("{resource} {name} already exists")]
    Exists {
        resource: ApiResourceType,
        name: String,
    },
    /// Another client changed the object in between.
    #[error("{resource} {name} was changed by another client")]
    Conflict {
        resource: ApiResourceType,
        name: String,
    },
    /// A disruption budget allows no eviction now.
    #[error("the PodDisruptionBudget currently allows no eviction")]
    BudgetUsedUp,
    /// A pod that counts as ended may still use the node's volume.
    #[error(
        "pod {pod} may still be running, because its kubelet has not confirmed termination; it keeps its volume and the \
         node is replaced; delete the pod once you know that its host is off"
    )]
    MayRun { pod: String },
    /// A pod does not end in time.
    #[error("pod {pod} has not terminated yet; retrying")]
    StillRuns { pod: String },
    /// The API server has discarded the resource version from which the watch was to resume.
    #[error("the watch has expired (resource version too old)")]
    Expired,
    /// The API server did not answer in time.
    #[error("the API server did not respond within {} s", CALL_TIMEOUT.as_secs())]
    Silent,
    /// The API server refused the call.
    #[error("the API server refused to {} {resource} ({status}): {message}", verb.as_str())]
    Refused {
        verb: RbacVerb,
        resource: ApiResourceType,
        status: u16,
        message: String,
    },
    /// A file that a node setting names cannot be read.
    #[error(transparent)]
    NodeFile(RuntimeFault),
    /// The connection failed.
    #[error("the API server is unreachable: {cause}")]
    NoAnswer {
        /// The client's explanation.
        cause: String,
    },
}

/// Formats permissions for people: `create on pods, delete on secrets`.
pub(super) fn format_permissions(rights: &[(RbacVerb, ApiResourceType)]) -> String {
    let name =
        |(verb, resource): &(RbacVerb, ApiResourceType)| format!("{} on {resource}", verb.as_str());
    rights.iter().map(name).collect::<Vec<_>>().join(", ")
}

impl KubernetesApiError {
    pub(super) fn is_missing(&self) -> bool {
        matches!(self, Self::Missing { .. })
    }

    pub(super) fn is_already_exists(&self) -> bool {
        matches!(self, Self::Exists { .. })
    }
}

impl From<KubernetesApiError> for RuntimeFault {
    fn from(error: KubernetesApiError) -> Self {
        match error {
            KubernetesApiError::NodeFile(fault) => fault,
            error => Self::Engine {
                code: (&error).into(),
                detail: error.to_string(),
            },
        }
    }
}

/// The response to a list call: the objects, and the resource version from which to watch them.
#[derive(Debug, Deserialize)]
pub(super) struct Listed<T> {
    pub(super) metadata: ListedAt,
    pub(super) items: Vec<T>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ListedAt {
    #[serde(default)]
    pub(super) resource_version: String,
}

/// A client for one namespace of a cluster.
#[derive(Clone)]
pub(super) struct KubernetesClient {
    client: Client,
    namespace: String,
}

impl KubernetesClient {
    /// Creates a client for `namespace`, which defaults to that of this process's ServiceAccount.
    /// Must be called inside a tokio runtime.
    pub(super) fn connect(
        api: Option<&str>,
        namespace: Option<&str>,
    ) -> Result<Self, KubernetesApiError> {
        // rustls picks a crypto provider by itself only if exactly one is linked. An error means
        // that a provider is already installed.
        #[allow(
            deprecated,
            reason = "ring lacks post-quantum key exchange; see decision 21"
        )]
        let _ = rustls::crypto::ring::default_provider().install_default();

        let no_account = |cause: String| KubernetesApiError::NoAccount { cause };
        let mut config = match api {
            None => Config::incluster().map_err(|error| no_account(error.to_string()))?,
            Some(url) => Config::new(
                url.parse()
                    .map_err(|error: InvalidUri| no_account(error.to_string()))?,
            ),
        };
        // Turn off the client's retries: the caller needs to see a refused eviction (429) at once.
        config.default_retry = false;
        config.connect_timeout = Some(CALL_TIMEOUT);

        let namespace = namespace.unwrap_or(&config.default_namespace).to_owned();
        let client = Client::try_from(config).map_err(|error| no_account(error.to_string()))?;
        Ok(Self { client, namespace })
    }

    pub(super) fn client(&self) -> Client {
        self.client.clone()
    }

    pub(super) fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Lists the objects with these labels.
    pub(super) async fn list<T: DeserializeOwned>(
        &self,
        resource: ApiResourceType,
        labels: &str,
    ) -> Result<Listed<T>, KubernetesApiError> {
        // Percent-encode the characters of the selector that have a meaning in a URL.
        let labels = labels.replace('=', "%3D").replace(',', "%2C");
        let query = format!("?labelSelector={labels}");
        self.call(RbacVerb::List, resource, "", &query, None).await
    }

    pub(super) async fn pod(&self, name: &str) -> Result<Option<Pod>, KubernetesApiError> {
        match self.call(RbacVerb::Get, PODS, name, "", None).await {
            Err(error) if error.is_missing() => Ok(None),
            found => found.map(Some),
        }
    }

    pub(super) async fn claim(
        &self,
        name: &str,
    ) -> Result<Option<PersistentVolumeClaim>, KubernetesApiError> {
        match self.call(RbacVerb::Get, CLAIMS, name, "", None).await {
            Err(error) if error.is_missing() => Ok(None),
            found => found.map(Some),
        }
    }

    pub(super) async fn secret(&self, name: &str) -> Result<Option<Secret>, KubernetesApiError> {
        match self.call(RbacVerb::Get, SECRETS, name, "", None).await {
            Err(error) if error.is_missing() => Ok(None),
            found => found.map(Some),
        }
    }

    pub(super) async fn get(
        &self,
        resource: ApiResourceType,
        name: &str,
    ) -> Result<Value, KubernetesApiError> {
        self.call(RbacVerb::Get, resource, name, "", None).await
    }

    pub(super) async fn create(
        &self,
        resource: ApiResourceType,
        object: &Value,
    ) -> Result<Value, KubernetesApiError> {
        self.call(RbacVerb::Create, resource, "", "", Some(object))
            .await
    }

    /// Has the API server check an object in a dry run, without creating it.
    pub(super) async fn dry_run_create(
        &self,
        resource: ApiResourceType,
        object: &Value,
    ) -> Result<(), KubernetesApiError> {
        let tried = self.call::<Value>(RbacVerb::Create, resource, "", "?dryRun=All", Some(object));
        match tried.await {
            // The API server checks for a name conflict after admission, so the object was
            // admitted.
            Err(error) if error.is_already_exists() => Ok(()),
            tried => tried.map(drop),
        }
    }

    /// Replaces an object. If `object` has a `resourceVersion`, the call fails when another client
    /// has changed the object since that version.
    pub(super) async fn update(
        &self,
        resource: ApiResourceType,
        name: &str,
        object: &Value,
    ) -> Result<Value, KubernetesApiError> {
        self.call(RbacVerb::Update, resource, name, "", Some(object))
            .await
    }

    /// Changes the fields of an object that `change` names.
    pub(super) async fn patch(
        &self,
        resource: ApiResourceType,
        name: &str,
        change: &Value,
    ) -> Result<Value, KubernetesApiError> {
        self.call(RbacVerb::Patch, resource, name, "", Some(change))
            .await
    }

    /// Deletes an object gracefully, never by force: the kubelet ends a pod's process first.
    pub(super) async fn delete(
        &self,
        resource: ApiResourceType,
        name: &str,
        options: &Value,
    ) -> Result<(), KubernetesApiError> {
        let deleted: Result<Value, _> = self
            .call(RbacVerb::Delete, resource, name, "", Some(options))
            .await;
        match deleted {
            Err(error) if !error.is_missing() => Err(error),
            _ => Ok(()),
        }
    }

    /// Evicts a pod, unless the eviction would exceed the disruption budget.
    pub(super) async fn evict(
        &self,
        pod: &str,
        eviction: &Value,
    ) -> Result<(), KubernetesApiError> {
        let evicted: Result<Value, _> = self
            .call(RbacVerb::Create, EVICTIONS, pod, "", Some(eviction))
            .await;
        match evicted {
            Err(error) if !error.is_missing() => Err(error),
            _ => Ok(()),
        }
    }

    /// Reads from a path outside of the namespace.
    pub(super) async fn read(
        &self,
        resource: ApiResourceType,
        path: &str,
    ) -> Result<Value, KubernetesApiError> {
        self.send(RbacVerb::Get, resource, path, path, None).await
    }

    /// Sends an object to a path outside of the namespace.
    pub(super) async fn post(
        &self,
        resource: ApiResourceType,
        path: &str,
        object: &Value,
    ) -> Result<Value, KubernetesApiError> {
        self.send(RbacVerb::Create, resource, path, path, Some(object))
            .await
    }

    /// Makes a call in the namespace. An empty `name` addresses all objects of the resource type.
    async fn call<T: DeserializeOwned>(
        &self,
        verb: RbacVerb,
        resource: ApiResourceType,
        name: &str,
        query: &str,
        body: Option<&Value>,
    ) -> Result<T, KubernetesApiError> {
        let path = path(resource, &self.namespace, name);
        let address = format!("{path}{query}");
        self.send(verb, resource, name, &address, body).await
    }

    async fn send<T: DeserializeOwned>(
        &self,
        verb: RbacVerb,
        resource: ApiResourceType,
        name: &str,
        address: &str,
        body: Option<&Value>,
    ) -> Result<T, KubernetesApiError> {
        let (method, content_type) = match verb {
            RbacVerb::Get | RbacVerb::List | RbacVerb::Watch => (Method::GET, "application/json"),
            RbacVerb::Create => (Method::POST, "application/json"),
            RbacVerb::Update => (Method::PUT, "application/json"),
            RbacVerb::Patch => (Method::PATCH, "application/merge-patch+json"),
            RbacVerb::Delete => (Method::DELETE, "application/json"),
        };
        let body = body.map(|body| body.to_string().into_bytes());
        let request = Request::builder()
            .method(method)
            .uri(address)
            .header(CONTENT_TYPE, content_type)
            .body(body.unwrap_or_default())
            .map_err(|error| KubernetesApiError::NoAnswer {
                cause: error.to_string(),
            })?;

        match timeout(CALL_TIMEOUT, self.client.request::<T>(request)).await {
            Ok(answer) => answer.map_err(|error| self.explain(verb, resource, name, &error)),
            Err(_) => Err(KubernetesApiError::Silent),
        }
    }

    /// Returns what an error of the client means.
    pub(super) fn explain(
        &self,
        verb: RbacVerb,
        resource: ApiResourceType,
        name: &str,
        error: &kube::Error,
    ) -> KubernetesApiError {
        let kube::Error::Api(status) = error else {
            return KubernetesApiError::NoAnswer {
                cause: axolotl_common::error_chain(error),
            };
        };

        let name = name.to_owned();
        match status.code {
            403 => KubernetesApiError::Forbidden {
                verb,
                resource,
                message: status.message.clone(),
            },
            404 => KubernetesApiError::Missing { resource, name },
            409 if status.reason == "AlreadyExists" => {
                KubernetesApiError::Exists { resource, name }
            }
            409 => KubernetesApiError::Conflict { resource, name },
            410 => KubernetesApiError::Expired,
            429 if resource == EVICTIONS => KubernetesApiError::BudgetUsedUp,
            code => KubernetesApiError::Refused {
                verb,
                resource,
                status: code,
                message: status.message.clone(),
            },
        }
    }
}

/// Returns the path of an object, or of all objects of a kind.
fn path(resource: ApiResourceType, namespace: &str, name: &str) -> String {
    let ApiResourceType {
        api_group: group,
        version,
        plural_name: plural,
        subresource: part,
    } = resource;
    let root = if group.is_empty() {
        format!("/api/{version}")
    } else {
        format!("/apis/{group}/{version}")
    };

    let mut path = format!("{root}/namespaces/{namespace}/{plural}");
    for segment in [name, part]
        .into_iter()
        .filter(|segment| !segment.is_empty())
    {
        path.push('/');
        path.push_str(segment);
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resource_urls_match_the_paths_of_the_kubernetes_api() {
        let table = [
            (PODS, "", "/api/v1/namespaces/a/pods"),
            (PODS, "x", "/api/v1/namespaces/a/pods/x"),
            (EVICTIONS, "x", "/api/v1/namespaces/a/pods/x/eviction"),
            (
                LEASES,
                "x",
                "/apis/coordination.k8s.io/v1/namespaces/a/leases/x",
            ),
        ];
        for (resource, name, expected) in table {
            assert_eq!(path(resource, "a", name), expected);
        }
    }
}
