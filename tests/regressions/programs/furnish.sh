#!/bin/sh
# furnish.sh DIRECTORY: gives a copy of /mnt/seed what not every door can make. In the cluster, that includes its settings.
set -eu
cd "$1/project"

chmod 700 private
chgrp -R team team contract.txt
chmod 2770 team
chmod 660 team/plan.txt
setfacl -m u:guest:rx,d:g::rwx,d:o::-,d:u:guest:rx team
setfacl -m u:guest:r team/plan.txt
setfacl --set u::rw,u:guest:r,g::-,o::- contract.txt
setfattr -n user.version -v 1 contract.txt readme.txt
ln readme.txt linked.txt
mkdir ../spool

# Names that some protocols cannot express: in Latin-1, and with characters that Windows or Hadoop reserve.
cd ../instrument
echo Latin-1 >"$(printf 'm_5\265m.csv')"
echo colon >'n 12:30?.log'
ln -s a.csv latest.csv
chown -h anna:anna ./* ../spool

case $PWD in "$DATA"/*)
    sync .
    project=/data${1#"$DATA"}/project
    cairn quota set --bytes 1M --inodes 100 "$project/private" >/dev/null
    cairn policy set 1x "$project/private" >/dev/null
    cairn snapshot create "$project/archive" closing >/dev/null
esac
