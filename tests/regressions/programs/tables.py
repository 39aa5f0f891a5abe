"""tables.py write|read LOCATION: a partitioned Parquet table in pandas, on a mount or at an s3:// address."""

import os
import sys

import pandas  # type: ignore[import-untyped]

sys.tracebacklimit = 0
verb, location = sys.argv[1:]
# With these options pandas uses s3fs. Without them, Arrow would look the bucket up at Amazon.
options = {"endpoint_url": os.environ["AWS_ENDPOINT_URL"]} if location.startswith("s3://") else None

if verb == "write":
    table = pandas.DataFrame({"year": [2020, 2020, 2021], "amount": [1, 2, 3]})
    table.to_parquet(
        location,
        partition_cols=["year"],
        storage_options=options,
        basename_template="part-{i}.parquet",
        existing_data_behavior="delete_matching",
    )
else:
    print(pandas.read_parquet(location, storage_options=options).to_csv())

# Arrow's threads sometimes abort the process while the interpreter shuts down.
sys.stdout.flush()
os._exit(0)
