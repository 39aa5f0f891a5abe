//! Results in JSON, as HDFS spells them.

use bytes::Bytes;
use serde_json::{Value, json};

use crate::proto::acl_entry::AclEntryScope;
use crate::proto::hdfs_file_status::FileType;
use crate::proto::{
    AclEntry, AclStatus, BlockStoragePolicy, ContentSummary, DirectoryListing, ErasureCodingPolicy,
    FsServerDefaults, HdfsFileStatus, QuotaUsage, SnapshotDiffReport, SnapshotDiffReportEntry,
    SnapshotDiffReportListing, SnapshotDiffReportListingEntry, SnapshotStatus, SnapshottableDirectoryStatus,
    StorageTypes,
};
use crate::protocol::permission::letters;
use crate::protocol::status::{HAS_ACL, HAS_SNAPSHOTS};

fn text(bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Returns a number that HDFS has as a signed one, such as −1 for "no quota".
fn signed(number: u64) -> i64 {
    number as i64
}

/// Returns the status of a file or directory.
pub fn file_status(status: &HdfsFileStatus) -> Value {
    let kind = if status.file_type() == FileType::IsDir { "DIRECTORY" } else { "FILE" };
    let mut value = json!({
        "accessTime": status.access_time,
        "blockSize": status.blocksize(),
        "childrenNum": status.children_num(),
        "fileId": status.file_id(),
        "group": status.group,
        "length": status.length,
        "modificationTime": status.modification_time,
        "owner": status.owner,
        "pathSuffix": text(&status.path),
        "permission": format!("{:o}", status.permission.perm),
        "replication": status.block_replication(),
        "storagePolicy": status.storage_policy(),
        "type": kind,
    });
    for (flag, name) in [(HAS_ACL, "aclBit"), (HAS_SNAPSHOTS, "snapshotEnabled")] {
        if status.flags() & flag != 0 {
            value[name] = true.into();
        }
    }
    value
}

/// Returns a page of a directory.
pub fn listing(listing: &DirectoryListing) -> Value {
    let statuses: Vec<Value> = listing.partial_listing.iter().map(file_status).collect();
    json!({ "DirectoryListing": {
        "partialListing": { "FileStatuses": { "FileStatus": statuses } },
        "remainingEntries": listing.remaining_entries,
    }})
}

/// Returns what lies below a directory.
pub fn content_summary(summary: &ContentSummary) -> Value {
    json!({ "ContentSummary": {
        "directoryCount": summary.directory_count,
        "ecPolicy": summary.erasure_coding_policy(),
        "fileCount": summary.file_count,
        "length": summary.length,
        "quota": signed(summary.quota),
        "snapshotDirectoryCount": summary.snapshot_directory_count(),
        "snapshotFileCount": summary.snapshot_file_count(),
        "snapshotLength": summary.snapshot_length(),
        "snapshotSpaceConsumed": summary.snapshot_space_consumed(),
        "spaceConsumed": summary.space_consumed,
        "spaceQuota": signed(summary.space_quota),
        "typeQuota": {},
    }})
}

/// Returns the quotas of a directory, and how much of them is used.
pub fn quota_usage(usage: &QuotaUsage) -> Value {
    json!({ "QuotaUsage": {
        "fileAndDirectoryCount": usage.file_and_directory_count,
        "quota": signed(usage.quota),
        "spaceConsumed": usage.space_consumed,
        "spaceQuota": signed(usage.space_quota),
        "typeQuota": {},
    }})
}

/// Returns an access control list.
pub fn acl_status(status: &AclStatus) -> Value {
    let permission = status.permission.unwrap_or_default().perm;
    json!({ "AclStatus": {
        "entries": status.entries.iter().map(acl_entry).collect::<Vec<String>>(),
        "group": status.group,
        "owner": status.owner,
        "permission": format!("{permission:o}"),
        "stickyBit": status.sticky,
    }})
}

/// Returns an entry of an access control list in the notation of `setfacl`.
fn acl_entry(entry: &AclEntry) -> String {
    let scope = if entry.scope() == AclEntryScope::Default { "default:" } else { "" };
    let kind = entry.r#type().as_str_name().to_ascii_lowercase();
    format!("{scope}{kind}:{}:{}", entry.name(), letters(entry.permissions))
}

/// Returns what clients use that have no setting of their own.
pub fn server_defaults(defaults: &FsServerDefaults) -> Value {
    json!({ "FsServerDefaults": {
        "blockSize": defaults.block_size,
        "bytesPerChecksum": defaults.bytes_per_checksum,
        "checksumType": defaults.checksum_type.unwrap_or_default(),
        "defaultStoragePolicyId": defaults.policy_id(),
        "encryptDataTransfer": defaults.encrypt_data_transfer(),
        "fileBufferSize": defaults.file_buffer_size,
        "keyProviderUri": defaults.key_provider_uri(),
        "replication": defaults.replication,
        "trashInterval": defaults.trash_interval(),
        "writePacketSize": defaults.write_packet_size,
    }})
}

fn storage_types(types: &StorageTypes) -> Vec<&'static str> {
    types.storage_types().map(|kind| kind.as_str_name()).collect()
}

