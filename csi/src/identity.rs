//! The service by which callers learn which driver this is.

use tonic::{Request, Response};

use crate::spec::identity_server::Identity;
use crate::spec::plugin_capability::Kind;
use crate::spec::{
    Empty, Expansion, Feature, PluginCapabilities, PluginCapability, PluginInfo, PluginService,
    ServiceCapability,
};
use crate::{Answer, DRIVER_NAME};

pub struct Driver;

#[tonic::async_trait]
impl Identity for Driver {
    async fn get_plugin_info(&self, _: Request<Empty>) -> Answer<PluginInfo> {
        let vendor_version = env!("CARGO_PKG_VERSION").into();
        Ok(Response::new(PluginInfo { name: DRIVER_NAME.into(), vendor_version }))
    }

    async fn get_plugin_capabilities(&self, _: Request<Empty>) -> Answer<PluginCapabilities> {
        let kinds = [
            Kind::Service(Feature { number: PluginService::Controller.into() }),
            Kind::VolumeExpansion(Feature { number: Expansion::Online.into() }),
        ];
        let capabilities = kinds.map(|kind| PluginCapability { kind: Some(kind) }).into();
        Ok(Response::new(PluginCapabilities { capabilities }))
    }

    /// Does not ask the cluster: a failure has the process restarted, which does not bring a cluster back.
    async fn probe(&self, _: Request<Empty>) -> Answer<Empty> {
        Ok(Response::new(Empty {}))
    }
}

/// Returns the features of a service as the interface lists them.
pub fn capabilities(features: impl IntoIterator<Item = impl Into<i32>>) -> Vec<ServiceCapability> {
    features.into_iter().map(|it| ServiceCapability { rpc: Some(Feature { number: it.into() }) }).collect()
}
