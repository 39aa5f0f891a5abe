//! Registration: tells the kubelet the driver's name and socket.

use tonic::{Request, Response};

use crate::registration::registration_server::Registration;
use crate::registration::{Empty, PluginInfo, RegistrationStatus};
use crate::{Answer, DRIVER_NAME, Readiness};

pub struct Registrar {
    /// The driver's socket, as the kubelet sees it.
    pub endpoint: String,
    pub readiness: Readiness,
}

#[tonic::async_trait]
impl Registration for Registrar {
    async fn get_info(&self, _: Request<Empty>) -> Answer<PluginInfo> {
        Ok(Response::new(PluginInfo {
            kind: "CSIPlugin".into(),
            name: DRIVER_NAME.into(),
            endpoint: self.endpoint.clone(),
            supported_versions: vec!["1.0.0".into()],
        }))
    }

    async fn notify_registration_status(&self, request: Request<RegistrationStatus>) -> Answer<Empty> {
        let RegistrationStatus { plugin_registered, error } = request.into_inner();
        if plugin_registered {
            tracing::info!("registered with the kubelet");
            self.readiness.set(Ok(()));
        } else {
            tracing::error!(error, "the kubelet has refused the driver");
            self.readiness.set(Err(format!("the kubelet has refused the driver: {error}")));
        }
        Ok(Response::new(Empty {}))
    }
}
