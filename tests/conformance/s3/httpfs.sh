#!/bin/sh
# DuckDB's own S3 client: partitioned tables in Parquet, an upload in parts, and reads of ranges.
set -eu

# conda-forge builds the extension itself, so it lacks DuckDB's signature.
if ! duckdb -unsigned -c "LOAD httpfs" 2>/dev/null; then
    echo "httpfs: SKIPPED: no duckdb with the extension httpfs (conda-forge: duckdb-cli, duckdb-extension-httpfs)"
    exit
fi
aws s3 mb s3://httpfs >/dev/null
duckdb -unsigned -bail -csv -noheader >"$1/httpfs" <<END
SET autoinstall_known_extensions = false;
LOAD httpfs;
CREATE SECRET (TYPE s3, KEY_ID '$AWS_ACCESS_KEY_ID', SECRET '$AWS_SECRET_ACCESS_KEY', REGION '$AWS_REGION',
    ENDPOINT '${AWS_ENDPOINT_URL#http://}', URL_STYLE 'path', USE_SSL false);
COPY (SELECT 'day ' || range % 4 AS day, range AS n FROM range(100000)) TO 's3://httpfs/t' (FORMAT parquet, PARTITION_BY day);
SELECT count(*), sum(n) FROM 's3://httpfs/t/*/*.parquet' WHERE day = 'day 3';
-- Parts of 5 MiB.
SET s3_uploader_max_filesize = '10GB';
COPY (SELECT range AS n, md5(range::text) AS digest FROM range(1000000)) TO 's3://httpfs/large.parquet';
SELECT count(*) FROM 's3://httpfs/large.parquet' WHERE digest = md5(n::text);
END
printf '%s\n' true 25000,1250025000 1000000 | diff --strip-trailing-cr - "$1/httpfs"
aws s3 rb --force s3://httpfs >/dev/null
echo "httpfs: as expected"
