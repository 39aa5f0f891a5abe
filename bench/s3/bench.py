#!/usr/bin/env python3
"""Measures an S3 server: a large object, small ones by many clients, and listings.

Usage: bench.py [--seconds N]

Needs wrk. The server and the key are those of the environment, as `cairn s3 key create` prints them. Each line is a
workload with its rate. Several servers are compared by running this on one after the other, on the same machine.
"""

import argparse
import hashlib
import hmac
import http.client
import os
import pathlib
import subprocess
import tempfile
import time
import urllib.parse
from collections.abc import Iterable

BUCKET = "bench"
REGION = os.environ.get("AWS_REGION", "us-east-1")
ENDPOINT = os.environ["AWS_ENDPOINT_URL"]
HOST = urllib.parse.urlsplit(ENDPOINT).netloc
CLIENTS = 64
LARGE_BYTES = 512 << 20
KEYS_PER_PAGE = 1000


def mac(key: bytes, text: str) -> bytes:
    """Returns an HMAC."""
    return hmac.digest(key, text.encode(), "sha256")


class Signer:
    """Signs URLs, so that the measured client has nothing to compute."""

    def __init__(self) -> None:
        self.time = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        self.scope = f"{self.time[:8]}/{REGION}/s3/aws4_request"
        self.key = ("AWS4" + os.environ["AWS_SECRET_ACCESS_KEY"]).encode()
        for part in self.scope.split("/"):
            self.key = mac(self.key, part)

    def sign(self, method: str, path: str, **parameters: str) -> str:
        """Returns the path with a query that is signed."""
        parameters |= {
            "X-Amz-Algorithm": "AWS4-HMAC-SHA256",
            "X-Amz-Credential": f"{os.environ['AWS_ACCESS_KEY_ID']}/{self.scope}",
            "X-Amz-Date": self.time,
            "X-Amz-Expires": "86400",
            "X-Amz-SignedHeaders": "host",
        }
        query = urllib.parse.urlencode(sorted(parameters.items()), quote_via=urllib.parse.quote, safe="")
        canonical = f"{method}\n{path}\n{query}\nhost:{HOST}\n\nhost\nUNSIGNED-PAYLOAD"
        digest = hashlib.sha256(canonical.encode()).hexdigest()
        signature = mac(self.key, f"AWS4-HMAC-SHA256\n{self.time}\n{self.scope}\n{digest}").hex()
        return f"{path}?{query}&X-Amz-Signature={signature}"


def send(method: str, url: str, body: bytes = b"") -> None:
    """Sends one request, and reads the response."""
    connection = http.client.HTTPConnection(HOST)
    connection.request(method, url, body)
    response = connection.getresponse()
    if response.status >= 300:
        raise SystemExit(f"{method} {url}: {response.status} {response.read().decode()}")
    # Into one buffer: fresh memory for a whole object is slower than the servers.
    buffer = bytearray(1 << 20)
    while response.readinto(buffer):
        pass


def large(signer: Signer) -> None:
    """Writes and reads a large object by one client."""
    for method, body in [("PUT", os.urandom(LARGE_BYTES)), ("GET", b"")]:
        began = time.monotonic()
        send(method, signer.sign(method, f"/{BUCKET}/large"), body)
        print(f"{method} 512 MiB: {(LARGE_BYTES >> 20) / (time.monotonic() - began):.0f} MiB/s", flush=True)


def load(what: str, method: str, urls: Iterable[str], seconds: int, clients: int = CLIENTS) -> None:
    """Lets clients send these requests for some time."""
    with tempfile.NamedTemporaryFile("w") as file:
        file.writelines(f"{url}\n" for url in urls)
        file.flush()
        script = pathlib.Path(__file__).with_name("requests.lua")
        # One thread: wrk starts its clock with the last one, and counts what the others have sent until then.
        command = ["wrk", "-t1", f"-c{clients}", f"-d{seconds}s", "-s", script, ENDPOINT, "--", method, file.name]
        output = subprocess.run(command, check=True, capture_output=True, text=True).stdout
        print(f"{what}, {clients} clients: {output.splitlines()[-1]}", flush=True)


def main() -> None:
    """Runs all workloads in a new bucket."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=int, default=10, help="duration of each workload with small objects")
    seconds = parser.parse_args().seconds
    signer = Signer()
    send("PUT", signer.sign("PUT", f"/{BUCKET}"))
    large(signer)
    # More than any server writes in this time.
    written = [f"/{BUCKET}/small/{index:07}" for index in range(seconds * 20_000)]
    load("PUT 4 KiB", "PUT", (signer.sign("PUT", path) for path in written), seconds)
    # wrk has not sent its first request, but only looked at it.
    load("GET 4 KiB", "GET", (signer.sign("GET", path) for path in written[2 : seconds * 500]), seconds)
    pages = [path.rsplit("/", 1)[1] for path in written[: seconds * 400 : 100]]
    listings = (
        signer.sign("GET", f"/{BUCKET}", **{"list-type": "2", "prefix": "small/", "start-after": f"small/{page}"})
        for page in pages
    )
    load(f"list {KEYS_PER_PAGE} keys", "GET", listings, seconds, clients=8)


if __name__ == "__main__":
    main()
