//! Tells the kubelet the driver's name and socket, and checks that both see the same directory.

use std::path::{Path, PathBuf};

use tonic::{Request, Response, Status};

use crate::registration::registration_server::Registration;
use crate::registration::{Empty, PluginInfo, RegistrationStatus};
use crate::{Answer, DRIVER_NAME, Readiness, Result};

pub const DIRECTORY_ADVICE: &str = "check that the chart's csi.kubeletDir is the kubelet's --root-dir";

/// The kubelet's directory, as the driver is configured.
pub struct KubeletDir {
    pub path: PathBuf,
    pub readiness: Readiness,
}

impl KubeletDir {
    /// Fails, and makes the driver unready, if the kubelet names a path that this container cannot see. Registration does
    /// not show that: it also succeeds through another path to the same directory.
    pub fn check(&self, named: &Path) -> Result<()> {
        if named.starts_with(&self.path) || named.parent().is_none_or(Path::exists) {
            return Ok(());
        }

        let why = format!(
            "the driver cannot see {}: it is outside {}; {DIRECTORY_ADVICE}",
            named.display(),
            self.path.display()
        );
        self.readiness.set(Err(why.clone()));
        Err(Status::failed_precondition(why))
    }
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invisible_path_fails_the_call_and_the_readiness_probe() {
        let dir = KubeletDir { path: "/nonexistent/kubelet".into(), readiness: Readiness::default() };
        dir.readiness.set(Ok(()));

        // A repeated unpublish may name a pod's directory that is gone.
        dir.check(Path::new("/nonexistent/kubelet/pods/1/mount")).unwrap();
        dir.check(Path::new("/proc/mount")).unwrap();
        assert_eq!(dir.readiness.get(), Ok(()));

        let refused = dir.check(Path::new("/nonexistent/k0s/pods/1/mount")).unwrap_err();
        assert!(refused.message().contains("csi.kubeletDir"));
        assert_eq!(dir.readiness.get().unwrap_err(), refused.message());
    }
}
