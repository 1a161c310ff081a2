"""writer.py DSN: inserts 20 rows a second until SIGTERM, then looks for every acknowledged row and prints the counts.

Each write has its own connection, a timeout of 15 s and no retry, and starts whether or not earlier ones have finished.
"""

import signal
import sys
import threading
import time

import psycopg2

TIMEOUT = 15
dsn = sys.argv[1]
acknowledged: dict[int, float] = {}


def execute(statement: str) -> list[tuple[int]]:
    connection = psycopg2.connect(dsn, connect_timeout=TIMEOUT)
    try:
        connection.autocommit = True
        cursor = connection.cursor()
        cursor.execute(statement)
        return list(cursor.fetchall()) if cursor.description else []
    finally:
        connection.close()


def write(number: int) -> None:
    start = time.monotonic()
    try:
        execute(f"INSERT INTO writes VALUES ({number})")
    except psycopg2.Error as error:
        print(time.strftime("%T"), number, " ".join(str(error).split()), file=sys.stderr)
    else:
        acknowledged[number] = time.monotonic() - start


def main() -> None:
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    execute("DROP TABLE IF EXISTS writes; CREATE TABLE writes (number int PRIMARY KEY)")
    print("writing", file=sys.stderr)
    start = time.monotonic()
    writes: list[threading.Thread] = []
    while not signal.sigtimedwait([signal.SIGTERM], max(0, start + len(writes) / 20 - time.monotonic())):
        writes.append(threading.Thread(target=write, args=[len(writes)], daemon=True))
        writes[-1].start()
    deadline = time.monotonic() + TIMEOUT
    for thread in writes:
        thread.join(max(0, deadline - time.monotonic()))

    seconds = dict(acknowledged)
    stored = {number for (number,) in execute("SELECT number FROM writes")}
    in_time = [took for took in seconds.values() if took <= TIMEOUT]
    print(f"{len(writes) - len(in_time)} of {len(writes)} failed, {len(seconds.keys() - stored)} lost, slowest {max(in_time, default=0):.1f} s")


main()
