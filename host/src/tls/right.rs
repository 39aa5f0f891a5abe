//! The rights that a user's certificate can have.

use std::fmt;
use std::str::FromStr;

/// What the holder of a user's certificate may do. Each right includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Right {
    /// See the state of the cluster, without file names.
    Observe,
    /// Use files as the certificate's user.
    Files,
    /// Use files as any user, including root.
    Proxy,
    /// Read and create the credentials of S3 and Hadoop clients, and set quotas.
    Gateway,
    /// Administer the cluster.
    Admin,
}

impl Right {
    /// All rights, in ascending order.
    pub const ALL: [Right; 5] = [Right::Observe, Right::Files, Right::Proxy, Right::Gateway, Right::Admin];

    /// Returns the name that certificates, records and commands use.
    pub fn name(self) -> &'static str {
        match self {
            Right::Observe => "observe",
            Right::Files => "files",
            Right::Proxy => "proxy",
            Right::Gateway => "gateway",
            Right::Admin => "admin",
        }
    }
}

impl fmt::Display for Right {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.name())
    }
}

impl FromStr for Right {
    type Err = String;

    fn from_str(text: &str) -> Result<Right, String> {
        Right::ALL.into_iter().find(|right| right.name() == text).ok_or_else(|| {
            let all = Right::ALL.map(Right::name).join(", ");
            format!("unknown right {text:?}: give one of {all}; each includes those before it")
        })
    }
}