/// Returns a storage policy.
pub fn storage_policy(policy: &BlockStoragePolicy) -> Value {
    let fallbacks = |types: &Option<StorageTypes>| types.as_ref().map(storage_types).unwrap_or_default();
    json!({
        "copyOnCreateFile": false,
        "creationFallbacks": fallbacks(&policy.creation_fallback_policy),
        "id": policy.policy_id,
        "name": policy.name,
        "replicationFallbacks": fallbacks(&policy.replication_fallback_policy),
        "storageTypes": storage_types(&policy.creation_policy),
    })
}

/// Returns an erasure coding.
pub fn coding_policy(policy: &ErasureCodingPolicy) -> Value {
    let schema = &policy.schema;
    let units = json!({
        "codecName": schema.codec_name, "numDataUnits": schema.data_units, "numParityUnits": schema.parity_units,
    });
    let mut value = units.clone();
    value["schema"] = units;
    value["schema"]["extraOptions"] = json!({});
    (value["name"], value["id"], value["cellSize"]) =
        (json!(policy.name), json!(policy.id), json!(policy.cell_size));
    value
}

/// Returns what changed between two snapshots.
pub fn snapshot_diff(report: &SnapshotDiffReport) -> Value {
    let entry = |entry: &SnapshotDiffReportEntry| {
        let kind = match entry.modification_label.as_str() {
            "+" => "CREATE",
            "-" => "DELETE",
            "R" => "RENAME",
            _ => "MODIFY",
        };
        let mut value = json!({ "sourcePath": text(&entry.fullpath), "type": kind });
        if let Some(target) = &entry.target_path {
            value["targetPath"] = text(target).into();
        }
        value
    };
    json!({ "SnapshotDiffReport": {
        "diffList": report.diff_report_entries.iter().map(entry).collect::<Vec<Value>>(),
        "fromSnapshot": report.from_snapshot,
        "snapshotRoot": report.snapshot_root,
        "toSnapshot": report.to_snapshot,
    }})
}

/// Returns a page of the same. The client asks for the next one from `lastPath` on, unless that is empty.
pub fn snapshot_diff_page(page: &SnapshotDiffReportListing) -> Value {
    let entry = |entry: &SnapshotDiffReportListingEntry| {
        let mut value = json!({
            "dirId": signed(entry.dir_id),
            "fileId": signed(entry.file_id()),
            "isReference": entry.is_reference,
            "sourcePath": text(&entry.fullpath),
        });
        if let Some(target) = &entry.target_path {
            value["targetPath"] = text(target).into();
        }
        value
    };
    let cursor = page.cursor.clone().unwrap_or_default();
    json!({ "SnapshotDiffReportListing": {
        "createList": Value::from_iter(page.created_entries.iter().map(entry)),
        "deleteList": Value::from_iter(page.deleted_entries.iter().map(entry)),
        "isFromEarlier": page.is_from_earlier,
        "lastIndex": cursor.index,
        "lastPath": text(&cursor.start_path),
        "modifyList": Value::from_iter(page.modified_entries.iter().map(entry)),
    }})
}

