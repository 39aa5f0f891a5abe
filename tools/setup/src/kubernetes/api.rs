//! Requests to the API server of Kubernetes, as the pod's service account.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use cairn_cli::addresses::host_port;
use http_body_util::{BodyExt, Full};
use hyper::{Method, Request, header};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde_json::{Value, json};
use tokio_rustls::TlsConnector;

/// Where the kubelet puts the credentials of the service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// Time limit for a request.
const TIMEOUT: Duration = Duration::from_secs(15);
/// The key of a Secret that has a token for `cairn join`.
const TOKEN_KEY: &str = "token";
/// The label of a node that names its zone.
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// The API server, and the namespace of this pod.
pub struct Api {
    host: String,
    port: u16,
    namespace: String,
}

fn account_file(name: &str) -> Result<String> {
    let path = Path::new(ACCOUNT).join(name);
    let text = std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(text.trim().to_owned())
}

impl Api {
    /// Finds the server as every pod is told.
    pub fn of_pod() -> Result<Api> {
        let variable = |name| {
            std::env::var(name)
                .map_err(|_| anyhow!("{name} is not set; this command is for the chart's pods"))
        };
        Ok(Api {
            host: variable("KUBERNETES_SERVICE_HOST")?,
            port: variable("KUBERNETES_SERVICE_PORT")?.parse().context("KUBERNETES_SERVICE_PORT")?,
            namespace: account_file("namespace")?,
        })
    }

    /// Returns the token in a Secret; `None` if it has none yet.
    pub async fn token(&self, secret: &str) -> Result<Option<String>> {
        let found = self.get(&self.core(&format!("secrets/{secret}"))).await?;
        let decoded = found["data"][TOKEN_KEY].as_str().and_then(|text| STANDARD.decode(text).ok());
        let decoded = decoded.filter(|bytes| !bytes.is_empty());
        Ok(decoded.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
    }

    /// Puts a token into a Secret that exists.
    pub async fn set_token(&self, secret: &str, token: &str) -> Result<()> {
        let patch = json!({"data": {TOKEN_KEY: STANDARD.encode(token)}});
        self.request(Method::PATCH, &self.core(&format!("secrets/{secret}")), Some(patch)).await.map(drop)
    }

    /// Returns the zone of a node, if it is in one.
    pub async fn zone(&self, node: &str) -> Result<Option<String>> {
        let found = self.get(&format!("/api/v1/nodes/{node}")).await?;
        Ok(found["metadata"]["labels"][ZONE_LABEL].as_str().filter(|zone| !zone.is_empty()).map(String::from))
    }

    /// Returns a StatefulSet, and the list of the pods that it selects.
    pub async fn stateful_set(&self, name: &str) -> Result<(Value, Value)> {
        let set =
            self.get(&format!("/apis/apps/v1/namespaces/{}/statefulsets/{name}", self.namespace)).await?;
        let labels = set["spec"]["selector"]["matchLabels"].as_object().into_iter().flatten();
        // Keys and values of labels have no characters that a query would have to escape.
        let terms = labels.map(|(key, value)| format!("{key}%3D{}", value.as_str().unwrap_or_default()));
        let selector = Vec::from_iter(terms).join(",");
        let pods = self.get(&self.core(&format!("pods?labelSelector={selector}"))).await?;
        Ok((set, pods))
    }

    /// Deletes a pod if its disruption budget allows that, and if it is not another one of this name by now.
    pub async fn evict(&self, pod: &str, uid: &str) -> Result<()> {
        let eviction = json!({
            "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod},
            "deleteOptions": {"preconditions": {"uid": uid}},
        });
        self.request(Method::POST, &self.core(&format!("pods/{pod}/eviction")), Some(eviction))
            .await
            .map(drop)
    }

    /// As [`Api::evict`], regardless of the budget.
    pub async fn delete(&self, pod: &str, uid: &str) -> Result<()> {
        let options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": uid}});
        self.request(Method::DELETE, &self.core(&format!("pods/{pod}")), Some(options)).await.map(drop)
    }

    /// Returns the entries of a ConfigMap.
    pub async fn config_map(&self, name: &str) -> Result<Value> {
        Ok(self.get(&self.core(&format!("configmaps/{name}"))).await?["data"].take())
    }

    fn core(&self, rest: &str) -> String {
        format!("/api/v1/namespaces/{}/{rest}", self.namespace)
    }

    async fn get(&self, path: &str) -> Result<Value> {
        self.request(Method::GET, path, None).await
    }

    async fn request(&self, method: Method, path: &str, body: Option<Value>) -> Result<Value> {
        let answered = tokio::time::timeout(TIMEOUT, self.exchange(method.clone(), path, body)).await;
        answered.unwrap_or_else(|_| Err(anyhow!("no answer"))).with_context(|| format!("{method} {path}"))
    }

    /// Reads the credentials anew, because the kubelet replaces them.
    async fn exchange(&self, method: Method, path: &str, body: Option<Value>) -> Result<Value> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(
            CertificateDer::pem_slice_iter(account_file("ca.crt")?.as_bytes()).flatten(),
        );
        let tls = ClientConfig::builder_with_provider(Arc::new(cairn_host::tls::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let kind = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, host_port(&self.host, self.port))
            .header(header::USER_AGENT, "cairn")
            .header(header::AUTHORIZATION, format!("Bearer {}", account_file("token")?))
            .header(header::CONTENT_TYPE, kind)
            .body(Full::new(Bytes::from(body.map(|body| body.to_string()).unwrap_or_default())))?;
        let stream = cairn_host::net::dial(&host_port(&self.host, self.port)).await?;
        let name = ServerName::try_from(self.host.clone())?;
        let stream = TlsConnector::from(Arc::new(tls)).connect(name, stream).await?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        // It ends with the sender.
        cairn_host::spawn(connection);
        let (head, body) = sender.send_request(request).await?.into_parts();
        let answer = serde_json::from_slice::<Value>(&body.collect().await?.to_bytes());
        if !head.status.is_success() {
            let answer = answer.unwrap_or_default();
            bail!("{}: {}", head.status, answer["message"].as_str().unwrap_or("no cause is given"));
        }
        Ok(answer?)
    }
}
