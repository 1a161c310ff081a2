// Requests to the plugin. Paths are relative, so they carry the token of the page's URL.

import { useEffect, useRef, useState } from "preact/hooks";
import type { Explained, Report, State, Summary } from "./types";

const POLL_MS = 1000;
const DETAILS_MAX_AGE_MS = 2000;
const REPORT_MAX_AGE_MS = 10_000;
const STATE_DEADLINE_MS = 10_000;
const DETAILS_DEADLINE_MS = 45_000;

/** `at` is when `data` arrived. `isGone` says that the object does not exist. */
export type Polled<T> = { data?: T; at?: string; error?: string; isGone?: boolean };

/** An error keeps the last data, unless their object is gone. */
function merge<T>(known: Polled<T>, { data, error, isGone }: Polled<T>): Polled<T> {
  if (data) return { data, at: new Date().toISOString() };
  return isGone ? { error, isGone } : { data: known.data, at: known.at, error };
}

/** While the tab is visible, requests the path that `next` returns, if any. `idle` is the time since the last response. */
function usePoll<T>(deadline: number, next: (idle: number, known?: T) => string | undefined): Polled<T> {
  const [polled, setPolled] = useState<Polled<T>>({});
  const latest = useRef(next);
  latest.current = next;
  useEffect(() => {
    const unmounted = new AbortController();
    let known: Polled<T> = {};
    let responded = 0;
    const poll = async () => {
      if (unmounted.signal.aborted) return;
      const path = !document.hidden && latest.current(Date.now() - responded, known.data);
      if (path) {
        const result = merge(known, await get<T>(path, deadline, unmounted.signal));
        responded = Date.now();
        if (result.data !== known.data || result.error !== known.error) {
          known = result;
          setPolled(known);
        }
      }
      setTimeout(poll, POLL_MS);
    };
    poll();
    return () => unmounted.abort();
  }, [deadline]);
  return polled;
}

async function get<T>(path: string, deadline: number, abort: AbortSignal): Promise<Polled<T>> {
  try {
    const response = await fetch(path, {
      signal: AbortSignal.any([abort, AbortSignal.timeout(deadline)]),
    });
    if (!response.ok) return { error: await response.text(), isGone: response.status === 404 };
    return response.status === 204 ? {} : { data: await response.json() };
  } catch {
    return {
      error: "kubectl drydock ui does not respond. If it has stopped, start it again and open the new URL.",
    };
  }
}

/** The plugin responds from its watch cache, so this costs the cluster nothing. */
export function useCluster() {
  return usePoll<State>(STATE_DEADLINE_MS, (_, known) => `state?known=${known?.revision ?? ""}`);
}

/** The history of drains is read from the cluster each time. */
export function useReport() {
  return usePoll<Report>(DETAILS_DEADLINE_MS, (idle) => (idle < REPORT_MAX_AGE_MS ? undefined : "report"));
}

/** A check lists all pods, so it runs only on request. */
export function useCheck(): [Polled<Summary> & { isRunning?: boolean }, () => void] {
  const [result, setResult] = useState<Polled<Summary> & { isRunning?: boolean }>({});
  const run = async () => {
    if (result.isRunning) return;
    setResult({ ...result, isRunning: true });
    setResult(merge(result, await get<Summary>("check", DETAILS_DEADLINE_MS, new AbortController().signal)));
  };
  return [result, run];
}

/** Details depend on pods and PDBs, which the plugin does not watch. So they are read as often as `explain --watch` does. */
export function useDetails(path: string) {
  return usePoll<Explained>(DETAILS_DEADLINE_MS, (idle) => (idle < DETAILS_MAX_AGE_MS ? undefined : path));
}
