//! Names of everything that can be wrong with a cluster or a machine of it, for scripts, alerts and looking up.
//!
//! A name never changes its meaning. Each has a section in `docs/health.md`.

/// Defines the codes with their names and remedies.
macro_rules! codes {
    ($($(#[$about:meta])* $code:ident => $name:literal, $remedy:literal;)+) => {
        /// Something that can be wrong.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum HealthCode { $($(#[$about])* $code,)+ }

        impl HealthCode {
            /// All of them.
            pub const ALL: &[HealthCode] = &[$(HealthCode::$code),+];

            /// The name that never changes.
            pub fn name(self) -> &'static str {
                match self { $(HealthCode::$code => $name),+ }
            }

            /// What to do about it, in a sentence or two.
            pub fn remedy(self) -> &'static str {
                match self { $(HealthCode::$code => $remedy),+ }
            }
        }
    };
}

/// The page with a section for each code.
const PAGE: &str = include_str!("../../docs/health.md");

impl HealthCode {
    /// Returns the code with this name, in upper or lower case.
    pub fn named(name: &str) -> Option<HealthCode> {
        HealthCode::ALL.iter().copied().find(|code| code.name().eq_ignore_ascii_case(name))
    }

    /// Returns the section of `docs/health.md`, in Markdown.
    pub fn section(self) -> &'static str {
        let mut sections = PAGE.split("\n### ").filter_map(|section| section.strip_prefix(self.name()));
        let section = sections.find(|rest| rest.starts_with('\n')).unwrap_or_default();
        section.split("\n## ").next().unwrap_or_default().trim()
    }
}

