"""pyarrow, whose HDFS file system is libhdfs with Java's client."""

import os
from urllib.parse import urlsplit

import pyarrow as arrow
import pyarrow.dataset as dataset
import pyarrow.fs as filesystems


def main() -> None:
    """Writes a partitioned data set and reads a part of it."""
    address = urlsplit(os.environ["FS"])
    files = filesystems.HadoopFileSystem(address.hostname, address.port or 0, user=os.environ["HADOOP_USER_NAME"])
    table = arrow.table({"id": range(100_000), "part": [i % 3 for i in range(100_000)]})
    dataset.write_dataset(table, "/w/arrow", format="parquet", partitioning=["part"], filesystem=files)
    read = dataset.dataset("/w/arrow", partitioning=["part"], filesystem=files)
    print("rows:", read.count_rows(), "of part 1:", read.to_table(filter=dataset.field("part") == 1).num_rows)
    with files.open_output_stream("/w/arrow/f") as out:
        out.write(b"one")
    with files.open_append_stream("/w/arrow/f") as out:
        out.write(b"two")
    with files.open_input_file("/w/arrow/f") as file:
        print("appended:", file.read())
    files.move("/w/arrow/f", "/w/arrow/g")
    selector = filesystems.FileSelector("/w/arrow", recursive=True)
    print("listing:", sorted(entry.path for entry in files.get_file_info(selector)))
    files.delete_dir("/w/arrow")
    print("deleted:", files.get_file_info("/w/arrow").type)


if __name__ == "__main__":
    main()
