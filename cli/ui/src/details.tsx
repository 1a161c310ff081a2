// The panel for the rollout, maintenance, node or pod that the URL's fragment names.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { useDetails } from "./api";
import { count } from "./format";
import { describe } from "./nodes";
import { Pod, PodRow } from "./pod";
import { Memberships, RolloutDetails } from "./rollouts";
import type { Explained, State } from "./types";
import { Age, Badge } from "./widgets";

const selected = () => location.hash.match(/^#((?:node|rollout|maintenance|pod\/[\w-]+)\/\w[\w.-]*)$/)?.[1];

/** The path of the selected object, and a function that closes its panel and then moves the focus, by default back. */
export function useSelection() {
  const [path, setPath] = useState(selected);
  const opener = useRef<HTMLElement | null>(null);
  const focusOpener = () => opener.current?.focus();
  // In a narrow window, nothing else can take the focus until the panel is gone.
  const afterClose = useRef<(() => void) | undefined>(undefined);
  useLayoutEffect(() => {
    const update = () => {
      opener.current = document.querySelector<HTMLElement>("main :focus") ?? opener.current;
      afterClose.current = selected() ? undefined : focusOpener;
      setPath(selected());
    };
    // A link to a fragment sends this event too, whereas Back sends no `hashchange` if the query also changes.
    addEventListener("popstate", update);
    return () => removeEventListener("popstate", update);
  }, []);
  useLayoutEffect(() => {
    afterClose.current?.();
    afterClose.current = undefined;
  }, [path]);
  const close = (moveFocus = focusOpener) => {
    // Assigning an empty fragment would scroll to the top.
    history.pushState(null, "", location.pathname + location.search);
    afterClose.current = moveFocus;
    setPath(undefined);
  };
  return [path, close] as const;
}

type Props = { path: string; state: State; isDisconnected: boolean };

export function Details({ onClose, ...props }: Props & { onClose: () => void }) {
  const { path, state } = props;
  const kind = path.slice(0, path.indexOf("/"));
  const name = path.slice(kind.length + 1);
  const panel = useRef<HTMLElement>(null);
  useLayoutEffect(() => {
    panel.current?.focus({ preventScroll: true });
    if (panel.current && panel.current.getBoundingClientRect().top < 0) panel.current.scrollIntoView();
  }, []);
  return (
    <aside class="card" aria-label="Details" ref={panel} tabIndex={-1}>
      <div class="line">
        <h2>
          <span class="muted">
            {{ node: "Node", pod: "Pod", rollout: "Rollout", maintenance: "Maintenance" }[kind]}
          </span>{" "}
          {name}
        </h2>
        <button type="button" aria-keyshortcuts="Escape" onClick={onClose}>
          Close
        </button>
      </div>
      {kind === "rollout" ? (
        <RolloutDetails rollout={state.rollouts.find((one) => one.name === name)} />
      ) : (
        <ExplainedObject {...props} kind={kind} name={name} />
      )}
    </aside>
  );
}

function ExplainedObject({
  path,
  state,
  isDisconnected,
  kind,
  name,
}: Props & { kind: string; name: string }) {
  const nodes = kind === "node" ? state.zones.flatMap((zone) => zone.nodes) : [];
  const node = nodes.find((one) => one.name === name);
  const { data, at, error } = useDetails(path);
  const pod = data?.explanations[0];
  return (
    <>
      {node && (
        <p class="muted">
          <Badge state={node.state} label={describe(node)} /> {node.maintenances.join(", ")}
        </p>
      )}
      {kind === "node" && <Memberships name={name} node={node} rollouts={state.rollouts} />}
      {!error && !data && <p class="muted">Loading…</p>}
      {kind === "pod" ? pod && <Pod pod={pod} standing={data.standings[0]} /> : data && <Pods {...data} />}
      <Age verb="Read" at={at} error={!(data && isDisconnected) && error} />
    </>
  );
}

function Pods({ explanations, standings, others, vanished, hidden, nothing }: Explained) {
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
        {explanations.map((pod, index) => (
          <PodRow key={`${pod.namespace}/${pod.pod}`} pod={pod} standing={standings[index]} />
        ))}
      </ul>
      {hidden > 0 && <p class="muted">{count(hidden, "more pod")} not shown.</p>}
    </>
  );
}
