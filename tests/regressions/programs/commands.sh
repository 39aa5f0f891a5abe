#!/bin/sh
# The door of cairn's own commands. journeys.toml describes the verbs.
case $1 in
list) cairn ls -lR "/data/$2" ;;
cat) cairn cat "/data/$2" ;;
get) cairn get "/data/$2" "$3" ;;
put) cairn mkdir -p "/data/$3" && cairn put -f "$2"/* "/data/$3" ;;
rename | move) cairn mv "/data/$2" "/data/$3" ;;
remove) cairn rm -r "/data/$2" ;;
esac
