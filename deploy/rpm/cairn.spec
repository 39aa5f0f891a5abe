# build.sh defines cairn_version, and passes the staged files in CAIRN_STAGE. No macro of a distribution is used, so that
# the package builds on Debian, too.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none
%global services cairn-namenode.service cairn-datanode.service cairn-hdfs.service cairn-s3.service

Name: cairn
Version: %{cairn_version}
Release: 1
Summary: Distributed file system with a POSIX mount, HDFS and S3
License: Apache-2.0
Requires: coreutils, findutils, grep, sed, util-linux
Requires(pre): /usr/sbin/useradd
Requires(post): coreutils, grep
Requires(preun): coreutils, findutils, grep, util-linux
Recommends: fuse3
Suggests: chrony, curl, jq, nfs-ganesha-vfs, restic, samba

%description
CairnFS keeps files in large chunks on several machines, and repairs itself
when a disk or a machine fails. This package has the program, which is
namenode, datanode, gateway, mount and command line in one, with systemd units.

%install
mkdir -p "%{buildroot}"
cp -a "$CAIRN_STAGE/." "%{buildroot}"

%pre
getent group cairn > /dev/null || groupadd --system cairn
getent passwd cairn > /dev/null ||
    useradd --system --gid cairn --home-dir /var/lib/cairn --shell /sbin/nologin --comment CairnFS cairn

%post
install -d -o cairn -g cairn -m 0750 /var/lib/cairn
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    if [ "$1" -gt 1 ]; then
        systemctl try-restart %{services}
    else
        # What a removal has stopped. Nothing is enabled on a new machine.
        for unit in %{services}; do
            if systemctl --quiet is-enabled $unit; then systemctl start $unit; fi
        done
        /usr/lib/cairn/start-mounts
    fi
    systemctl start cairn-shutdown-delay.service
fi

# Running mounts go on with the new program. One that cannot goes on with the old one, and says why.
[ "$1" = 1 ] || /usr/bin/cairn mount --restart --all
exit 0

%transfiletriggerin -- /usr/sbin/smbd /usr/bin/ganesha.nfsd
# The packages of Samba and NFS-Ganesha restart only their own units.
cat > /dev/null
/usr/lib/cairn/restart-shares

%preun
[ "$1" = 0 ] || exit 0

# Mounts commit before the nodes stop.
if ! /usr/lib/cairn/stop-mounts; then
    /usr/lib/cairn/start-mounts
    exit 1
fi
[ ! -d /run/systemd/system ] || systemctl stop %{services}
exit 0

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload
exit 0

%files
%defattr(-, root, root, -)
%dir /etc/cairn
/usr/bin/cairn
/usr/sbin/*
/usr/lib/cairn
/usr/lib/systemd/system/cairn-*
/usr/lib/systemd/system/*.wants/*
/usr/lib/systemd/system-generators/*
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/zsh/site-functions/*
%doc /usr/share/doc/cairn
%doc /usr/share/man/man?/*
%license /usr/share/licenses/cairn
%dir %attr(1777, root, root) /var/lib/cairn-lost-writes
