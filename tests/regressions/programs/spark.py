"""spark.py ROOT TABLE DIRECTORY...: a Spark job that reads a partitioned table, and overwrites each directory with it.

One job does it all, because Spark takes long to start. It goes on after a failure, and then exits with 1. It writes JSON,
because its Parquet files differ from run to run.
"""

import os
import sys

from pyspark.sql import SparkSession  # type: ignore[import-not-found]

root, source, *targets = sys.argv[1:]
SETTINGS = {
    "master": "local[1]",
    "driver.host": "127.0.0.1",
    "driver.extraJavaOptions": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC",
    "ui.enabled": "false",
    "sql.warehouse.dir": "file:///tmp/warehouse",
    "hadoop.fs.s3a.endpoint": os.environ["AWS_ENDPOINT_URL"],
    "hadoop.fs.s3a.endpoint.region": os.environ["AWS_REGION"],
    "hadoop.fs.s3a.path.style.access": "true",
    "hadoop.fs.s3a.aws.credentials.provider": "org.apache.hadoop.fs.s3a.SimpleAWSCredentialsProvider",
    "hadoop.fs.s3a.access.key": os.environ["AWS_ACCESS_KEY_ID"],
    "hadoop.fs.s3a.secret.key": os.environ["AWS_SECRET_ACCESS_KEY"],
    "hadoop.fs.s3a.retry.limit": "1",
}
spark = SparkSession.builder.config(map={f"spark.{name}": value for name, value in SETTINGS.items()}).getOrCreate()
table = spark.read.schema("id int, letter string").csv(f"{root}/{source}")
print(source, sorted(map(tuple, table.collect())))

has_failed = False
for target in targets:
    try:
        table.coalesce(1).write.mode("overwrite").partitionBy("y").json(f"{root}/{target}")
        print(target, sorted(map(tuple, spark.read.json(f"{root}/{target}").collect())))
    except Exception as error:
        print(target, "failed:", *str(getattr(error, "java_exception", error)).split(":")[:1])
        has_failed = True

sys.exit(has_failed)
