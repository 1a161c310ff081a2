#!/usr/bin/env python3
"""Runs the test executables that Cargo has built, then prints the time of each suite and the slowest tests.

    cargo build --tests --message-format=json-render-diagnostics | tests/run.py [--tier=quick|rest] [ARGUMENT...]

The tier `quick` has the tests in quick.txt. `rest` has all others.

The arguments go to every executable, and a filter that matches no test is an error. Suites run one after another: on few cores
they gain nothing by overlapping, and starve each other's etcd.

No test is retried. The logs of one that fails are kept, and their ends are printed.
"""

import argparse
import json
import os
import re
import subprocess
import sys
import time
from dataclasses import dataclass
from fnmatch import fnmatch
from pathlib import Path

from logs import Logs, remove_expired

# These take longest, so they come last and print each result as it arrives.
CLUSTER_SUITES = ("tests/cluster", "tests/nodes")
# These tests of the cluster suite run after the others. Each group needs one control plane and has a process of its own, so that no
# other control plane runs beside it. A test belongs to the first group that has the start of its name.
#
# Two groups run one test at a time. A busy machine misses their time limits, such as the 2 s that kube-apiserver gives a preemption's
# review. Or each runs many drains at once: together they load two cores so much that the aggregator's probe of the server times out.
GROUPS: tuple[tuple[str | None, tuple[str, ...]], ...] = (
    ("1", ("hand_over::", "scheduling::preemption::")),
    (
        "1",
        (
            "hooks::midway::under_a_deadline_",
            "maintenance::defaults::",
            "plugin::advice::",
            "plugin::drain::",
            "plugin::kubectl::",
            "plugin::prediction::",
            "plugin::ui::the_web_page_",
        ),
    ),
    (None, ("surge::",)),
)
TEST_LINE = re.compile(r"^test (\S+)(?: - should panic)? \.\.\. (ok|FAILED) <([\d.]+)s>", re.MULTILINE)
FAILURE = re.compile(r"^---- (\S+) stdout ----\n(.*?)(?=^---- |^failures:)", re.MULTILINE | re.DOTALL)
# What drydock_tests::skip writes, possibly in the middle of another test's line.
SKIP_LINE = re.compile(r"skipped: (\S+): (.*)\n")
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
    # The exact names of its tests.
    tests: list[str]
    # Replaces RUST_TEST_THREADS.
    threads: str | None


@dataclass(frozen=True)
class Result:
    suite: Suite
    seconds: float
    succeeded: bool
    output: str
    # The reason of each test that could not run here. The test harness counts these as passed.
    skipped: dict[str, str]
    # The ends of the logs of its failed tests.
    log_ends: str
    log_directory: Path

    def count(self) -> int:
        return sum(int(passed) + int(failed) for passed, failed in RESULT_LINE.findall(self.output)[-1:])

    def failures(self) -> int:
        return sum(int(failed) for _, failed in RESULT_LINE.findall(self.output)[-1:])


def built_suites() -> list[Suite]:
    messages = [json.loads(line) for line in sys.stdin]
    # The input may be that of several builds.
    if {message["success"] for message in messages if message["reason"] == "build-finished"} != {True}:
        sys.exit("tests: the build failed")
    suites = []
    for message in messages:
        if message["reason"] == "compiler-artifact" and message["profile"]["test"]:
            directory = Path(message["manifest_path"]).parent
            target = message["target"]
            name = f"{directory.name}/{'unit' if target['kind'] == ['lib'] else target['name']}"
            suites.append(Suite(name, message["executable"], directory))
    return sorted(suites, key=lambda suite: (suite.name in CLUSTER_SUITES, suite.name))


def listed(suite: Suite, arguments: list[str]) -> list[str]:
    command = [suite.executable, "--list", *arguments]
    output = subprocess.run(command, cwd=suite.directory, stdout=subprocess.PIPE, text=True, check=True).stdout
    return re.findall(r"^(\S+): test$", output, re.MULTILINE)


def quick_tests(suites: list[Suite]) -> set[tuple[Suite, str]]:
    """The tests that quick.txt names. A line that names none is an error, so that a renamed test does not leave the tier unnoticed."""
    tests = [(suite, name) for suite in suites for name in listed(suite, [])]
    quick = set()
    for line in Path(__file__).with_name("quick.txt").read_text().splitlines():
        if line and not line.startswith("#"):
            pattern, _, prefix = line.partition(" ")
            named = {(suite, name) for suite, name in tests if fnmatch(suite.name, pattern) and name.startswith(prefix)}
            if not named:
                sys.exit(f"tests: no test matches this line of tests/quick.txt: {line}")
            quick |= named
    return quick


