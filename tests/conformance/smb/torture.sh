#!/bin/sh
# Runs smbtorture's functional tests on the shares `projects` and `local`, and compares the results.
# smb.sh starts the servers, and runs this in their directory. TORTURE_GROUPS selects some of the groups.
set -eu

prefixed() {
    prefix=$1
    shift
    for name; do echo "$prefix.$name"; done
}

locking() {
    echo base.lock raw.lock smb2.lock smb2.sharemode smb2.deny
    prefixed base deny1 deny2 deny3 denydos ntdeny1 ntdeny2
}

basic() {
    prefixed base attr birthtime charset chkpath defer_open delaywrite delete dir1 dir2 mangle open openattr properties \
        rename rw1 trans2 unlink winattr xcopy
    prefixed smb2 connect fileid mkdir openattr rw.rw1 rw.rw2 setinfo timestamps winattr
    prefixed smb2.create brlocked delete dir-alloc-size mkdir-dup multi open
    prefixed smb2.dir file-index find fixed many modify one sorted
    prefixed smb2.read dir eof position
    prefixed smb2.rename close-full-information msword no_sharing rename_dir_openfile simple simple_nodelete
}

streams() {
    echo raw.streams smb2.streams
}

macos() {
    echo vfs.fruit
}

# torture SHARE GROUP: prints the result and the name of each test.
torture() {
    directory=$PWD/$1
    [ "$1" = local ] || directory=$PWD/shares/smb/mounts/$1
    for suite in $($2); do
        timeout 900 smbtorture "//127.0.0.1/$1" -U alice%secret --target=samba3 --seed=1 --option=clientminprotocol=NT1 \
            --option=torture:sharedelay=100000 --option=torture:writetimeupdatedelay=500000 \
            --option=torture:localdir="$directory" "$suite" >"$1.$suite.log" 2>&1 || [ $? = 1 ] || echo "error $suite (unfinished)"
        sed -En "s/ \[$//; s/^(success|failure|error|skip): /\1 $suite /p" "$1.$suite.log" | grep . ||
            echo "error $suite (no result)"
    done
}

# Limits of a mount (docs/reference/mounting.md): times end in 2262, and an open can count as a read for `relatime`.
known='time_t_10000000000|time_t_15032385535|finfo update on close'

cp shares/smb/local.conf plain.conf
status=0
for group in ${TORTURE_GROUPS:-basic locking streams macos}; do
    # The tests for macOS require all of Apple's extensions, which shares do not load by default.
    cp plain.conf shares/smb/local.conf
    [ $group != macos ] || printf '%s\n' 'vfs objects = shadow_copy2 catia fruit streams_xattr' 'fruit:encoding = native' \
        'fruit:veto_appledouble = no' 'fruit:copyfile = yes' >>shares/smb/local.conf
    smbcontrol smbd reload-config

    torture local $group >local.$group &
    torture projects $group >projects.$group
    wait $!
    for share in projects local; do
        echo "$group on $share: $(cut -d ' ' -f 1 $share.$group | sort | uniq -c | xargs)"
    done

    grep -q ^success local.$group
    grep ^success local.$group | grep -Fvx -f projects.$group | grep -Ev "$known" | cut -d ' ' -f 2- >missed
    while read -r suite name; do
        echo "FAILED only on the mount: $suite $name"
        grep -aF -A 2 "failure: $name [" "projects.$suite.log" || true
        status=1
    done <missed
done
exit $status
