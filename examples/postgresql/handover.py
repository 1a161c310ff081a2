"""Moves Patroni's leadership away from the pod POD_NAME, while PgBouncer holds the clients' queries.

Exits with 0 if that pod does not lead afterwards. It may run again at any point.
"""

import base64
import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import time
import urllib.request

POD_NAME, POD_IP = os.environ["POD_NAME"], os.environ["POD_IP"]
USER, PASSWORD = "handover", os.environ["HANDOVER_PASSWORD"]
# A NetworkPolicy can refuse a new pod's connections for some seconds. Until then, a refusal says nothing about PgBouncer.
ADMITTED_AT = time.monotonic() + 10
# A webhook may give every pod HTTP_PROXY, and Python ignores CIDRs in NO_PROXY. That proxy must not get the password.
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))
stopping = False


class NotYet(Exception):
    """A step failed, and may succeed later."""


def log(message: object) -> None:
    print(time.strftime("%T"), message, flush=True)


def patroni(path: str, body: dict[str, str] | None = None, host: str = POD_IP) -> bytes:
    credentials = base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()
    data = json.dumps(body).encode() if body else None
    request = urllib.request.Request(f"http://{host}:8008{path}", data, {"Authorization": f"Basic {credentials}"})
    try:
        with DIRECT.open(request, timeout=30) as response:
            return bytes(response.read())
    except OSError as error:
        raise NotYet(f"Patroni's {path}: {error}") from error


def psql(pool: str, database: str, command: str) -> str:
    arguments = ["psql", "-XAtw", "-h", pool, "-U", USER, "-d", database, "-c", command]
    try:
        result = subprocess.run(arguments, env=os.environ | {"PGPASSWORD": PASSWORD}, capture_output=True, text=True, timeout=4, check=False)
    except subprocess.TimeoutExpired as error:
        raise NotYet(f"{command} on {pool} timed out") from error
    if result.returncode:
        raise NotYet(f"{command} on {pool}: {result.stderr.strip()}")
    return result.stdout.strip()


def admin(pool: str, command: str) -> bool:
    """Returns False if this PgBouncer does not listen, and so has no clients."""
    try:
        psql(pool, "pgbouncer", command)
    except NotYet as error:
        if "Connection refused" in str(error) and time.monotonic() > ADMITTED_AT:
            return False
        if "is not paused" not in str(error):
            raise
    return True


def find_pools() -> list[str]:
    try:
        return socket.gethostbyname_ex("pgbouncer-replicas")[2]
    except OSError as error:
        raise NotYet(f"the addresses of PgBouncer: {error}") from error


def resume(pools: list[str]) -> None:
    """A pause outlasts the connection that asked for it, so one failure must not skip the other replicas."""
    errors = []
    for pool in pools:
        try:
            admin(pool, "RESUME app")
        except NotYet as error:
            errors.append(str(error))
    if errors:
        raise NotYet("; ".join(errors))


def wait_for_leader(pools: list[str], stale_address: str | None) -> None:
    """Patroni reports success before the Service has changed, and each node learns of the change at its own time."""
    deadline = time.monotonic() + 30
    for pool in pools:
        while time.monotonic() < deadline:
            with contextlib.suppress(NotYet):
                if not admin(pool, "RECONNECT probe"):
                    break
                address = psql(pool, "probe", "SELECT host(inet_server_addr()) WHERE NOT pg_is_in_recovery()")
                if address and address != stale_address:
                    break
            time.sleep(0.1)


def hand_over() -> None:
    pools = find_pools()
    # An earlier attempt may have died during its pause, even after its switchover.
    resume(pools)
    try:
        cluster = patroni("/cluster")
    except NotYet:
        # A standby that is down must not block its own eviction.
        cluster = patroni("/cluster", host="postgres-leader")
    members = json.loads(cluster)["members"]
    leader = next((member["name"] for member in members if member["role"] == "leader"), None)
    if leader is None:
        raise NotYet("there is no leader")
    if leader != POD_NAME:
        log(f"{leader} leads")
        return
    # A member is Ready some seconds before it can lead. One that shuts down has the tag nosync.
    # A healthy standby is "streaming" since Patroni 3.0.4, and "running" in older releases.
    standbys = [
        member["name"]
        for member in members
        if member["role"] == "sync_standby" and member["state"] in ("streaming", "running") and not member.get("tags", {}).get("nosync")
    ]
    if not standbys:
        raise NotYet("there is no synchronous standby")

    try:
        log(f"pausing {', '.join(pools)}")
        # PAUSE waits for open transactions. If one is long, this times out, and the clients continue until the next attempt.
        paused = [pool for pool in pools if admin(pool, "PAUSE app")]
        stale_address = None
        try:
            log(patroni("/switchover", {"leader": POD_NAME, "candidate": standbys[0]}).decode())
            stale_address = POD_IP
        finally:
            wait_for_leader(paused, stale_address)
    finally:
        resume(pools)
        log("resumed")


def stop(*_: object) -> None:
    """Lets the current attempt finish: clients that resume in the middle of a switchover fail."""
    global stopping
    stopping = True


def main() -> None:
    signal.signal(signal.SIGTERM, stop)
    deadline = time.monotonic() + 90
    while True:
        try:
            return hand_over()
        except NotYet as error:
            log(error)
        time.sleep(2)
        if stopping or time.monotonic() > deadline:
            sys.exit(f"{POD_NAME} has not handed over")


if __name__ == "__main__":
    main()
