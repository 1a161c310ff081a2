#!/usr/bin/env python3
"""Runs the test executables that Cargo has built, then prints the time of each suite and the slowest tests.

    cargo build --tests --message-format=json-render-diagnostics | tests/run.py [ARGUMENT...]

The arguments go to every executable, and a filter that matches no test is an error. Suites run one after another: on few cores
they gain nothing by overlapping, and starve each other's etcd.
"""

import json
import os
import re
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

# These take longest, so they come last and print each result as it arrives.
CLUSTER_SUITES = ("tests/cluster", "tests/nodes")
# The tests of the cluster suite that run last, one at a time.
ALONE = (
    # A busy machine misses their time limits, such as the 2 s that kube-apiserver gives a preemption's review.
    "scheduling::preemption::",
    "plugin::ui::the_web_page_",
    # Each runs many drains at once. Together they load two cores so much that the aggregator's probe of the server times out.
    "plugin::advice::",
    "plugin::drain::",
    "plugin::kubectl::",
    "plugin::prediction::",
    "surge::differential::",
)
TEST_LINE = re.compile(r"^test (\S+)(?: - should panic)? \.\.\. (ok|FAILED) <([\d.]+)s>", re.MULTILINE)
FAILURE = re.compile(r"^---- (\S+) stdout ----\n(.*?)(?=^---- |^failures:)", re.MULTILINE | re.DOTALL)
RESULT_LINE = re.compile(r"^test result: \w+\. (\d+) passed; (\d+) failed", re.MULTILINE)


@dataclass(frozen=True)
class Suite:
    name: str
    executable: str
    directory: Path


@dataclass(frozen=True)
class Pass:
    """One run of a suite's executable."""

    suite: Suite
    skipped: list[str]
    threads: str | None


@dataclass(frozen=True)
class Result:
    suite: Suite
    seconds: float
    succeeded: bool
    output: str

    def count(self) -> int:
        return sum(int(passed) + int(failed) for passed, failed in RESULT_LINE.findall(self.output)[-1:])


def built_suites() -> list[Suite]:
    messages = [json.loads(line) for line in sys.stdin]
    if not any(message["reason"] == "build-finished" and message["success"] for message in messages):
        sys.exit("tests: the build failed")
    suites = []
    for message in messages:
        if message["reason"] == "compiler-artifact" and message["profile"]["test"]:
            directory = Path(message["manifest_path"]).parent
            target = message["target"]
            name = f"{directory.name}/{'unit' if target['kind'] == ['lib'] else target['name']}"
            suites.append(Suite(name, message["executable"], directory))
    return sorted(suites, key=lambda suite: (suite.name in CLUSTER_SUITES, suite.name))


def passes(suite: Suite) -> list[Pass]:
    threads = os.environ.get("RUST_TEST_THREADS")
    if suite.name != "tests/cluster":
        return [Pass(suite, [], threads)]
    listed = subprocess.run([suite.executable, "--list", *sys.argv[1:]], cwd=suite.directory, stdout=subprocess.PIPE, text=True, check=False)
    names = re.findall(r"^(\S+): test$", listed.stdout, re.MULTILINE)
    alone = [name for name in names if name.startswith(ALONE)]
    others = [name for name in names if not name.startswith(ALONE)]
    together = Pass(suite, alone, threads)
    return [together, Pass(suite, others, "1")] if alone else [together]


def run(one: Pass, is_live: bool) -> Result:
    suite = one.suite
    # The test harness reports the time of each test only as an unstable option.
    command = [suite.executable, "-Zunstable-options", "--report-time", *sys.argv[1:], *(f"--skip={name}" for name in one.skipped)]
    environment = {**os.environ, "RUSTC_BOOTSTRAP": "1"}
    if one.threads:
        environment["RUST_TEST_THREADS"] = one.threads
    started, lines = time.monotonic(), []
    with subprocess.Popen(
        command, cwd=suite.directory, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace"
    ) as process:
        for line in process.stdout or ():
            lines.append(line)
            if is_live:
                print(line, end="", flush=True)
    result = Result(suite, time.monotonic() - started, process.returncode == 0, "".join(lines))
    if not is_live and (result.count() or not result.succeeded):
        shown = (line for line in lines if line.strip() and " ... ok <" not in line and " ... ignored" not in line)
        print(f"== {suite.name}\n{''.join(shown)}", flush=True)
    return result


def summary(failure: str) -> str:
    """The end of a failed test's output, where its error is, without the backtrace."""
    lines = [line.strip() for line in re.split("stack backtrace:", failure, flags=re.IGNORECASE)[0].splitlines() if line.strip()]
    return "\n".join(f"    {line[:300]}" for line in lines[-8:])


def report(results: list[Result], seconds: float) -> None:
    print(f"Suites, {seconds:.0f} s in all:")
    for result in sorted(results, key=lambda result: -result.seconds):
        if result.count():
            print(f"{result.seconds:7.1f} s  {result.suite.name}, {result.count()} tests")
    tests = [
        (float(took), outcome, f"{result.suite.name} {name}") for result in results for name, outcome, took in TEST_LINE.findall(result.output)
    ]
    print("Slowest tests:")
    for took, _, name in sorted(tests, reverse=True)[:10]:
        print(f"{took:7.1f} s  {name}")
    # Viewers of long logs may show only the end, so the causes are repeated there.
    for result in results:
        causes = dict(FAILURE.findall(result.output))
        for name, outcome, _ in TEST_LINE.findall(result.output):
            if outcome == "FAILED":
                print(f"FAILED: {result.suite.name} {name}")
                print(summary(causes.get(name, "")))


def main() -> None:
    suites = built_suites()
    started = time.monotonic()
    results = [run(one, len(suites) == 1 or suite.name in CLUSTER_SUITES) for suite in suites for one in passes(suite)]
    report(results, time.monotonic() - started)
    if failed := [result.suite.name for result in results if not result.succeeded]:
        sys.exit(f"tests: failed suites: {', '.join(failed)}")
    if not any(result.count() for result in results):
        sys.exit(f"tests: no test matches {' '.join(sys.argv[1:])}")


if __name__ == "__main__":
    main()
