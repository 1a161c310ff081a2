"""A stand-in for systemd-logind on the private bus of one test node. hosts.sh starts it.

    logind.py BUS-ADDRESS DELAY-SECONDS COMMAND...

A shutdown waits for the delay inhibitors, and then runs COMMAND with `reboot` or `off` appended. Nothing else here can stop anything.
"""

import logging
import os
import select
import subprocess
import sys
import time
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

NAME = "org.freedesktop.login1"
MANAGER = DBusAddress("/org/freedesktop/login1", interface=f"{NAME}.Manager")
PROPERTIES = "org.freedesktop.DBus.Properties"
POLL_SECONDS = 0.1

log = logging.getLogger("logind")


class Logind:
    """The part of org.freedesktop.login1.Manager that shuts a machine down."""

    def __init__(self, address: str, delay_seconds: int, command: list[str]) -> None:
        self.bus = open_dbus_connection(address, enable_fds=True)
        self.delay_seconds = delay_seconds
        self.command = command
        # The read ends of pipes. An inhibitor lasts until every copy of its write end is closed.
        self.inhibitors: dict[int, tuple[str, ...]] = {}
        self.shutdown: str | None = None
        self.deadline = 0.0

    def serve(self) -> None:
        self.bus.send(message_bus.RequestName(NAME))
        while True:
            try:
                message = self.bus.receive(timeout=POLL_SECONDS)
                if message.header.message_type == MessageType.method_call:
                    self.answer(message)
            except TimeoutError:
                pass
            for released in select.select(self.inhibitors, [], [], 0)[0]:
                log.info("released")
                del self.inhibitors[released]
                os.close(released)
            if self.shutdown and (not self.inhibitors or time.monotonic() >= self.deadline):
                log.info("%s %s", self.shutdown, "after the delay ran out" if self.inhibitors else "without inhibitors")
                subprocess.run([*self.command, self.shutdown], check=True)
                self.shutdown = None

    def answer(self, call: Any) -> None:
        fields = call.header.fields
        properties = {
            "InhibitDelayMaxUSec": ("t", self.delay_seconds * 1_000_000),
            "PreparingForShutdown": ("b", self.shutdown is not None),
        }
        method = fields[HeaderFields.member]
        interface = fields.get(HeaderFields.interface) if fields[HeaderFields.path] == MANAGER.object_path else None
        match interface, method, call.body:
            case MANAGER.interface, "Inhibit" | "Reboot" | "PowerOff", _ if self.shutdown:
                self.bus.send(new_error(call, f"{NAME}.OperationInProgress", "s", ("A shutdown is in progress",)))
            case MANAGER.interface, "Inhibit", ("shutdown", who, _, "delay"):
                log.info("inhibited by %s", who)
                ours, theirs = os.pipe()
                self.inhibitors[ours] = call.body
                self.bus.send(new_method_return(call, "h", (theirs,)))
                os.close(theirs)
            case MANAGER.interface, "ListInhibitors", ():
                self.bus.send(new_method_return(call, "a(ssssuu)", ([(*one, 0, 0) for one in self.inhibitors.values()],)))
            case MANAGER.interface, "Reboot" | "PowerOff", (bool(),):
                log.info("%s requested", method)
                self.shutdown = "reboot" if method == "Reboot" else "off"
                self.deadline = time.monotonic() + self.delay_seconds
                self.bus.send(new_signal(MANAGER, "PrepareForShutdown", "b", (True,)))
                self.bus.send(new_method_return(call))
            case _, "Get", (MANAGER.interface, name) if interface == PROPERTIES and name in properties:
                self.bus.send(new_method_return(call, "v", (properties[name],)))
            case _:
                log.info("unknown call %s%s", method, call.body)
                self.bus.send(new_error(call, "org.freedesktop.DBus.Error.UnknownMethod", "s", (f"The stand-in has no {method}",)))


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    Logind(sys.argv[1], int(sys.argv[2]), sys.argv[3:]).serve()
