#!/usr/bin/env python3
"""Fails if a crate in our public signatures has another major version than the table in compatibility.md promises.

It compares that table with Cargo.lock, with the last release's Cargo.lock, and with the updater's ignore list. It compiles nothing.
"""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PAGE = "docs/reference/compatibility.md"
UPDATER = ".github/dependabot.yml"
LIBRARIES = ("drydock-client", "drydock-proto", "drydock-machinery", "drydock-storage")


def read(path: str, commit: str | None = None) -> str:
    if commit is None:
        return (ROOT / path).read_text()
    shown = subprocess.run(["git", "-C", ROOT, "show", f"{commit}:{path}"], stdout=subprocess.PIPE, text=True, check=False)
    if shown.returncode:
        sys.exit(f"api: this clone lacks {commit}: run git fetch --unshallow")
    return shown.stdout


def major(version: str) -> str:
    """As for Cargo, 0.29 and 0.30 are different major versions."""
    first, second, *_ = version.split(".")
    return f"0.{second}" if first == "0" else first


def next_major(version: str) -> str:
    prefix, dot, last = version.rpartition(".")
    return f"{prefix}{dot}{int(last) + 1}"


def locked(lock: str) -> set[tuple[str, str]]:
    """The direct dependencies of our libraries, each with its major version. Other packages may use another version."""
    packages = re.findall(r'^name = "(.+)"\nversion = "(.+)"\n((?:.+\n)*)', lock, re.MULTILINE)
    versions = {name: version for name, version, _ in packages}
    # A dependency names its version only if the file has several.
    return {
        (crate, major(version or versions[crate]))
        for name, _, rest in packages
        if name in LIBRARIES
        for crate, version in re.findall(r'^ "([\w-]+) ?([^ "]*)', rest, re.MULTILINE)
    }


def kubernetes_features(manifest: str) -> list[str]:
    return re.findall(r'^k8s-openapi = .*"(v1_\d+|latest|earliest)"', manifest, re.MULTILINE)


def faults() -> Iterator[str]:
    page = read(PAGE)
    promised = dict(re.findall(r"^\| `([\w-]+)` \| ([\d.]+) \|$", page, re.MULTILINE))
    if not promised:
        yield f"{PAGE} has no table of crates"
    commit, release = read("tests/releases/commits").splitlines()[-1].split()
    current, released = locked(read("Cargo.lock")), locked(read("Cargo.lock", commit))
    for crate, version in promised.items():
        if (found := sorted(one for name, one in current if name == crate)) != [version]:
            yield f"{PAGE} promises {crate} {version}, but Cargo.lock has {' and '.join(found) or 'none'}"
        # A crate may be new in our signatures.
        if (found := sorted(one for name, one in released if name == crate)) not in ([], [version]):
            yield f"{PAGE} promises {crate} {version}, but release {release} has {' and '.join(found)}"

    ignored = set(re.findall(r"^  - (\{dependency-name: [\w-]+, versions: .*)$", read(UPDATER), re.MULTILINE))
    wanted = {f'{{dependency-name: {crate}, versions: [">= {next_major(version)}"]}}' for crate, version in promised.items()}
    yield from (f"{UPDATER} must ignore {rule}" for rule in sorted(wanted - ignored))
    yield from (f"{UPDATER} ignores {rule}, which does not follow from {PAGE}" for rule in sorted(ignored - wanted))

    feature = re.findall(r"`(v1_\d+)`", page)
    for source, manifest in (("Cargo.toml", read("Cargo.toml")), (f"release {release}", read("Cargo.toml", commit))):
        if (found := kubernetes_features(manifest)) != feature:
            yield f"{PAGE} promises the feature {feature} of k8s-openapi, but {source} has {found}"


if __name__ == "__main__":
    sys.exit("\n".join(f"api: {fault}" for fault in faults()) or None)
