// Maintenances, other programs' drains, blockers and evictions.

import { useRef } from "preact/hooks";
import { count, number } from "./format";
import type { Blocker, Eviction, Maintenance, OtherDrain, State } from "./types";
import { Badge, Card, Empty, Rows, StandingBadge, Time } from "./widgets";

/** The cards grow with their rows, and the nodes below them should stay in sight. */
const FIRST_ROWS = 4;

/** Counts pods, since most drains have one node. The page's own count is faster than the history's, but begins later. */
function Progress({ podsLeft, podsRemoved, drainedNodes, selectedNodes }: Maintenance) {
  const peak = useRef(0);
  peak.current = Math.max(peak.current, podsLeft);
  const removed = Math.max(podsRemoved, peak.current - podsLeft);
  const share = Math.max(removed / (removed + podsLeft || 1), drainedNodes / (selectedNodes || 1));
  return <progress aria-label="Progress of the drain" value={share} />;
}

export function Maintenances({ state, onSearch }: { state: State; onSearch: (text: string) => void }) {
  const row = (one: Maintenance) => {
    const drains = ["Blocked", "Draining", "Drained"].includes(one.phase);
    return (
      <li key={one.name}>
        <div class="line">
          {drains || one.phase === "Cordoned" ? (
            <button type="button" class="link" title="Show its nodes" onClick={() => onSearch(one.name)}>
              {one.name}
            </button>
          ) : (
            <b>{one.name}</b>
          )}
          <Badge state={one.phase} />
        </div>
        <p>{one.reason}</p>
        {drains && <Progress key={one.since} {...one} />}
        <p class="line muted">
          {drains
            ? `${number(one.drainedNodes)} of ${count(one.selectedNodes, "node")} drained`
            : one.selectedNodes > 0 && count(one.selectedNodes, "node")}
          {one.podsLeft > 0 && ` · ${count(one.podsLeft, "pod")} left`}
          <Time at={one.since} />
        </p>
      </li>
    );
  };
  if (state.maintenances.length === 0 && state.otherDrains.total > 0) return null;
  return (
    <Card title="Maintenances" total={state.maintenances.length}>
      <Rows items={state.maintenances} row={row} first={FIRST_ROWS} />
      {state.maintenances.length === 0 && (
        <Empty sources={[state.sources.nodemaintenances]}>
          No maintenances. Start one with <code>kubectl drydock drain NODE</code>.
        </Empty>
      )}
    </Card>
  );
}

export function OtherDrains({ state: { otherDrains } }: { state: State }) {
  if (otherDrains.total === 0) return null;
  const row = ({ node, drainer, since, isDraining, isCordoned, lastAttempt, podsLeft }: OtherDrain) => (
    <li key={node}>
      <a href={`#node/${node}`}>{node}</a>
      <p class="line muted">
        {isDraining ? "Being drained" : isCordoned ? "Cordoned" : "Marked for a drain"} by {drainer}
        {podsLeft > 0 && ` · ${count(podsLeft, "pod")} left`}
        <Time at={since} />
      </p>
      {!isDraining && podsLeft > 0 && lastAttempt && (
        <p class="muted">
          Last eviction attempt <Time at={lastAttempt} /> ago
        </p>
      )}
    </li>
  );
  return (
    <Card title="Other drains" total={otherDrains.total}>
      <Rows {...otherDrains} row={row} first={FIRST_ROWS} />
    </Card>
  );
}

export function Blockers({ state }: { state: State }) {
  const { blockers, mayMissBlockers, hasFullBlockerList, evictions, otherDrains, rollouts, sources } = state;
  const waiting = rollouts.filter((one) => one.blocked || one.state === "Stopped").length;
  const idle = otherDrains.items.filter((one) => !one.isDraining && one.podsLeft > 0).length;
  const row = ({ maintenance, standing, node, pod, reason, message, since }: Blocker) => (
    <li key={`${maintenance} ${node} ${pod} ${reason}`}>
      <div class="line">
        {pod || node ? (
          <a href={pod ? `#pod/${pod}` : `#node/${node}`}>{pod || node}</a>
        ) : (
          <a href={`#maintenance/${maintenance}`}>{maintenance}</a>
        )}
        <Badge state={standing.tone} label={reason} />
      </div>
      <p>{message}</p>
      <p class="line muted">
        {pod && node}
        <Time at={since} />
      </p>
    </li>
  );
  return (
    <Card
      title="Blockers"
      total={blockers.total}
      tools={blockers.total > 1 && <span class="muted">oldest first</span>}
    >
      <Rows {...blockers} row={row} first={FIRST_ROWS} />
      {blockers.total === 0 && (
        <Empty sources={[sources.nodemaintenances, sources.evictionrequests, sources.nodes]}>
          No eviction is {(mayMissBlockers || hasFullBlockerList) && "known to be "}blocked.
          {evictions.total > 0 && ` In progress or waiting: ${count(evictions.total, "eviction")}.`}
          {idle > 0 && ` Cordoned with pods left: ${count(idle, "node")}.`}
          {waiting > 0 && ` Blocked or paused: ${count(waiting, "rollout")}.`}
        </Empty>
      )}
      {hasFullBlockerList && (
        <p class="more muted">
          There may be more: a maintenance reports only its oldest blockers. Select a node to see all of its
          own.
        </p>
      )}
      {mayMissBlockers && <p class="more muted">Some nodes that other programs drain were not read.</p>}
    </Card>
  );
}

export function Evictions({ state: { evictions, sources } }: { state: State }) {
  const row = ({ pod, standing, interceptor, message, since }: Eviction) => (
    <li key={`${pod} ${since}`}>
      <div class="line">
        <a href={`#pod/${pod}`}>{pod}</a>
        <StandingBadge standing={standing} />
      </div>
      <p>{message}</p>
      <p class="line muted">
        {interceptor && `Active interceptor: ${interceptor}`}
        <Time at={since} />
      </p>
    </li>
  );
  return (
    <Card title="Evictions in progress" total={evictions.total}>
      <Rows {...evictions} row={row} first={FIRST_ROWS} />
      {evictions.total === 0 && <Empty sources={[sources.evictionrequests]}>None.</Empty>}
    </Card>
  );
}
