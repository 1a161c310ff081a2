"""Delays a pod's eviction until the pod has the annotation `example.com/backup: done`.

All state is on the EvictionRequest, so a restart needs no code. This program changes nothing, and so has nothing to
undo when a request is canceled. One that moves data must record what it has begun, and finish or undo that.
"""

import logging
import sys
import time
from datetime import UTC, datetime, timedelta
from typing import Any

from kubernetes import client, config

NAME = "backup.example.com"
GROUP, VERSION, PLURAL = "coordination.k8s.io", "v1alpha3", "evictionrequests"
RESTORED = "evictionrequest.coordination.k8s.io/restored"
HEARTBEAT_INTERVAL = timedelta(minutes=3)
TIMEOUT_SECONDS = 15

log = logging.getLogger(NAME)


def reconcile(api: client.ApiClient, namespace: str, request: dict[str, Any]) -> None:
    """Reports on one request, if it is this interceptor's turn."""
    metadata, status = request["metadata"], request.get("status", {})
    if NAME not in status.get("activeInterceptors", []):
        return
    # The name stays in that list for a moment after a cancellation, and until somebody confirms a restored request.
    is_wanted = request["spec"].get("requesters") and "deletionTimestamp" not in metadata
    if not is_wanted or RESTORED in metadata.get("annotations", {}):
        return
    stored = next(entry for entry in status["interceptors"] if entry["name"] == NAME)
    if "completionTime" in stored:
        return

    name = request["spec"]["target"]["pod"]["name"]
    pod = client.CoreV1Api(api).read_namespaced_pod(name, namespace, _request_timeout=TIMEOUT_SECONDS)
    annotations = pod.metadata.annotations if pod.metadata else None

    now = datetime.now(UTC)
    stamp, last = now.strftime("%Y-%m-%dT%H:%M:%SZ"), stored.get("heartbeatTime")
    # An apply removes the fields that it omits, so startTime is repeated.
    entry = {"name": NAME, "startTime": stored.get("startTime", stamp), "heartbeatTime": stamp}
    if annotations and annotations.get("example.com/backup") == "done":
        entry |= {"message": "The backup is done.", "completionTime": stamp}
    elif last is None or now - datetime.fromisoformat(last) >= HEARTBEAT_INTERVAL:
        entry |= {"message": "Waiting for the backup."}
    else:
        return

    report = {
        "apiVersion": f"{GROUP}/{VERSION}",
        "kind": "EvictionRequest",
        # The fence: the write fails if the request was canceled since it was read.
        "metadata": {"name": metadata["name"], "resourceVersion": metadata["resourceVersion"]},
        "status": {"interceptors": [entry]},
    }
    client.CustomObjectsApi(api).patch_namespaced_custom_object_status(
        *(GROUP, VERSION, namespace, PLURAL, metadata["name"], report),
        field_manager=NAME,
        _content_type="application/apply-patch+yaml",
        _request_timeout=TIMEOUT_SECONDS,
    )


def main(namespace: str) -> None:
    """Polls one namespace. An interceptor for a whole cluster should watch instead."""
    config.load_config()  # type: ignore[no-untyped-call]
    api = client.ApiClient()
    while True:
        try:
            requests: Any = client.CustomObjectsApi(api).list_namespaced_custom_object(
                GROUP, VERSION, namespace, PLURAL, _request_timeout=TIMEOUT_SECONDS
            )
            for request in requests["items"]:
                try:
                    reconcile(api, namespace, request)
                except client.ApiException as error:
                    log.warning("retrying %s: %s", request["metadata"]["name"], error.body)
        except Exception:
            log.exception("retrying")
        time.sleep(1)


if __name__ == "__main__":
    match sys.argv:
        case [_, argument]:
            main(argument)
        case _:
            sys.exit("usage: interceptor.py NAMESPACE")
