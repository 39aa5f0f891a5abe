#!/bin/sh
# The door of rclone over S3, configured as in the manual. journeys.toml describes the verbs.
export RCLONE_CONFIG=/dev/null RCLONE_RETRIES=1 RCLONE_LOW_LEVEL_RETRIES=1 RCLONE_S3_PROVIDER=Other
export RCLONE_S3_ENDPOINT="$AWS_ENDPOINT_URL" RCLONE_S3_REGION="$AWS_REGION" RCLONE_S3_ACL=bucket-owner-full-control
export RCLONE_S3_ACCESS_KEY_ID="$AWS_ACCESS_KEY_ID" RCLONE_S3_SECRET_ACCESS_KEY="$AWS_SECRET_ACCESS_KEY"

case $1 in
list) rclone lsf --recursive --format ps ":s3:data/$2" ;;
cat) rclone cat ":s3:data/$2" ;;
get) rclone copy ":s3:data/$2" "$3" ;;
put) rclone copy "$2" ":s3:data/$3" ;;
rename | move) rclone moveto ":s3:data/$2" ":s3:data/$3" ;;
remove) rclone purge ":s3:data/$2" ;;
esac
