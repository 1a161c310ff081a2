// The panel for the rollout, node or pod that the URL's fragment names.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { useDetails } from "./api";
import { count } from "./format";
import { describe } from "./nodes";
import { Pod, PodRow } from "./pod";
import { RolloutDetails } from "./rollouts";
import type { Explained, State } from "./types";
import { Badge } from "./widgets";

const selected = () => location.hash.match(/^#((?:node|rollout|pod\/[\w-]+)\/\w[\w.-]*)$/)?.[1];

/** The path of the selected object, and a function that closes its panel and returns the focus. */
export function useSelection() {
  const [path, setPath] = useState(selected);
  const opener = useRef<HTMLElement | null>(null);
  useLayoutEffect(() => {
    const update = () => {
      opener.current = document.querySelector<HTMLElement>("main :focus") ?? opener.current;
      setPath(selected());
    };
    addEventListener("hashchange", update);
    return () => removeEventListener("hashchange", update);
  }, []);
  const close = () => {
    // Assigning an empty fragment would scroll to the top.
    history.pushState(null, "", location.pathname);
    setPath(undefined);
    opener.current?.focus();
  };
  return [path, close] as const;
}

export function Details({ path, state, onClose }: { path: string; state: State; onClose: () => void }) {
  const kind = path.slice(0, path.indexOf("/"));
  const name = path.slice(kind.length + 1);
  const panel = useRef<HTMLElement>(null);
  useLayoutEffect(() => panel.current?.focus({ preventScroll: true }), []);
  return (
    <aside class="card" aria-label="Details" ref={panel} tabIndex={-1}>
      <div class="line">
        <h2>
          <span class="muted">{{ node: "Node", pod: "Pod", rollout: "Rollout" }[kind]}</span> {name}
        </h2>
        <button type="button" aria-keyshortcuts="Escape" onClick={onClose}>
          Close
        </button>
      </div>
      {kind === "rollout" ? (
        <RolloutDetails rollout={state.rollouts.find((one) => one.name === name)} />
      ) : (
        <NodeOrPod path={path} name={name} state={state} />
      )}
    </aside>
  );
}

function NodeOrPod({ path, name, state }: { path: string; name: string; state: State }) {
  const isNode = path.startsWith("node/");
  const node = state.zones.flatMap((zone) => zone.nodes).find((one) => one.name === name);
  const { data, error } = useDetails(
    path,
    JSON.stringify([
      node,
      state.health,
      state.blockers.items.filter((one) => one.pod === name || one.node === name),
      state.evictions.items.find((one) => one.pod === name),
    ]),
  );
  const pod = data?.explanations[0];
  return (
    <>
      {node && (
        <p class="muted">
          <Badge state={node.state} label={describe(node)} /> {node.maintenances.join(", ")}
        </p>
      )}
      {node?.rollouts.map(({ rollout, phase }) => (
        <p key={rollout}>
          <Badge state={phase} /> in the rollout <a href={`#rollout/${rollout}`}>{rollout}</a>
        </p>
      ))}
      {error && (
        <p class="notice Blocked" role="alert">
          {error}
        </p>
      )}
      {!error && !data && <p class="muted">Loading…</p>}
      {isNode ? data && <NodePods {...data} /> : pod && <Pod pod={pod} />}
    </>
  );
}

function NodePods({ explanations, others, vanished, hidden, nothing }: Explained) {
  return (
    <>
      {vanished.map((text) => (
        <p key={text} class="notice Cordoned lines">
          {text}
        </p>
      ))}
      {others.map((one) => (
        <Pod key={one.blocked?.message} pod={one} />
      ))}
      {explanations.length === 0 && <p class="muted">{nothing}</p>}
      <ul class="rows">
        {explanations.map((pod) => (
          <PodRow key={`${pod.namespace}/${pod.pod}`} pod={pod} />
        ))}
      </ul>
      {hidden > 0 && <p class="muted">{count(hidden, "more pod")} not shown.</p>}
    </>
  );
}
