"""DuckDB and Arrow: tables in Parquet."""

import os

import duckdb
import pyarrow
import pyarrow.fs
import pyarrow.parquet
import s3fs

BUCKET = "tables"


def arrow() -> None:
    """Writes a partitioned table, and reads a part of it."""
    endpoint = os.environ["AWS_ENDPOINT_URL"].removeprefix("http://")
    s3 = pyarrow.fs.S3FileSystem(endpoint_override=endpoint, scheme="http", allow_bucket_creation=True)
    s3.create_dir(BUCKET)
    table = pyarrow.table({"day": [number % 4 for number in range(100_000)], "value": range(100_000)})
    pyarrow.parquet.write_to_dataset(table, f"{BUCKET}/arrow", partition_cols=["day"], filesystem=s3)
    read = pyarrow.parquet.read_table(f"{BUCKET}/arrow", filesystem=s3, filters=[("day", "=", 3)])
    assert read.num_rows == 25_000, read.num_rows
    print("arrow: as expected")


def duck() -> None:
    """Queries and writes tables through DuckDB, with s3fs for its files; httpfs.sh tests its own client."""
    database = duckdb.connect(config={"autoinstall_known_extensions": "false"})
    database.register_filesystem(s3fs.S3FileSystem(endpoint_url=os.environ["AWS_ENDPOINT_URL"]))
    total = database.execute(f"SELECT sum(value) FROM 's3://{BUCKET}/arrow/*/*.parquet'").fetchone()
    assert total == (sum(range(100_000)),), total
    database.execute(f"COPY (SELECT range AS n FROM range(1000000)) TO 's3://{BUCKET}/duck.parquet'")
    assert database.execute(f"SELECT count(*), max(n) FROM 's3://{BUCKET}/duck.parquet'").fetchone() == (1_000_000, 999_999)
    print("duckdb: as expected")


arrow()
duck()
s3fs.S3FileSystem(endpoint_url=os.environ["AWS_ENDPOINT_URL"]).rm(BUCKET, recursive=True)
