#!/usr/bin/env python3
"""Measures S3 servers side by side: a large object, small ones by many clients, and listings.

Needs wrk. The servers take turns in each workload, because the speed of a machine changes within minutes. A line has
the median rate of each server, with its range and its ratio to the first one. Each server keeps a bucket bench-NUMBER.
"""

import argparse
import hashlib
import hmac
import http.client
import json
import os
import pathlib
import statistics
import subprocess
import tempfile
import time
import urllib.parse
from collections.abc import Callable, Iterable
from functools import partial

BUCKET = f"bench-{time.time_ns()}"
CLIENTS = 64
LISTING_CLIENTS = 8
LARGE_MIB = 512
KEYS_PER_PAGE = 1000
# Number of small objects that are read and listed.
STORED_KEYS = 3000
# More than any server writes, so that each write has a new key.
MAX_WRITES_PER_SECOND = 20_000

# One round of a workload on one system. Returns its rates by the names of their lines.
Round = Callable[[], dict[str, float]]


def mac(key: bytes, text: str) -> bytes:
    """Returns an HMAC."""
    return hmac.digest(key, text.encode(), "sha256")


class Server:
    """An S3 server. URLs are signed beforehand, so that the measured client has nothing to compute."""

    def __init__(self, key_file: pathlib.Path) -> None:
        key = json.loads(key_file.read_bytes())
        self.name = key_file.stem
        self.endpoint = key["endpoint_url"]
        self.host = urllib.parse.urlsplit(self.endpoint).netloc
        self.time = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        self.scope = f"{self.time[:8]}/{key['region']}/s3/aws4_request"
        self.credential = f"{key['access_key_id']}/{self.scope}"
        self.signing_key = ("AWS4" + key["secret_access_key"]).encode()
        for part in self.scope.split("/"):
            self.signing_key = mac(self.signing_key, part)

    def sign(self, method: str, key: str, **parameters: str) -> str:
        """Returns the path of an object, or of the bucket, with a query that is signed."""
        path = f"/{BUCKET}/{key}".rstrip("/")
        parameters |= {
            "X-Amz-Algorithm": "AWS4-HMAC-SHA256",
            "X-Amz-Credential": self.credential,
            "X-Amz-Date": self.time,
            "X-Amz-Expires": "86400",
            "X-Amz-SignedHeaders": "host",
        }
        query = urllib.parse.urlencode(sorted(parameters.items()), quote_via=urllib.parse.quote, safe="")
        canonical = f"{method}\n{path}\n{query}\nhost:{self.host}\n\nhost\nUNSIGNED-PAYLOAD"
        digest = hashlib.sha256(canonical.encode()).hexdigest()
        signature = mac(self.signing_key, f"AWS4-HMAC-SHA256\n{self.time}\n{self.scope}\n{digest}").hex()
        return f"{path}?{query}&X-Amz-Signature={signature}"

    def send(self, method: str, key: str, body: bytes = b"") -> float:
        """Sends one request, and reads the response. Returns the seconds that this took."""
        began = time.monotonic()
        connection = http.client.HTTPConnection(self.host)
        connection.request(method, self.sign(method, key), body)
        response = connection.getresponse()
        if response.status >= 300:
            raise SystemExit(f"{self.name}: {method} {key}: {response.status} {response.read().decode()}")
        # Into one buffer: fresh memory for a whole object is slower than the servers.
        buffer = bytearray(1 << 20)
        while response.readinto(buffer):
            pass
        connection.close()
        return time.monotonic() - began

    def load(self, method: str, urls: Iterable[str], seconds: int, clients: int) -> float:
        """Lets clients send these requests for some time. Returns the requests per second."""
        with tempfile.NamedTemporaryFile("w") as file:
            file.writelines(f"{url}\n" for url in urls)
            file.flush()
            script = pathlib.Path(__file__).with_name("requests.lua")
            # One thread: wrk starts its clock with the last one, and counts what the others have sent until then.
            options = ["-t1", f"-c{clients}", f"-d{seconds}s", "--timeout", "1m", "-s", str(script)]
            output = subprocess.check_output(["wrk", *options, self.endpoint, "--", method, file.name], text=True)
        rate, failed = output.splitlines()[-1].split()
        if int(failed):
            raise SystemExit(f"{self.name}: {failed} requests failed:\n{output}")
        return float(rate)


