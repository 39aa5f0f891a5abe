//! Access by other protocols: HDFS, S3, NFS, SMB, and the driver for Kubernetes.

mod csi;
mod file_servers;
pub mod hdfs;
pub mod s3;
pub mod sharing;
