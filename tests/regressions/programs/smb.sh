#!/bin/sh
# The door of smbclient. journeys.toml describes the verbs.
smb() { smbclient //127.0.0.1/data --user "$USER%$PASSWORD" --timeout 100 --command "$1"; }

case $1 in
list) smb "cd $2; recurse; ls" ;;
cat) smb "get $2 -" ;;
get) mkdir "$3" && smb "cd $2; lcd $3; recurse; prompt; mget *" ;;
put) smb "mkdir $3; cd $3; lcd $2; recurse; prompt; mput *" ;;
rename | move) smb "rename $2 $3" ;;
remove) smb "deltree $2" ;;
esac