def selected(suites: list[Suite], tier: str | None, arguments: list[str]) -> dict[Suite, list[str]]:
    quick = quick_tests(suites) if tier else set()

    def is_in_tier(suite: Suite, name: str) -> bool:
        return ((suite, name) in quick) == (tier == "quick")

    return {suite: [name for name in listed(suite, arguments) if is_in_tier(suite, name)] for suite in suites}


def passes(suite: Suite, names: list[str]) -> list[Pass]:
    groups = []
    for threads, prefixes in GROUPS if suite.name == "tests/cluster" else ():
        groups.append(Pass(suite, [name for name in names if name.startswith(prefixes)], threads))
        names = [name for name in names if not name.startswith(prefixes)]
    return [one for one in (Pass(suite, names, None), *groups) if one.tests]


def run(one: Pass, arguments: list[str], is_live: bool) -> Result:
    suite = one.suite
    # The test harness reports the time of each test only as an unstable option.
    command = [suite.executable, "-Zunstable-options", "--report-time", *arguments, "--exact", *one.tests]
    environment = {**os.environ, "RUSTC_BOOTSTRAP": "1"}
    if one.threads:
        environment["RUST_TEST_THREADS"] = one.threads
    started, lines, ends = time.monotonic(), [], {}
    with subprocess.Popen(
        command, cwd=suite.directory, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace"
    ) as process:
        logs = Logs(suite.name, process.pid)
        for line in process.stdout or ():
            lines.append(line)
            if is_live:
                print(line, end="", flush=True)
            # At once: the next tests write to the same logs.
            if (test := TEST_LINE.match(line)) and test[2] == "FAILED":
                ends[test[1]] = logs.keep(test[1], float(test[3]))
    output, seconds, succeeded = "".join(lines), time.monotonic() - started, process.returncode == 0
    # The executable has crashed, or other output has split the line of a failure.
    if not succeeded and [int(failed) for _, failed in RESULT_LINE.findall(output)[-1:]] != [len(ends)]:
        ends["at its exit"] = logs.keep(None, 10)
    log_ends = "".join(f"LOGS: {suite.name} {name}\n{end}" for name, end in ends.items() if end)
    if not succeeded:
        logs.keep_output(output + log_ends)
    result = Result(suite, seconds, succeeded, SKIP_LINE.sub("", output), dict(SKIP_LINE.findall(output)), log_ends, logs.directory)
    if not is_live and (result.count() or not result.succeeded):
        shown = (line for line in lines if line.strip() and " ... ok <" not in line and " ... ignored" not in line)
        print(f"== {suite.name}\n{''.join(shown)}", flush=True)
    return result


def summary(failure: str) -> str:
    """The end of a failed test's output, where its error is, without the backtrace."""
    lines = [line.strip() for line in re.split("stack backtrace:", failure, flags=re.IGNORECASE)[0].splitlines() if line.strip()]
    return "\n".join(f"    {line[:300]}" for line in lines[-8:])


def report(results: list[Result], seconds: float) -> None:
    print("".join(result.log_ends for result in results), end="")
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
    for result in results:
        for name, reason in result.skipped.items():
            print(f"SKIPPED: {result.suite.name} {name}: {reason}")
    # Viewers of long logs may show only the end, so the causes are repeated there.
    for result in results:
        causes = dict(FAILURE.findall(result.output))
        for name, outcome, _ in TEST_LINE.findall(result.output):
            if outcome == "FAILED":
                print(f"FAILED: {result.suite.name} {name}")
                print(summary(causes.get(name, "")))
        if not result.succeeded:
            print(f"The output and the logs of {result.suite.name} are kept in {result.log_directory}")
    failed = sum(result.failures() for result in results)
    skipped = sum(len(result.skipped) for result in results)
    counts = f"{sum(result.count() for result in results) - failed - skipped} passed, {failed} failed, {skipped} skipped"
    print(counts, flush=True)
    # .ci/phases.sh adds them up.
    if path := os.environ.get("DRYDOCK_TEST_COUNTS"):
        with open(path, "a") as file:
            print(counts, file=file)


def main() -> None:
    parser = argparse.ArgumentParser(allow_abbrev=False)
    parser.add_argument("--tier", choices=["quick", "rest"])
    options, arguments = parser.parse_known_args()
    suites = built_suites()
    remove_expired()
    started = time.monotonic()
    results = [
        # A filter that is a whole name would select its test in every pass.
        run(one, [argument for argument in arguments if argument not in names], len(suites) == 1 or suite.name in CLUSTER_SUITES)
        for suite, names in selected(suites, options.tier, arguments).items()
        for one in passes(suite, names)
    ]
    report(results, time.monotonic() - started)
    if failed := sorted({result.suite.name for result in results if not result.succeeded}):
        sys.exit(f"tests: failed suites: {', '.join(failed)}")
    if not any(result.count() for result in results):
        sys.exit(f"tests: no test matches {' '.join(arguments)}")


if __name__ == "__main__":
    main()