/// Returns a directory that has snapshots.
pub fn snapshottable_directory(directory: &SnapshottableDirectoryStatus) -> Value {
    json!({
        "dirStatus": file_status(&directory.dir_status),
        "parentFullPath": text(&directory.parent_fullpath),
        "snapshotNumber": directory.snapshot_number,
        "snapshotQuota": directory.snapshot_quota,
    })
}

/// Returns a snapshot.
pub fn snapshot(snapshot: &SnapshotStatus) -> Value {
    json!({
        "deletionStatus": if snapshot.is_deleted { "DELETED" } else { "ACTIVE" },
        "dirStatus": file_status(&snapshot.dir_status),
        "fullPath": text(&snapshot.parent_fullpath),
        "snapshotID": snapshot.snapshot_id,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::FsPermission;
    use crate::proto::acl_entry::AclEntryType;

    #[test]
    fn a_status_has_the_keys_that_clients_read() {
        let status = HdfsFileStatus {
            file_type: FileType::IsFile.into(),
            path: "ä".into(),
            length: 6,
            permission: FsPermission { perm: 0o1644 },
            owner: "anna".into(),
            group: "staff".into(),
            modification_time: 5,
            blocksize: Some(1 << 20),
            flags: Some(HAS_ACL),
            ..HdfsFileStatus::default()
        };
        let expected = r#"{"accessTime":0,"aclBit":true,"blockSize":1048576,"childrenNum":0,"fileId":0,"group":"staff","length":6,"modificationTime":5,"owner":"anna","pathSuffix":"ä","permission":"1644","replication":0,"storagePolicy":0,"type":"FILE"}"#;
        assert_eq!(file_status(&status).to_string(), expected);
    }

    #[test]
    fn no_quota_is_minus_one() {
        let summary = ContentSummary { quota: u64::MAX, space_quota: 7, ..ContentSummary::default() };
        let value = content_summary(&summary);
        assert_eq!(
            (&value["ContentSummary"]["quota"], &value["ContentSummary"]["spaceQuota"]),
            (&json!(-1), &json!(7))
        );
    }

    #[test]
    fn entries_of_lists_are_in_the_notation_of_setfacl() {
        let entry = |scope: AclEntryScope, kind: AclEntryType, name: Option<&str>, permissions| {
            let name = name.map(str::to_owned);
            acl_entry(&AclEntry { r#type: kind.into(), scope: scope.into(), permissions, name })
        };
        assert_eq!(entry(AclEntryScope::Access, AclEntryType::User, Some("bob"), 4), "user:bob:r--");
        assert_eq!(entry(AclEntryScope::Default, AclEntryType::Group, None, 5), "default:group::r-x");
    }

    #[test]
    fn renames_have_a_target() {
        let report = SnapshotDiffReport {
            snapshot_root: "/w".into(),
            from_snapshot: "s1".into(),
            diff_report_entries: vec![SnapshotDiffReportEntry {
                fullpath: "f".into(),
                modification_label: "R".into(),
                target_path: Some("g".into()),
            }],
            ..SnapshotDiffReport::default()
        };
        let expected = r#"{"SnapshotDiffReport":{"diffList":[{"sourcePath":"f","targetPath":"g","type":"RENAME"}],"fromSnapshot":"s1","snapshotRoot":"/w","toSnapshot":""}}"#;
        assert_eq!(snapshot_diff(&report).to_string(), expected);
    }
}
