#!/bin/sh
# The door of Hadoop's shell over HDFS. journeys.toml describes the verbs.
dfs() {
    jars=$(printf '%s:' "$CLIENTS"/spark/jars/hadoop-client-* "$CLIENTS"/spark/jars/commons-logging-* "$CLIENTS"/spark/jars/slf4j-api-*)
    java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$jars$HADOOP_CONF_DIR" org.apache.hadoop.fs.FsShell "$@"
}

case $1 in
list) dfs -ls -R "/data/$2" ;;
cat) dfs -cat "/data/$2" ;;
get) dfs -get "/data/$2" "$3" ;;
put) dfs -mkdir -p "/data/$3" && dfs -put -f "$2"/* "/data/$3" ;;
rename | move) dfs -mv "/data/$2" "/data/$3" ;;
remove) dfs -rm -r "/data/$2" ;;
esac
