"""The door of boto3, with the loops that its users write. journeys.toml describes the verbs."""

import os
import sys
from pathlib import Path

import boto3  # type: ignore[import-not-found]

sys.tracebacklimit = 0
bucket = boto3.resource("s3", endpoint_url=os.environ["AWS_ENDPOINT_URL"]).Bucket("data")


def rename(old: str, new: str) -> None:
    bucket.Object(new).copy_from(CopySource={"Bucket": bucket.name, "Key": old})
    bucket.Object(old).delete()


match sys.argv[1:]:
    case ["list", top]:
        for item in bucket.objects.filter(Prefix=f"{top}/"):
            print(item.key, item.size)
    case ["cat", key]:
        sys.stdout.buffer.write(bucket.Object(key).get()["Body"].read())
    case ["get", top, local]:
        for item in bucket.objects.filter(Prefix=f"{top}/"):
            name = local + item.key.removeprefix(top)
            os.makedirs(os.path.dirname(name), exist_ok=True)
            with open(name, "wb") as file:
                file.write(item.get()["Body"].read())
    case ["put", local, top]:
        for path in sorted(Path(local).rglob("*")):
            if path.is_file():
                bucket.upload_file(str(path), f"{top}/{path.relative_to(local)}")
    case ["rename", old, new]:
        rename(old, new)
    case ["move", old, new]:
        for item in bucket.objects.filter(Prefix=f"{old}/"):
            rename(item.key, new + item.key.removeprefix(old))
    case ["remove", top]:
        answers = bucket.objects.filter(Prefix=f"{top}/").delete()
        if errors := [f"{error['Key']}: {error['Code']}" for answer in answers for error in answer.get("Errors", [])]:
            sys.exit("\n".join(errors))
