"""A mock of systemd's PID 1, for the real systemd-logind on the private bus of one test node. hosts.sh starts it.

    systemd.py BUS-ADDRESS NODE COMMAND...

When logind starts a shutdown target, the mock runs COMMAND with `reboot` or `off` appended. Nothing else here can stop anything.
While the file NODE.masked exists, the targets are masked, and logind rejects a shutdown.
"""

import logging
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from jeepney import (
    DBusAddress,
    HeaderFields,
    MessageType,
    new_error,
    new_method_return,
    new_signal,
)
from jeepney.bus_messages import message_bus
from jeepney.io.blocking import open_dbus_connection

NAME = "org.freedesktop.systemd1"
MANAGER = DBusAddress("/org/freedesktop/systemd1", interface=f"{NAME}.Manager")
SYSINIT = f"{MANAGER.object_path}/unit/sysinit_2etarget"
JOB = f"{MANAGER.object_path}/job/1"
TARGETS = {"reboot.target": "reboot", "poweroff.target": "off"}
# The version of Ubuntu 22.04, about which the agent warns.
VERSION = "249.11-0ubuntu3"

log = logging.getLogger("systemd")


class Systemd:
    """The calls that logind and the node agent make to PID 1."""

    def __init__(self, address: str, node: str, command: list[str]) -> None:
        self.bus = open_dbus_connection(address)
        self.masked = Path(f"{node}.masked")
        self.command = command
        self.userspace_start = time.monotonic_ns() // 1000

    def serve(self) -> None:
        self.bus.send(message_bus.RequestName(NAME))
        while True:
            message = self.bus.receive()
            if message.header.message_type == MessageType.method_call:
                self.respond(message)

    def respond(self, call: Any) -> None:
        method, path = (call.header.fields[field] for field in (HeaderFields.member, HeaderFields.path))
        match method, call.body:
            case "Subscribe", ():
                self.bus.send(new_method_return(call))
            case "Get", (MANAGER.interface, "Version"):
                self.send_property(call, "s", VERSION)
            case "Get", (interface, "LoadState") if interface == f"{NAME}.Unit":
                self.send_property(call, "s", "masked" if self.masked.exists() else "loaded")
            case "Get", (interface, "ActiveEnterTimestampMonotonic") if (interface, path) == (f"{NAME}.Unit", SYSINIT):
                self.send_property(call, "t", self.userspace_start)
            case "StartUnit", (target, _) if target in TARGETS:
                log.info("starting %s", target)
                self.bus.send(new_method_return(call, "o", (JOB,)))
                subprocess.run([*self.command, TARGETS[target]], check=True)
                self.userspace_start = time.monotonic_ns() // 1000
                # logind outlasts the node. The end of the job returns it to the state that it has after a boot.
                self.bus.send(new_signal(MANAGER, "JobRemoved", "uoss", (1, JOB, target, "done")))
            case _:
                log.info("unknown call %s%s", method, call.body)
                self.bus.send(new_error(call, "org.freedesktop.DBus.Error.UnknownMethod", "s", (f"The mock has no {method}",)))

    def send_property(self, call: Any, signature: str, value: str | int) -> None:
        self.bus.send(new_method_return(call, "v", ((signature, value),)))


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    Systemd(sys.argv[1], sys.argv[2], sys.argv[3:]).serve()
