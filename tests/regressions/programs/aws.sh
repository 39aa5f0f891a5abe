#!/bin/sh
# The door of the AWS CLI. journeys.toml describes the verbs.
s3() { aws --endpoint-url "$AWS_ENDPOINT_URL" s3 "$@"; }

case $1 in
list) s3 ls --recursive "s3://data/$2/" ;;
cat) s3 cp "s3://data/$2" - ;;
get) s3 sync --no-progress "s3://data/$2" "$3" ;;
put) s3 cp --no-progress --recursive "$2" "s3://data/$3" ;;
rename) s3 mv --no-progress "s3://data/$2" "s3://data/$3" ;;
move) s3 mv --no-progress --recursive "s3://data/$2" "s3://data/$3" ;;
remove) s3 rm --recursive "s3://data/$2" ;;
esac
