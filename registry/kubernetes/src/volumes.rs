//! Expansion of the nodes' volumes, up to `KUBERNETES_STORAGE_LIMIT`.
//!
//! The registry raises the request of a claim. The storage's resizer and the kubelet expand the
//! volume, and then raise the claim's capacity. Only the API server's answer shows whether the
//! storage class allows expansion, because an account confined to a namespace cannot read classes.

use axolotl_common::NodeId;
use axolotl_registry_core::types::disks::VolumeToExpand;
use axolotl_registry_runtime::RuntimeFault;
use k8s_openapi::{
    api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimCondition},
    jiff::{SignedDuration, Timestamp},
};
use serde_json::{Value, json};
use strum::IntoStaticStr;

use super::{
    KubernetesOptions,
    cluster::{CLAIMS, KubernetesApiError, KubernetesClient, Listed, RbacVerb},
};

const GIB: u64 = 1 << 30;
/// Annotation of a claim: when the registry last raised its request.
const EXPANDED_AT: &str = "expanded-at";
/// An expansion that takes longer is reported.
const EXPANSION_TIMEOUT: SignedDuration = SignedDuration::from_mins(15);
/// Suffixes of sizes, with their factors.
const UNITS: [(&str, u64); 9] = [
    ("Ti", 1 << 40),
    ("Gi", GIB),
    ("Mi", 1 << 20),
    ("T", 1_000_000_000_000),
    ("G", 1_000_000_000),
    ("M", 1_000_000),
    ("Ki", 1 << 10),
    ("k", 1_000),
    ("", 1),
];

/// Why a volume is not expanded.
#[derive(Debug, PartialEq, Eq, thiserror::Error, IntoStaticStr)]
#[strum(serialize_all = "snake_case", prefix = "kubernetes_")]
enum VolumeExpansionFault {
    #[error("it has reached KUBERNETES_STORAGE_LIMIT={}; raise the limit", quantity(*limit))]
    VolumeAtLimit { limit: u64 },
    #[error("the registry's Role lacks patch on persistentvolumeclaims; grant it")]
    ExpansionUnauthorized,
    /// The storage class, a quota or a policy refused the request. Only the message says which.
    #[error(
        "{message}; set allowVolumeExpansion in the storage class, or raise the quota that refuses it; otherwise raise \
         KUBERNETES_STORAGE_SIZE and drain the nodes one at a time"
    )]
    ExpansionRefused { message: String },
    #[error(
        "the storage failed to resize claim {claim}: {message}; see `kubectl describe pvc {claim}`"
    )]
    ExpansionFailed { claim: String, message: String },
    #[error(
        "claim {claim} is still being resized after {} minutes; see `kubectl describe pvc {claim}`, and delete the node's pod \
         if it shows FileSystemResizePending",
        EXPANSION_TIMEOUT.as_mins()
    )]
    ExpansionStalled { claim: String },
}

impl From<VolumeExpansionFault> for RuntimeFault {
    fn from(fault: VolumeExpansionFault) -> Self {
        Self::Engine {
            code: (&fault).into(),
            detail: fault.to_string(),
        }
    }
}

/// Reads a whole size as Kubernetes writes it, such as `10Gi`; returns bytes.
pub fn parse_quantity(text: &str) -> Option<u64> {
    let suffix = text.trim_start_matches(|c: char| c.is_ascii_digit());
    let number: u64 = text.strip_suffix(suffix)?.parse().ok()?;
    let (_, factor) = UNITS.iter().find(|(unit, _)| *unit == suffix)?;
    number.checked_mul(*factor)
}

/// Writes a size in the first unit that divides it.
fn quantity(bytes: u64) -> String {
    let (unit, factor) = UNITS
        .into_iter()
        .find(|(_, factor)| bytes.is_multiple_of(*factor))
        .unwrap_or(("", 1));
    format!("{}{unit}", bytes / factor)
}

/// Returns the request and the capacity of a claim that is bound.
fn sizes(claim: &PersistentVolumeClaim) -> Option<(u64, u64)> {
    let requests = claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?;
    let capacity = claim.status.as_ref()?.capacity.as_ref()?;

    let request = requests.get("storage")?;
    let capacity = capacity.get("storage")?;
    parse_quantity(&request.0).zip(parse_quantity(&capacity.0))
}

