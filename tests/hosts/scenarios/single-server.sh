# One server that mounts its own cluster.

boot h1
on h1 'dpkg -i /debs/new.deb; cairn init --disks /disk1,/disk2 --replication 1' > /dev/null

step 'a refused mount leaves nothing behind'
refused h1 'cairn mount --permanent -o noatme /mnt' 'unknown mount option'
refused h1 'cairn mount --permanent /etc' 'not empty'
refused h1 'cairn mount --permanent --subdir /missing /mnt' 'is not mounted'
on h1 '[ ! -e /etc/systemd/system/mnt.mount ]; touch /mnt/free; rm /mnt/free'

step 'a mount point with special characters'
on h1 'dir="/srv/a-b 5%n"; cairn mount --permanent --mkdir --read-only "$dir"; findmnt -O ro "$dir"
    cairn umount --permanent "$dir"; rmdir "$dir"'

step 'a mount from fstab without an order, under a service that takes long to stop'
on h1 'echo "cairn /mnt fuse.cairn noauto" >> /etc/fstab; mount /mnt; umount /mnt'
refused h1 'touch /mnt/below' 'not permitted'
on h1 'systemctl daemon-reload'
start_writer h1 'RequiresMountsFor=/mnt\n[Service]\nExecStop=sleep 15'
on h1 'systemctl -q disable writer; sed -i /fuse.cairn/d /etc/fstab'
reboot_hosts h1
check_writer h1

step "root's and a user's mount from a login session, under a service that takes long to stop"
on h1 'chattr -i /mnt; chown nobody /mnt; cairn chmod 777 /; echo user_allow_other >> /etc/fuse.conf
    cp -rL /var/lib/cairn/user /srv/tls; chown -R nobody /srv/tls'
for mount in 'mount -t cairn -o _netdev cairn' '--uid nobody cairn mount --daemon --allow-other --tls /srv/tls'; do
    on h1 "systemd-run -q --scope -p SendSIGHUP=yes -p TimeoutStopSec=10 $mount /mnt"
    start_writer h1 '[Service]\nExecStop=sleep 25'
    on h1 'systemctl -q disable writer'
    reboot_hosts h1
    check_writer h1
done

step "a user's line in fstab"
on h1 'echo "cairn /mnt fuse.cairn user,noauto,_netdev,nofail,allow_other,tls=/srv/tls" >> /etc/fstab
    systemctl daemon-reload; systemd-run -q --scope --uid nobody mount /mnt'
start_writer h1 '[Service]\nExecStop=sleep 5'
on h1 'systemctl -q disable writer; sed -i /fuse.cairn/d /etc/fstab'
reboot_hosts h1
check_writer h1

step 'a mount in the foreground ends before its user'
on h1 'systemd-run -q -p Type=notify cairn mount /mnt'
start_writer h1 '[Service]\nExecStop=sh -c "until [ -s /srv/failed ]; do sleep 1; done"'
on h1 'systemctl -q disable writer'
reboot_hosts h1
on h1 '[ -s /srv/failed ]; : > /srv/failed'
check_writer h1

step 'a mount is killed while it serves'
for service in '-p KillMode=mixed sh -c "cairn mount --daemon /mnt; exec sleep infinity"' '-p TimeoutStopSec=3 cairn mount /mnt'; do
    on h1 "systemd-run -q $service"
    eventually h1 'mountpoint /mnt'
    start_writer h1 '[Service]\nExecStop=sh -c "until [ -s /srv/failed ]; do sleep 1; done"'
    on h1 'systemctl -q disable writer'
    reboot_hosts h1
    on h1 'systemctl -q is-failed cairn-lost-writes; grep -F "/mnt/(unknown files)" /var/lib/cairn-lost-writes/*
        rm /var/lib/cairn-lost-writes/*; : > /srv/failed'
    check_writer h1
done

step 'a data directory that only root can write'
on h1 'chown root /disk2'
refused h1 'cairn doctor --local' DIRECTORY_UNUSABLE
on h1 'chown cairn /disk2'

step 'a detached mount that is still in use'
on h1 'cairn mount --daemon /mnt'
refused h1 'exec 3< /mnt; cairn umount --lazy /mnt; cairn leave' 'still serves a mount'

step 'a reboot under a program that is not ordered after the mount'
on h1 'cairn mount --permanent --timeout 60 /mnt; cairn mount --permanent --timeout 60 /mnt'
start_writer h1 ''
on h1 'systemctl -q disable writer; systemctl stop cairn-shutdown-delay'
reboot_hosts h1
check_writer h1

step 'a boot before the cluster, also with fstab, and without a disk'
start_writer h1 RequiresMountsFor=/mnt
on h1 'mkdir "/srv/by fs-tab"; echo "cairn /srv/by\040fs-tab fuse.cairn _netdev,nofail,timeout=5" >> /etc/fstab
    sed -i /disk2/s/bind/bind,noauto/ /etc/fstab; systemctl -q disable cairn-namenode'
reboot_hosts h1
refused h1 'touch /mnt/below' 'not permitted'
refused h1 'touch /srv/by\ fs-tab/below' 'not permitted'
on h1 'journalctl -b -p err -u cairn-datanode | grep "data directory skipped"; mount /disk2; systemctl start cairn-namenode'
writer_goes_on h1
eventually h1 'mountpoint /srv/by\ fs-tab; cairn status'

step 'another address'
change_address h1 11
refused h1 'cairn doctor --local' 'not an address of this machine'
on h1 'cairn join --address 10.77.0.11; cairn status | grep "10.77.0.11:7400 (h1)"'
writer_goes_on h1
check_writer h1

step 'a gateway on a privileged port'
on h1 'printf "[s3]\nlisten = \"127.0.0.1:443\"\n" >> /etc/cairn/cairn.toml; systemctl -q enable cairn-s3'
refused h1 'cairn doctor --role s3' GATEWAY_DOWN
on h1 'timeout 60 systemctl start cairn-s3; systemctl -q disable cairn-s3'

step 'the removal of the package, and another installation'
on h1 'systemctl -q enable cairn-namenode; systemd-run -q -u container unshare --mount sh -c "touch /run/copied; sleep infinity"'
eventually h1 '[ -e /run/copied ]'
refused h1 'dpkg --remove cairn' 'still serves a mount'
eventually h1 'mountpoint /mnt; mountpoint /srv/by\ fs-tab'
on h1 'systemctl stop container; dpkg --remove cairn; dpkg -i /debs/new.deb' > /dev/null
eventually h1 'cairn status; mountpoint /mnt; mountpoint /srv/by\ fs-tab'
on h1 'dpkg --purge cairn; touch /mnt/free; [ -z "$(pgrep cairn)" ]; [ -e /var/lib/cairn/namenode/identity.json ]'
