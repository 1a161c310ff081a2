// Rollouts: their list, and the details of one.

import { Fragment } from "preact";
import { count, moment, number, words } from "./format";
import type { Counts, Node, Rollout, RolloutNode, State } from "./types";
import { Advices, Badge, Card, Rows, Time } from "./widgets";

/** The parts of the bar from left to right, each with the class that colours it. */
const PARTS: [keyof Counts, string][] = [
  ["done", "Done"],
  ["stillTriggered", "Blocked"],
  ["skipped", "Skipped"],
  ["gone", "Gone"],
  ["failed", "Failed"],
  ["active", "Active"],
  ["pending", "Pending"],
];
const MAX_NODES_IN_LIST = 3;
const MAX_UNCURED = 10;

export function Rollouts({ state, onSearch }: { state: State; onSearch: (text: string) => void }) {
  if (state.rollouts.length === 0) return null;
  const row = (one: Rollout) => (
    <li key={one.name} class="rollout">
      <div>
        <div class="line">
          <a href={`#rollout/${one.name}`}>{one.name}</a>
          <Badge state={one.state} label={one.displayState} />
        </div>
        <p>{one.reason}</p>
        <Progress rollout={one} />
      </div>
      <div>
        <Waits rollout={one} />
        {one.nodes.slice(0, MAX_NODES_IN_LIST).map((node) => (
          <Member key={node.name} node={node} />
        ))}
        {one.state !== "Complete" && (
          <p class="line muted">
            {one.nodes.length > MAX_NODES_IN_LIST &&
              `and ${number(one.nodes.length - MAX_NODES_IN_LIST)} more`}
            <button type="button" class="link" onClick={() => onSearch(one.name)}>
              Show its nodes
            </button>
          </p>
        )}
      </div>
    </li>
  );
  return (
    <Card title="Rollouts" total={state.rollouts.length}>
      <Rows items={state.rollouts} row={row} first={3} />
    </Card>
  );
}

export function RolloutDetails({ rollout }: { rollout?: Rollout }) {
  if (!rollout) return <p class="muted">There is no such rollout, or you may not read it.</p>;
  return (
    <>
      <p class="muted">
        <Badge state={rollout.state} label={rollout.displayState} /> Action: {rollout.action}
      </p>
      {rollout.reason && <p>{rollout.reason}</p>}
      <div>
        <Progress rollout={rollout} />
      </div>
      <Waits rollout={rollout} />
      {rollout.nodes.length > 0 && <h3>Active and failed nodes</h3>}
      {rollout.nodes.map((node) => (
        <Member key={node.name} node={node} />
      ))}
      <Advices advice={rollout.advice} />
      {rollout.settings && <h3>Settings</h3>}
      {rollout.settings?.map(({ name, text }) => (
        <p key={name + text}>
          <b>{name}:</b> {text}
        </p>
      ))}
    </>
  );
}

/** A node's part in the rollouts, with the message and the advice that `rollout status` has for it. The node may be gone. */
export function Memberships({ name, node, rollouts }: { name: string; node?: Node; rollouts: Rollout[] }) {
  const part = (rollout: Rollout) => {
    const member = rollout.nodes.find((one) => one.name === name);
    const phase = member?.phase ?? node?.rollouts.find((one) => one.rollout === rollout.name)?.phase;
    if (!phase) return null;
    return (
      <Fragment key={rollout.name}>
        <p>
          <Badge state={phase} /> in the rollout <a href={`#rollout/${rollout.name}`}>{rollout.name}</a>
        </p>
        {member?.message && <p class={`notice ${phase}`}>{member.message}</p>}
        {member && <Advices advice={rollout.adviceByNode[name]} />}
      </Fragment>
    );
  };
  return <>{rollouts.map(part)}</>;
}

function Progress({ rollout: { counts: all, since } }: { rollout: Rollout }) {
  // A node that its action did not cure is not shown as done.
  const stillTriggered = all.stillTriggered ?? 0;
  const counts = { ...all, stillTriggered, done: all.done - stillTriggered };
  const parts = PARTS.filter(([name]) => counts[name] > 0);
  const others = parts
    .filter(([name]) => name !== "done")
    .map(([name]) => `${number(counts[name])}\u00a0${name === "stillTriggered" ? "still triggered" : name}`);
  return (
    <>
      <div class="bar" aria-hidden="true">
        {parts.map(([name, tone]) => (
          <span key={name} class={tone} style={{ flexGrow: counts[name] }} />
        ))}
      </div>
      <p class="line muted">
        {[`${number(counts.done)} of ${count(counts.total, "node")} done`, ...others].join(" · ")}
        <Time at={since} />
      </p>
    </>
  );
}

function Waits({ rollout }: { rollout: Rollout }) {
  const { state, blocked, nextWindow, awaited, stillTriggeredNodes: uncured } = rollout;
  return (
    <>
      {uncured && (
        <p>
          <b class="tone Blocked">Still triggered after the action:</b>
          {uncured.slice(0, MAX_UNCURED).map((name) => (
            <span key={name}>
              {" "}
              <a href={`#node/${name}`}>{name}</a>
            </span>
          ))}
          {uncured.length > MAX_UNCURED && " and others"}
        </p>
      )}
      {awaited && <p>Waits for {awaited}</p>}
      {blocked && !(nextWindow && blocked.reason === "Window") && (
        <p>
          <b class={`tone ${state}`}>{words(blocked.reason)}:</b> {blocked.message}
        </p>
      )}
      {nextWindow && (
        <p>
          Next window: <b>{moment(nextWindow)}</b>, <Time at={nextWindow} until />
        </p>
      )}
    </>
  );
}

function Member({ node: { name, phase, phaseTime, message } }: { node: RolloutNode }) {
  return (
    <p class="member">
      <a href={`#node/${name}`}>{name}</a>
      <Badge state={phase} />
      <Time at={phaseTime} />
      <span class="muted message">{message}</span>
    </p>
  );
}