/// Returns the size to request for a claim whose node is short of space, or `None` if there is
/// nothing to do.
///
/// `file_system_bytes` is the size that the node reported, or `None` if it exited on a full disk.
fn next_size(
    claim: &PersistentVolumeClaim,
    file_system_bytes: Option<u64>,
    limit: u64,
    now: Timestamp,
) -> Result<Option<u64>, VolumeExpansionFault> {
    let Some((request, capacity)) = sizes(claim) else {
        return Ok(None);
    };
    let is_expanding = request > capacity;
    if is_expanding {
        return check_progress(claim, now).map(|()| None);
    }

    let report_matches_volume = match file_system_bytes {
        // A much smaller file system was measured before the last expansion. A much larger one is
        // shared, as with NFS or host paths, and does not grow with the claim.
        Some(size) => size.abs_diff(capacity) <= capacity / 5,
        // The node may have exited before a recent expansion.
        None => since_expansion(claim, now).is_none_or(|time| time > EXPANSION_TIMEOUT),
    };
    if !report_matches_volume {
        return Ok(None);
    }

    if capacity >= limit {
        return Err(VolumeExpansionFault::VolumeAtLimit { limit });
    }

    // Grow by half, rounded up to whole GiB.
    let larger = capacity.saturating_add(capacity / 2);
    Ok(Some(larger.div_ceil(GIB).saturating_mul(GIB).min(limit)))
}

/// Returns the time since the registry last raised the request of a claim, if it ever did.
fn since_expansion(claim: &PersistentVolumeClaim, now: Timestamp) -> Option<SignedDuration> {
    let annotations = claim.metadata.annotations.as_ref()?;
    let expanded_at: Timestamp = annotations.get(EXPANDED_AT)?.parse().ok()?;
    Some(now.duration_since(expanded_at))
}

/// Returns an error if the expansion that is under way has failed or stalled.
fn check_progress(
    claim: &PersistentVolumeClaim,
    now: Timestamp,
) -> Result<(), VolumeExpansionFault> {
    let name = claim.metadata.name.clone().unwrap_or_default();
    let has_failed = |condition: &&PersistentVolumeClaimCondition| {
        condition.status == "True"
            && ["ControllerResizeError", "NodeResizeError"].contains(&&*condition.type_)
    };

    let failure = claim
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten())
        .find(has_failed);
    if let Some(failure) = failure {
        let message = failure.message.as_ref().unwrap_or(&failure.type_).clone();
        return Err(VolumeExpansionFault::ExpansionFailed {
            claim: name,
            message,
        });
    }

    let is_stalled = since_expansion(claim, now).is_some_and(|time| time > EXPANSION_TIMEOUT);
    if is_stalled {
        return Err(VolumeExpansionFault::ExpansionStalled { claim: name });
    }
    Ok(())
}

/// Requests a larger volume, if that is configured and due. Returns the requested size.
pub(super) async fn expand(
    cluster: &KubernetesClient,
    options: &KubernetesOptions,
    volume: &VolumeToExpand,
) -> Result<Option<u64>, RuntimeFault> {
    let Some(limit) = options.volume_expansion_limit_bytes else {
        return Ok(None);
    };

    let name = options.claim_name(&volume.node);
    let now = Timestamp::now();
    let Some(claim) = cluster.claim(&name).await? else {
        return Ok(None);
    };
    let Some(size) = next_size(&claim, volume.current_size_bytes, limit, now)? else {
        return Ok(None);
    };

    // `resourceVersion` keeps a late patch from lowering a size that was requested in the meantime.
    let change = json!({
        "metadata": {
            "resourceVersion": claim.metadata.resource_version,
            "annotations": { EXPANDED_AT: now.to_string() },
        },
        "spec": { "resources": { "requests": { "storage": quantity(size) } } },
    });
    match cluster.patch(CLAIMS, &name, &change).await {
        Ok(_) => Ok(Some(size)),
        Err(KubernetesApiError::Conflict { .. }) => Ok(None),
        Err(KubernetesApiError::Forbidden { message, .. }) => {
            let fault = if cluster.may(RbacVerb::Patch, CLAIMS).await? {
                VolumeExpansionFault::ExpansionRefused { message }
            } else {
                VolumeExpansionFault::ExpansionUnauthorized
            };
            Err(fault.into())
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns the claim for a new node. The node will store the same data as the others, so its claim
/// starts at the size to which theirs have grown.
pub(super) async fn new_claim(
    cluster: &KubernetesClient,
    options: &KubernetesOptions,
    node: &NodeId,
) -> Result<Value, KubernetesApiError> {
    let mut claim = options.claim(node);
    if let Some(limit) = options.volume_expansion_limit_bytes {
        let others: Listed<PersistentVolumeClaim> =
            cluster.list(CLAIMS, &options.selector()).await?;
        let largest = others
            .items
            .iter()
            .filter_map(sizes)
            .map(|(request, capacity)| request.min(capacity).min(limit))
            .max();

        if let Some(size) = largest
            && parse_quantity(&options.volume_size).is_none_or(|configured| size > configured)
        {
            claim["spec"]["resources"]["requests"]["storage"] = json!(quantity(size));
        }
    }
    Ok(claim)
}

#[cfg(test)]
mod tests;
