// The header, and notices about how far the page can be trusted.

import { count } from "./format";
import type { State } from "./types";
import { Badge, Command } from "./widgets";

type Props = { state?: State; outage?: string };

/** Why the plugin's cache is not current. */
export function outageOf(state?: State): string | undefined {
  return (
    state?.health.unreachable ??
    Object.values(state?.sources ?? {}).find((one) => one.status === "Failed")?.message
  );
}

function summary(state: State): string {
  const { sources, rollouts, maintenances, otherDrains, blockers, evictions } = state;
  const active = maintenances.filter((one) => one.phase !== "Complete" && one.phase !== "Planned");
  const unfinished = rollouts.filter((one) => one.state !== "Complete" && one.state !== "Idle");
  const parts = [
    unfinished.length > 0 && count(unfinished.length, "rollout"),
    active.length > 0 && count(active.length, "active maintenance"),
    otherDrains.total > 0 &&
      `${count(otherDrains.total, "node")} cordoned or drained by other programs or users`,
    blockers.total > 0 && `${state.hasFullBlockerList ? "at least " : ""}${count(blockers.total, "blocker")}`,
    evictions.total > 0 && `${count(evictions.total, "eviction")} in progress`,
  ];
  const isKnown = sources.nodemaintenances.status === "Live" && sources.evictionrequests.status === "Live";
  return parts.filter(Boolean).join(" · ") || (isKnown ? "Nothing is being drained or evicted" : "");
}

export function Header({ state, outage }: Props) {
  const statuses = Object.values(state?.sources ?? {}).map((one) => one.status);
  let connection = "Live";
  if (statuses.includes("Forbidden")) connection = "LimitedAccess";
  if (!state || statuses.includes("Loading")) connection = "Loading";
  if (outage) connection = "Disconnected";
  return (
    <header>
      <img src="icon.svg" alt="" width="26" height="26" />
      <h1>Drydock</h1>
      {state?.cluster && <b class="cluster">{state.cluster}</b>}
      <p class="summary">{state && !outage && summary(state)}</p>
      {state?.namespace && <span class="muted">Evictions of namespace {state.namespace} only</span>}
      <span class="muted">Read-only</span>
      <span role="status">
        <Badge state={connection} />
      </span>
    </header>
  );
}

export function Notices({ state, outage }: Props) {
  const forbidden = Object.entries(state?.sources ?? {}).filter(([, one]) => one.status === "Forbidden");
  return (
    <div class="notices" role="alert">
      {outage && (
        <div class="notice Disconnected">
          <b>Disconnected. What you see may be out of date.</b>
          <p class="lines">{outage}</p>
        </div>
      )}
      {state?.lost.map(({ message, advice, command }) => (
        <div key={message} class="notice Blocked">
          <b>{message}</b>
          <p>{advice}</p>
          {command && <Command text={command} />}
        </div>
      ))}
      {state?.health.controllerDown && (
        <div class="notice Blocked">
          <b>The controller is down, so the status of drains is stale.</b>
          <p>{state.health.controllerDown}</p>
          <Command text={state.doctor} />
        </div>
      )}
      {forbidden.length > 0 && (
        <div class="notice LimitedAccess">
          <b>You have no permission to watch {forbidden.map(([resource]) => resource).join(", ")}.</b>
          <p>
            Ask for the ClusterRole <code>drydock-node-operator</code>
            {state?.sources.evictionrequests.status === "Forbidden" &&
              ", or pass --namespace to see the evictions of your own namespace"}
            .
          </p>
          {forbidden.map(([resource, { message }]) => (
            <p key={resource} class="muted">
              {message}
            </p>
          ))}
        </div>
      )}
    </div>
  );
}
