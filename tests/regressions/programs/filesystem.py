"""filesystem.py s3|hdfs VERB...: the doors of s3fs and hdfs-native, through fsspec. journeys.toml describes the verbs."""

import os
import sys
from pathlib import Path

import fsspec  # type: ignore[import-not-found]

sys.tracebacklimit = 0
if sys.argv[1] == "s3":
    files, data = fsspec.filesystem("s3", endpoint_url=os.environ["AWS_ENDPOINT_URL"]), "data"
else:
    files, data = fsspec.get_filesystem_class("hdfs")(host="cairn"), "/data"

match sys.argv[2:]:
    case ["list", top]:
        for name, details in files.find(f"{data}/{top}", withdirs=True, detail=True).items():
            print(name, details["type"], details["size"])
    case ["cat", name]:
        sys.stdout.buffer.write(files.cat_file(f"{data}/{name}"))
    case ["get", top, local]:
        files.get(f"{data}/{top}", local, recursive=True)
    case ["put", local, top]:
        for path in sorted(Path(local).rglob("*")):
            if path.is_file():
                files.pipe_file(f"{data}/{top}/{path.relative_to(local)}", path.read_bytes())
    case ["move", old, new] if sys.argv[1] == "s3":
        # The `mv` of s3fs fails for each directory that has no key.
        files.copy(f"{data}/{old}", f"{data}/{new}", recursive=True)
        files.rm(f"{data}/{old}", recursive=True)
    case ["rename" | "move", old, new]:
        files.mv(f"{data}/{old}", f"{data}/{new}")
    case ["remove", top]:
        files.rm(f"{data}/{top}", recursive=True)