def small_objects(server: Server, seconds: int) -> dict[str, float]:
    """Writes new objects of 4 KiB, and reads and lists the stored ones."""
    prefix = time.time_ns()
    writes = (server.sign("PUT", f"{prefix}/{index:07}") for index in range(seconds * MAX_WRITES_PER_SECOND))
    reads = (server.sign("GET", f"stored/{index:07}") for index in range(STORED_KEYS))
    listings = (
        server.sign("GET", "", **{"list-type": "2", "prefix": "stored/", "start-after": f"stored/{index:07}"})
        for index in range(0, STORED_KEYS - KEYS_PER_PAGE, 100)
    )
    return {
        f"write 4 KiB, {CLIENTS} clients, per second": server.load("PUT", writes, seconds, CLIENTS),
        f"read 4 KiB, {CLIENTS} clients, per second": server.load("GET", reads, seconds, CLIENTS),
        f"list, {LISTING_CLIENTS} clients, keys per second": KEYS_PER_PAGE
        * server.load("GET", listings, seconds, LISTING_CLIENTS),
    }


def large_rates(write_mib_per_second: float, read_mib_per_second: float) -> dict[str, float]:
    """Names the rates of a large object."""
    return {"write a large object, MiB/s": write_mib_per_second, "read a large object, MiB/s": read_mib_per_second}


def large_object(server: Server, content: bytes) -> dict[str, float]:
    """Writes and reads a large object by one client."""
    rates = large_rates(LARGE_MIB / server.send("PUT", "large", content), LARGE_MIB / server.send("GET", "large"))
    server.send("DELETE", "large")
    return rates


def large_file(config: pathlib.Path) -> dict[str, float]:
    """Does the same through the client library."""
    command = [os.environ.get("CAIRN", "cairn"), "bench", "data", "--size", f"{LARGE_MIB}M", "--json"]
    lines = json.loads(subprocess.check_output(command, env=os.environ | {"CAIRN_CONFIG": str(config)}))
    rates = {line["operation"]: line["bytes_per_second"] / (1 << 20) for line in lines}
    return large_rates(rates["write"], rates["read"])


def repeat_large(run: Round, seconds: float) -> dict[str, float]:
    """Repeats a workload with a large object until each of its lines has taken this long. Returns the mean rates."""
    results = [run()]
    while min(sum(LARGE_MIB / result[line] for result in results) for line in results[0]) < seconds:
        results.append(run())
    return {line: statistics.harmonic_mean([result[line] for result in results]) for line in results[0]}


def compare(systems: dict[str, Round], rounds: int) -> None:
    """Lets the systems take turns, and prints their rates."""
    names = list(systems)
    results: dict[str, list[dict[str, float]]] = {name: [] for name in names}
    for number in range(rounds):
        first = number % len(names)
        for name in names[first:] + names[:first]:
            # No system pays for the unwritten data of another one on this machine.
            os.sync()
            results[name].append(systems[name]())
    for line in results[names[0]][0]:
        print(line)
        reference = statistics.median(result[line] for result in results[names[0]])
        for name in names:
            rates = [result[line] for result in results[name]]
            median, spread = statistics.median(rates), f"({min(rates):.0f} to {max(rates):.0f})"
            print(f"  {median:8.0f} {spread:20} {median / reference:5.2f}  {name}", flush=True)


def main() -> None:
    """Runs all workloads in a new bucket."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("keys", nargs="+", type=pathlib.Path, help="files as `cairn s3 key create --json` prints them")
    parser.add_argument(
        "--library",
        action="append",
        default=[],
        type=pathlib.Path,
        metavar="CONFIG",
        help="also measure the client library on this cluster, with the program $CAIRN or cairn",
    )
    parser.add_argument("--seconds", type=int, default=5, help="of a line: in each round, or in all for large objects")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--only", choices=["small", "large"])
    args = parser.parse_args()
    servers = [Server(key_file) for key_file in args.keys]
    for server in servers:
        server.send("PUT", "")
    if args.only != "large":
        for server in servers:
            for index in range(STORED_KEYS):
                server.send("PUT", f"stored/{index:07}", bytes(4096))
        compare({server.name: partial(small_objects, server, args.seconds) for server in servers}, args.rounds)
    if args.only != "small":
        content = os.urandom(LARGE_MIB << 20)
        systems: dict[str, Round] = {server.name: partial(large_object, server, content) for server in servers}
        systems |= {f"client library, {config}": partial(large_file, config) for config in args.library}
        seconds = args.seconds / args.rounds
        compare({name: partial(repeat_large, run, seconds) for name, run in systems.items()}, args.rounds)


if __name__ == "__main__":
    main()
