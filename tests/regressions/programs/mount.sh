#!/bin/sh
# The door of coreutils on a mount. journeys.toml describes the verbs.
case $1 in
list) cd "$DATA" && find "$2" \( -type d -printf '%M %u %g %p\n' \) -o -printf '%M %u %g %n %s %p\n' ;;
cat) cat "$DATA/$2" ;;
get) cp -r "$DATA/$2" "$3" ;;
put) cp -rT --no-preserve=mode "$2" "$DATA/$3" ;;
rename | move) mv "$DATA/$2" "$DATA/$3" ;;
remove) rm -r "${DATA:?}/$2" ;;
esac