codes! {
    // Of a cluster.
    /// Chunks have no replica on a datanode that lives.
    ChunksMissing => "CHUNKS_MISSING",
        "Bring back datanodes that are down, or restore the files from a copy; `cairn fsck` names them.";
    /// Too few datanodes take new data.
    WritesBlocked => "WRITES_BLOCKED",
        "Start or add datanodes, or end their maintenance with `cairn node recommission`.";
    /// Chunks have fewer replicas than they want.
    ChunksUnderReplicated => "CHUNKS_UNDER_REPLICATED",
        "Repair copies them if it can. If the number does not fall, start or add datanodes, or add space; `cairn fsck` names the files.";
    /// Chunks depend on one rack or host.
    ChunksMisplaced => "CHUNKS_MISPLACED",
        "Wait: repair moves them. If the number does not fall, add space in the other racks or hosts.";
    /// The leader has not read all chunks yet.
    ChunksCounting => "CHUNKS_COUNTING",
        "Wait: the leader is new, or datanodes came or went, and it reads the records of chunks.";
    /// Datanodes were silent for long.
    DatanodesDead => "DATANODES_DEAD",
        "Start the datanodes again. If one will not come back, `cairn node decommission` ends the wait before its repair, and `cairn node forget` removes it.";
    /// Datanodes were silent for a while.
    DatanodesSuspect => "DATANODES_SUSPECT",
        "Look at the machine and its network; after `dead_after_ms` its replicas are copied from other datanodes.";
    /// Datanodes send heartbeats, but do not answer at their addresses.
    DatanodesUnreachable => "DATANODES_UNREACHABLE",
        "Correct the datanode's `advertise` and start it again, or open its port in the firewall.";
    /// Disks of datanodes failed.
    DirectoriesFailed => "DIRECTORIES_FAILED",
        "Repair or replace the disk, and run `cairn join --disks DIR` there; or take it out of `dirs`, and restart the datanode.";
    /// Two datanodes claim the same identity.
    DatanodeIdentityTwice => "DATANODE_IDENTITY_TWICE",
        "Stop one of them: a copy of a data directory must not run beside the original.";
    /// Namenodes do not respond.
    NamenodesUnreachable => "NAMENODES_UNREACHABLE",
        "Look at their machines, network and logs, and start those that have stopped; with a majority gone, nothing can be changed.";
    /// The group has two namenodes.
    NamenodesTooFew => "NAMENODES_TOO_FEW",
        "Add a third namenode: a group of two stops when either of them fails.";
    /// The cluster rejects changes.
    SafeMode => "SAFE_MODE",
        "Run `cairn config set safe_mode off`; `cairn events` says who has turned it on.";
    /// Files want more than the datanodes can give.
    PolicyUnmet => "POLICY_UNMET",
        "Add or upgrade datanodes, or give the files another policy (`cairn policy ls`, `cairn policy set`).";
    /// Chunks cannot move to their storage class.
    ClassUnmet => "CLASS_UNMET",
        "Add disks of that class, start its datanodes, or give files another policy (`cairn policy ls`, `cairn policy set`).";
    /// Fewer datanodes than replicas.
    DatanodesTooFew => "DATANODES_TOO_FEW",
        "Add datanodes, or start those that do not run.";
    /// The datanodes are nearly full.
    SpaceLow => "SPACE_LOW",
        "Delete files that no snapshot has, or add disks or datanodes. If only some datanodes are full, run `cairn balance`.";
    /// A datanode's disk runs out of inodes.
    InodesLow => "INODES_LOW",
        "Remove other programs' files from the disk (`df -i`), or drain it and format it with more inodes.";
    /// The cluster requires encryption, and a disk lacks it.
    DiskNotEncrypted => "DISK_NOT_ENCRYPTED",
        "Move the node's directories to encrypted disks, or set `assume_encrypted` if something other than dm-crypt encrypts them.";
    /// A namenode's disk is nearly full.
    NamenodeDiskLow => "NAMENODE_DISK_LOW",
        "Enlarge the disk, or move backups and other programs' files off it.";
    /// A namenode's disk is down to its reserve.
    NamenodeDiskFull => "NAMENODE_DISK_FULL",
        "Enlarge the disk, move backups and other programs' files off it, or remove files and snapshots.";
    /// The leader waits for sessions that hold up other clients.
    SessionsBlocking => "SESSIONS_BLOCKING",
        "Start the datanodes or look at the client that it names, or end the wait with `cairn sessions end`.";
    /// A restore waits for an administrator.
    RestoreUnaccepted => "RESTORE_UNACCEPTED",
        "Check the files with `cairn fsck /`, then run `cairn metadata accept`; until then no older replica is deleted.";
    /// A scheduled backup of the metadata is late, or has failed.
    BackupOverdue => "BACKUP_OVERDUE",
        "`cairn metadata schedule` names the namenode and the cause; make its `backup_dir` usable.";
    /// Scheduled snapshots are late.
    SnapshotsOverdue => "SNAPSHOTS_OVERDUE",
        "`cairn snapshot schedule` names the directories, and the leader's log the cause.";
    /// The newest backup names chunks that are gone.
    BackupHoldBroken => "BACKUP_HOLD_BROKEN",
        "Free space or add disks, then run `cairn metadata backup`.";
    /// The leader's clock was set.
    ClockStepped => "CLOCK_STEPPED",
        "Check the date and the time source of the namenodes. The report ends after 10 minutes.";
    /// The root directory belongs to a system account.
    RootOwnerUnsafe => "ROOT_OWNER_UNSAFE",
        "Run `cairn chown 0:0 /` as root on a namenode's machine.";
    /// Certificates have more rights than their holders need.
    RightsExcessive => "RIGHTS_EXCESSIVE",
        "Start all gateways, check `cairn ca narrow --dry-run`, then run `cairn ca narrow`.";
    /// Users' capabilities cover whole chunks, with other users' bytes.
    RangeCapabilitiesOff => "RANGE_CAPABILITIES_OFF",
        "Run `cairn config set range_capabilities on`.";
    // Of the way to a cluster.
    /// The addresses of the namenodes are not configured.
    NamenodesNotConfigured => "NAMENODES_NOT_CONFIGURED",
        "Start the local cluster, write `namenodes` into section [client], or give --namenodes HOST:PORT,...";
    /// A namenode cannot be reached from this machine.
    NamenodeSilent => "NAMENODE_SILENT",
        "Check that it runs there, that the address is right, and that no firewall is between.";
    /// A live datanode cannot be reached from this machine.
    DatanodeSilent => "DATANODE_SILENT",
        "Let this machine through the firewall to the datanode's port, and check that the address leads there from here.";
    /// The namenodes have no leader, or none of them responds.
    ClusterUnreachable => "CLUSTER_UNREACHABLE",
        "Start namenodes until a majority runs; their logs say what they wait for.";
    /// Namenodes run, but have lost their state.
    NamenodesBlank => "NAMENODES_BLANK",
        "Start the namenodes that have their directories. If a majority of these is lost, run `cairn metadata recover` on one that is left.";
    /// No TLS connection to a namenode comes about.
    TlsFails => "TLS_FAILS",
        "Use a certificate of this cluster's authority, or none if the cluster has no TLS.";
    /// Snapshots are locked in a cluster without TLS.
    LocksNeedTls => "LOCKS_NEED_TLS",
        "Turn on TLS; without it, any client can act as an administrator.";
    /// The addresses lead to namenodes of different clusters.
    ClustersMixed => "CLUSTERS_MIXED",
        "Name only namenodes of one cluster.";
    /// Clocks differ.
    ClocksApart => "CLOCKS_APART",
        "Have chrony or systemd-timesyncd run on every machine.";
    // Of a machine.
    /// The configuration file cannot be used.
    ConfigInvalid => "CONFIG_INVALID",
        "Correct the file; docs/configuration.md has every key.";
    /// A certificate, or the authority's, is over soon.
    CertificateEnds => "CERTIFICATE_ENDS",
        "If the cluster has its own authority, the holder's log says why it is not renewed; otherwise issue a new one with `cairn ca`.";
    /// The certificate of a node, or the authority's, is over.
    CertificateExpired => "CERTIFICATE_EXPIRED",
        "Give the node a new certificate: by `cairn join` with a new token, or with `cairn ca node`; running processes reload it within seconds.";
    /// A certificate cannot be used.
    CertificateUnusable => "CERTIFICATE_UNUSABLE",
        "Get a new one, by `cairn join` with a new token or from an offline authority, and let whoever runs the service read its key.";
    /// An HDFS gateway cannot accept Kerberos tickets.
    KerberosUnusable => "KERBEROS_UNUSABLE",
        "Compare `klist -k KEYTAB` with `principal` and with the KDC, and check /etc/krb5.conf and the clock.";
    /// An HDFS gateway opens a cluster with TLS to everybody.
    GatewayUnauthenticated => "GATEWAY_UNAUTHENTICATED",
        "Set `keytab` and `principal` in section [hdfs], or listen on 127.0.0.1.";
    /// A gateway of this machine is not running.
    GatewayDown => "GATEWAY_DOWN",
        "Read its log, and start it: `systemctl start UNIT`, or `cairn cluster start NAME` in a local cluster.";
    /// Clients cannot use an NFS or SMB share of this machine.
    ShareDown => "SHARE_DOWN",
        "Read `journalctl -u cairn-nfs -u cairn-smb`; then repeat the share's `cairn share` command, or run `cairn share rm`.";
    /// A directory cannot be used.
    DirectoryUnusable => "DIRECTORY_UNUSABLE",
        "Check that its disk is mounted and works (`dmesg`); then run `cairn join --disks DIR`, or give it to the service's user.";
    /// The disk of a data directory is missing.
    DiskNotMounted => "DISK_NOT_MOUNTED",
        "Mount the disk, or take the directory out of `dirs`. Do not create the directory while the disk is missing.";
    /// A directory's disk has little room.
    DirectoryFull => "DIRECTORY_FULL",
        "Free some space, or add a disk. For a datanode with small disks, lower `reserve_bytes` in section [datanode].";
    /// Directories of one datanode are on the same disk.
    DirectoriesShareDisk => "DIRECTORIES_SHARE_DISK",
        "Keep one directory a disk; check that every disk is mounted.";
    /// A directory is in memory.
    DirectoryInMemory => "DIRECTORY_IN_MEMORY",
        "Use a directory on a disk: this one is empty after a reboot.";
    /// A directory cannot make data durable.
    SyncFails => "SYNC_FAILS",
        "Do not use this disk before its kernel log (`dmesg`) is clean.";
    /// Making data durable takes long.
    SyncSlow => "SYNC_SLOW",
        "Use a faster disk, or one that other programs do not keep busy.";
    /// Something else listens where a role wants to.
    PortTaken => "PORT_TAKEN",
        "Stop the other program, or choose another port.";
    /// A role wants to listen where it cannot.
    AddressUnusable => "ADDRESS_UNUSABLE",
        "Listen on an address of this machine, or on 0.0.0.0, at a port of 1024 or more.";
    /// Others cannot use the advertised address.
    AdvertiseUnusable => "ADVERTISE_UNUSABLE",
        "Advertise a name or address under which the other machines reach this one.";
    /// Few files and connections may be open.
    OpenFilesLow => "OPEN_FILES_LOW",
        "Raise the limit: LimitNOFILE= of a systemd unit, or /etc/security/limits.conf.";
    /// FUSE cannot be used.
    FuseAbsent => "FUSE_ABSENT",
        "Load the kernel's module (`modprobe fuse`), or give the container /dev/fuse.";
    /// This user may not open the device of FUSE.
    FuseDenied => "FUSE_DENIED",
        "Let users open it with `chmod 666 /dev/fuse`, as is usual, or mount as root.";
    /// Users cannot mount.
    FuseHelperAbsent => "FUSE_HELPER_ABSENT",
        "Install the package fuse3, or mount as root.";
    /// Users cannot let others into their mounts.
    FuseAllowOtherOff => "FUSE_ALLOW_OTHER_OFF",
        "Put a line `user_allow_other` into /etc/fuse.conf, or mount as root.";
    /// The kernel limits how long a mount may take to answer, and so how long programs can wait for locks.
    FuseRequestTimeout => "FUSE_REQUEST_TIMEOUT",
        "Set fs.fuse.default_request_timeout and fs.fuse.max_request_timeout to 0 (`sysctl`), and mount again.";
    /// The process of a mount has ended.
    MountDead => "MOUNT_DEAD",
        "Mount again, or run `cairn umount DIR`; then restart the programs that used it.";
    /// A mount has lost acknowledged changes.
    MountLostWrites => "MOUNT_LOST_WRITES",
        "Read the mount's log, stop the programs that use the files, and run `setfattr -n user.cairn.accept_loss DIR`. \
         A user whose changes all fail can also run `setfattr -n system.cairn.accept_loss DIR`, without write permission.";
    /// A mount does not answer.
    MountSilent => "MOUNT_SILENT",
        "If no cause is named, read its log, and check that its process is not stopped. A forced unmount can lose unsynced writes.";
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_code_has_its_section_and_no_section_is_of_no_code() {
        let sections: BTreeSet<&str> = PAGE.lines().filter_map(|line| line.strip_prefix("### ")).collect();
        let names: BTreeSet<&str> = HealthCode::ALL.iter().map(|code| code.name()).collect();
        assert_eq!(names.len(), HealthCode::ALL.len(), "a name twice");
        assert_eq!(sections, names);
    }

    #[test]
    fn every_section_says_cause_meaning_and_remedy() {
        for code in HealthCode::ALL {
            let section = code.section();
            assert!(section.starts_with("**Cause.**") && !section.contains("#\u{20}"), "{section}");
            for part in ["**Data.**", "**Remedy.**"] {
                assert!(section.contains(part), "{} lacks {part}", code.name());
            }
            assert_eq!(HealthCode::named(&code.name().to_lowercase()), Some(*code));
        }
    }
}
