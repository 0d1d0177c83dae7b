//! An API server and the kubelets behind it, as far as the registry uses them. It shows on request what a real one seldom
//! does: a version that is forgotten, an answer that is lost, an object that somebody else changed.

use std::{cmp::Ordering, collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use axolotl_registry_kubernetes::parse_quantity;
use axum::{
    Router,
    body::Bytes,
    extract::State,
    http::{Method, StatusCode, Uri},
    response::{IntoResponse, Response},
};
use parking_lot::Mutex;
use serde_json::{Value, json};

/// How long a watch without news takes.
const WATCH: Duration = Duration::from_millis(200);

/// What the API server does on request.
#[derive(Debug, Default)]
pub(crate) struct Moods {
    /// Nothing is answered but 503.
    pub(crate) away: bool,
    /// Watches end with 410, once each.
    pub(crate) forgets: usize,
    /// Pods are made, and the answer is lost, so often.
    pub(crate) loses_answers: usize,
    /// The next pod is refused, as by a quota.
    pub(crate) refuses_pod: bool,
    /// Dry runs are refused, as by a quota.
    pub(crate) over_quota: bool,
    /// A verb and a resource that the Role lacks.
    pub(crate) forbidden: Option<(&'static str, &'static str)>,
    /// Pods that are deleted keep their container: their machine is gone.
    pub(crate) machines_gone: bool,
    /// The storage class has `allowVolumeExpansion`.
    pub(crate) allows_expansion: bool,
}

#[derive(Default)]
struct Inner {
    version: u64,
    /// Objects by path.
    objects: BTreeMap<String, Value>,
    /// Changes of pods: version, kind, object.
    changes: Vec<(u64, &'static str, Value)>,
    /// Names of all pods that were ever made.
    made: Vec<String>,
    moods: Moods,
}

#[derive(Clone, Default)]
pub(crate) struct ApiServer(Arc<Mutex<Inner>>);

fn failure(code: u16, reason: &str) -> Value {
    json!({
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Failure",
        "message": format!("the test says {reason}"),
        "reason": reason,
        "code": code,
    })
}

fn refuse(code: u16, reason: &str) -> Response {
    let status = StatusCode::from_u16(code).unwrap();
    (status, failure(code, reason).to_string()).into_response()
}

fn answer(object: &Value) -> Response {
    object.to_string().into_response()
}

/// RFC 7386.
fn merge(into: &mut Value, change: &Value) {
    match change {
        Value::Object(fields) => {
            for (name, value) in fields {
                merge(&mut into[name], value);
            }
        }
        other => *into = other.clone(),
    }
}

/// The value of a parameter of the query.
fn parameter(uri: &Uri, name: &str) -> Option<String> {
    let pairs = uri.query()?.split('&');
    let mut pairs = pairs.filter_map(|pair| pair.split_once('='));
    let (_, value) = pairs.find(|(key, _)| *key == name)?;
    let value = value.replace("%3D", "=").replace("%2C", ",");
    Some(value.replace("%2F", "/"))
}

fn fits(object: &Value, selector: &str) -> bool {
    let labels = &object["metadata"]["labels"];
    let mut wanted = selector.split(',').filter_map(|pair| pair.split_once('='));
    wanted.all(|(name, value)| labels[name] == value)
}

impl Inner {
    /// Stores an object under a new version; watches see pods.
    fn put(&mut self, path: &str, kind: &'static str, mut object: Value) -> Value {
        self.version += 1;
        object["metadata"]["resourceVersion"] = json!(self.version.to_string());
        self.objects.insert(path.to_owned(), object.clone());
        if path.contains("/pods/") {
            self.changes.push((self.version, kind, object.clone()));
        }
        object
    }

    fn create(&mut self, path: &str, mut object: Value) -> Response {
        let name = object["metadata"]["name"].as_str().unwrap().to_owned();
        let path = format!("{path}/{name}");
        if self.objects.contains_key(&path) {
            return refuse(409, "AlreadyExists");
        }
        object["metadata"]["uid"] = json!(format!("uid{}", self.version));
        let is_pod = path.contains("/pods/");
        if is_pod && std::mem::take(&mut self.moods.refuses_pod) {
            return refuse(403, "Forbidden");
        }
        if is_pod {
            self.made.push(name);
            // The kubelet is quick.
            object["spec"]["nodeName"] = json!("machine1");
            object["status"] = status(&json!({ "running": {} }), 0);
        }
        let made = self.put(&path, "ADDED", object);
        if is_pod && self.moods.loses_answers > 0 {
            self.moods.loses_answers -= 1;
            return refuse(500, "InternalError");
        }
        answer(&made)
    }

    /// Deletes an object; a pod only when its machine has ended the process.
    fn delete(&mut self, path: &str) -> Response {
        let Some(mut object) = self.objects.get(path).cloned() else {
            return refuse(404, "NotFound");
        };
        if path.contains("/pods/") {
            object["metadata"]["deletionTimestamp"] = json!("2026-12-01T10:00:00Z");
            if self.moods.machines_gone {
                return answer(&self.put(path, "MODIFIED", object));
            }
            let ended = json!({ "terminated": { "exitCode": 0, "reason": "Completed" } });
            object["status"] = status(&ended, 0);
            self.put(path, "MODIFIED", object.clone());
            self.put(path, "DELETED", object.clone());
        }
        self.objects.remove(path);
        answer(&object)
    }

    fn review(&self, review: &Value) -> Response {
        let wanted = &review["spec"]["resourceAttributes"];
        let lacks = |(verb, resource): (&str, &str)| {
            wanted["verb"] == verb && wanted["resource"] == resource && wanted["subresource"] == ""
        };
        let allowed = !self.moods.forbidden.is_some_and(lacks);
        answer(&json!({ "status": { "allowed": allowed } }))
    }

    /// Refuses a change of a claim as RBAC, validation and the admission plugin `PersistentVolumeClaimResize` do.
    fn refuse_resize(&self, old: &Value, new: &Value) -> Option<Response> {
        let request = |claim: &Value| {
            parse_quantity(claim["spec"]["resources"]["requests"]["storage"].as_str()?)
        };
        let (code, reason, message) = match request(new).cmp(&request(old)) {
            _ if self.moods.forbidden == Some(("patch", "persistentvolumeclaims")) => (
                403,
                "Forbidden",
                "cannot patch resource persistentvolumeclaims",
            ),
            Ordering::Equal => return None,
            _ if old["status"]["phase"] != "Bound" => {
                (422, "Invalid", "spec is immutable except for bound claims")
            }
            Ordering::Less => (422, "Invalid", "field can not be less than status.capacity"),
            Ordering::Greater if self.moods.allows_expansion => return None,
            Ordering::Greater => (
                403,
                "Forbidden",
                "the storageclass that provisions the pvc must support resize",
            ),
        };
        let mut failure = failure(code, reason);
        failure["message"] = json!(message);
        Some((StatusCode::from_u16(code).unwrap(), failure.to_string()).into_response())
    }

    fn handle(&mut self, method: &Method, uri: &Uri, body: &[u8]) -> Response {
        let path = uri.path();
        let body = || serde_json::from_slice::<Value>(body).unwrap();
        if self.moods.away {
            return refuse(503, "ServiceUnavailable");
        }
        if path.ends_with("/selfsubjectaccessreviews") {
            return self.review(&body());
        }
        if path == "/version" {
            return answer(&json!({ "gitVersion": "v1.33.0" }));
        }
        if parameter(uri, "dryRun").is_some() {
            return match self.moods.over_quota {
                true => refuse(403, "exceeded quota"),
                false => answer(&body()),
            };
        }
        if path == "/apis/storage.k8s.io/v1/storageclasses/fast" {
            return answer(&json!({ "allowVolumeExpansion": self.moods.allows_expansion }));
        }
        if path == "/apis/policy" {
            return answer(&json!({ "versions": [{ "version": "v1beta1" }, { "version": "v1" }] }));
        }
        if let Some(pod) = path.strip_suffix("/eviction") {
            return self.delete(pod);
        }
        match *method {
            Method::POST => self.create(path, body()),
            Method::DELETE => self.delete(path),
            Method::GET if self.objects.contains_key(path) => answer(&self.objects[path]),
            Method::GET => match parameter(uri, "labelSelector") {
                Some(selector) => {
                    let below = format!("{path}/");
                    let all = self.objects.iter();
                    let of_kind = all.filter(|(at, _)| at.starts_with(&below));
                    let items: Vec<&Value> = of_kind
                        .map(|(_, object)| object)
                        .filter(|object| fits(object, &selector))
                        .collect();
                    let version = self.version.to_string();
                    answer(&json!({ "metadata": { "resourceVersion": version }, "items": items }))
                }
                None => refuse(404, "NotFound"),
            },
            _ => {
                let Some(mut object) = self.objects.get(path).cloned() else {
                    return refuse(404, "NotFound");
                };
                let change = body();
                let expected = &change["metadata"]["resourceVersion"];
                if !expected.is_null() && *expected != object["metadata"]["resourceVersion"] {
                    return refuse(409, "Conflict");
                }
                match *method {
                    Method::PATCH => merge(&mut object, &change),
                    _ => object = change,
                }
                if path.contains("/persistentvolumeclaims/")
                    && let Some(refusal) = self.refuse_resize(&self.objects[path], &object)
                {
                    return refusal;
                }
                answer(&self.put(path, "MODIFIED", object))
            }
        }
    }

    /// What happened to pods after a version, one JSON document a line.
    fn news(&mut self, after: u64) -> String {
        if self.moods.forgets > 0 {
            self.moods.forgets -= 1;
            return format!(
                "{}\n",
                json!({ "type": "ERROR", "object": failure(410, "Expired") })
            );
        }
        let news = self.changes.iter().filter(|(version, ..)| *version > after);
        news.map(|(_, kind, object)| format!("{}\n", json!({ "type": kind, "object": object })))
            .collect()
    }
}

/// The status of a running pod with this state of its container.
pub(crate) fn status(state: &Value, restarts: u32) -> Value {
    let container = json!({
        "name": "node",
        "image": "",
        "imageID": "",
        "ready": true,
        "restartCount": restarts,
        "state": state,
    });
    json!({ "phase": "Running", "containerStatuses": [container] })
}

async fn serve(State(server): State<ApiServer>, method: Method, uri: Uri, body: Bytes) -> Response {
    let is_watch = parameter(&uri, "watch").is_some();
    if !is_watch || server.0.lock().moods.away {
        return server.0.lock().handle(&method, &uri, &body);
    }
    let version = parameter(&uri, "resourceVersion").unwrap();
    let after = version.parse().unwrap();
    let begin = std::time::Instant::now();
    loop {
        let news = server.0.lock().news(after);
        if !news.is_empty() || begin.elapsed() > WATCH {
            return news.into_response();
        }
        // The pause of the poll.
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

impl ApiServer {
    /// Starts a server; returns its address.
    pub(crate) async fn start() -> (Self, SocketAddr) {
        let server = Self::default();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let router = Router::new().fallback(serve).with_state(server.clone());
        tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        (server, address)
    }

    pub(crate) fn set(&self, change: impl FnOnce(&mut Moods)) {
        change(&mut self.0.lock().moods);
    }

    /// Names of all pods that were ever made.
    pub(crate) fn made(&self) -> Vec<String> {
        self.0.lock().made.clone()
    }

    /// The object whose path ends with this.
    pub(crate) fn object(&self, end: &str) -> Option<Value> {
        let inner = self.0.lock();
        let mut all = inner.objects.iter();
        let (_, object) = all.find(|(path, _)| path.ends_with(end))?;
        Some(object.clone())
    }

    /// Changes an object as another client would.
    pub(crate) fn change(&self, end: &str, change: &Value) {
        let mut inner = self.0.lock();
        let path = inner.objects.keys().find(|path| path.ends_with(end));
        let path = path.unwrap().clone();
        let mut object = inner.objects[&path].clone();
        merge(&mut object, change);
        inner.put(&path, "MODIFIED", object);
    }

    /// Deletes an object as another client would.
    pub(crate) fn delete(&self, end: &str) {
        let mut inner = self.0.lock();
        let path = inner.objects.keys().find(|path| path.ends_with(end));
        let path = path.unwrap().clone();
        inner.delete(&path);
    }

    /// Returns the size that a claim requests.
    pub(crate) fn requested(&self, claim: &str) -> String {
        let claim = self.object(claim).unwrap();
        claim["spec"]["resources"]["requests"]["storage"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    /// Gives a claim the capacity that it requests, as the provisioner or the resizer does.
    pub(crate) fn provide(&self, claim: &str) {
        let status = json!({ "phase": "Bound", "capacity": { "storage": self.requested(claim) } });
        self.change(claim, &json!({ "status": status }));
    }

    /// Ends the process of a pod, which the kubelet then starts again.
    pub(crate) fn crash(&self, pod: &str) {
        let mut crashed = status(&json!({ "running": {} }), 1);
        crashed["containerStatuses"][0]["lastState"] =
            json!({ "terminated": { "exitCode": 1, "reason": "Error" } });
        self.change(pod, &json!({ "status": crashed }));
    }
}
