//! The part of the API server of Kubernetes that Helm's `lookup` uses: it returns the objects of an installed release.

use std::collections::BTreeMap;
use std::path::PathBuf;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use roadstead_mock_http::{MockServer, Response};
use serde_json::{Value, json};
use tempfile::TempDir;

/// The paths of the APIs, their versions, and the kinds that each has here.
const APIS: [(&str, &str, &[&str]); 2] = [
    ("/api/v1", "v1", &["ConfigMap", "Secret"]),
    ("/apis/apps/v1", "apps/v1", &["Deployment"]),
];

/// A server with objects in the namespace `default`, which stops when it is dropped.
#[derive(Debug)]
pub struct KubernetesApi {
    _server: MockServer,
    home: TempDir,
}

impl KubernetesApi {
    pub fn start(objects: &[Value]) -> Self {
        let mut documents = BTreeMap::new();
        for (api, version, kinds) in APIS {
            let mut resources = Vec::new();
            for kind in kinds {
                let plural = format!("{}s", kind.to_lowercase());
                for object in objects.iter().filter(|object| object["kind"] == *kind) {
                    let name = object["metadata"]["name"].as_str().expect("a name");
                    let path = format!("{api}/namespaces/default/{plural}/{name}");
                    documents.insert(path, stored(object.clone()));
                }
                resources.push(json!({"name": plural, "kind": kind, "namespaced": true}));
            }
            let list =
                json!({"kind": "APIResourceList", "groupVersion": version, "resources": resources});
            documents.insert(api.to_owned(), list);
        }
        let missing = json!({"apiVersion": "v1", "kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404});
        let server = MockServer::start(move |request| match documents.get(request.path()) {
            Some(document) => Response::json(200, document),
            None => Response::json(404, &missing),
        });
        let kubeconfig = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test"}}],
            "clusters": [{"name": "test", "cluster": {"server": format!("http://{}", server.addr())}}],
        });
        let api = Self {
            _server: server,
            home: crate::scratch(),
        };
        std::fs::write(api.kubeconfig(), kubeconfig.to_string()).expect("a file");
        api
    }

    /// The file that leads clients to this server.
    pub fn kubeconfig(&self) -> PathBuf {
        self.home.path().join("kubeconfig")
    }
}

/// Kubernetes returns the `stringData` of a Secret as `data`, in Base64.
fn stored(mut object: Value) -> Value {
    let fields = object.as_object_mut().expect("an object");
    if let Some(Value::Object(texts)) = fields.remove("stringData") {
        for (key, text) in texts {
            let encoded = BASE64_STANDARD.encode(text.as_str().expect("a text"));
            object["data"][key] = encoded.into();
        }
    }
    object
}
