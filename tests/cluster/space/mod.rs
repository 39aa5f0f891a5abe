//! Where data is kept and how much fits: coding, storage classes, compaction, quotas and full disks.

mod balance;
mod compaction;
mod compression;
mod erasure_coding;
mod fill_and_empty;
mod full_disks;
pub mod overdraft;
mod owner_quota_doors;
mod owner_quotas;
mod quotas;
pub mod storage_classes;
