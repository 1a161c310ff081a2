// The grid of nodes, by zone.

import { Component } from "preact";
import { useState } from "preact/hooks";
import type { Filter } from "./filter";
import { count, number, words } from "./format";
import type { Node, NodeState, Phase, State, Zone } from "./types";
import { Card, Empty } from "./widgets";

/** Above this many nodes, a tile shrinks to its symbol. */
const MAX_LABELLED = 120;
/** Colour alone does not distinguish the states for everyone. */
const SYMBOLS: Record<NodeState, string> = {
  Ready: "",
  Cordoned: "–",
  Draining: "↓",
  Blocked: "!",
  Drained: "✓",
  NotReady: "×",
};

/** Of the members of a rollout. A draining one has the symbol of its state. */
const PHASES: Partial<Record<Phase, string>> = {
  Pending: "P",
  Acting: "A",
  Verifying: "V",
  Done: "D",
  Failed: "F",
  Skipped: "S",
};

const ALL_SYMBOLS: Partial<Record<NodeState | Phase, string>> = { ...SYMBOLS, ...PHASES };

function isIn(node: Node, state: string) {
  if (state in PHASES) return node.rollouts.some((one) => one.phase === state);
  return state === "NotReady" ? !node.ready : node.state === state;
}

/** What colours a tile: the phase in a rollout, unless the node's own state says more. */
function look({ state, rollouts }: Node): NodeState | Phase {
  const phase = rollouts[0]?.phase;
  if (!phase || phase === "Draining") return state;
  return state === "Ready" || ["Acting", "Verifying", "Failed"].includes(phase) ? phase : state;
}

export function describe(node: Node): string {
  const parts = [words(node.state)];
  if (node.podsLeft > 0) parts.push(count(node.podsLeft, "pod"));
  if (!node.ready && node.state !== "NotReady") parts.push("not ready");
  return parts.join(" · ");
}

function label(node: Node): string {
  const phase = node.rollouts[0]?.phase;
  if (!phase || phase === "Draining") return describe(node);
  if (look(node) !== phase) return `${describe(node)} · ${phase.toLowerCase()}`;
  return node.ready ? phase : `${phase} · not ready`;
}

const groupsOf = (node: Node) => [...node.maintenances, ...node.rollouts.map((one) => one.rollout)];

export function Nodes({
  state,
  filter,
  onFilter,
}: {
  state: State;
  filter: Filter;
  onFilter: (filter: Filter) => void;
}) {
  const only = Object.hasOwn(ALL_SYMBOLS, filter.only) ? filter.only : "";
  const all = state.zones.flatMap((zone) => zone.nodes);
  const text = filter.search.trim().toLowerCase();
  // The whole name of a rollout or maintenance that has nodes, such as drain-node-1, does not also mean drain-node-10.
  const isGroup = all.some((node) => groupsOf(node).includes(text));
  const matches = (zone: Zone, node: Node) =>
    (!only || isIn(node, only)) &&
    ([node.name, zone.name.toLowerCase()].some((name) => name.includes(text)) ||
      groupsOf(node).some((name) => (isGroup ? name === text : name.includes(text))));
  const zones = state.zones
    .map((zone) => ({ ...zone, nodes: zone.nodes.filter((node) => matches(zone, node)) }))
    .filter((zone) => zone.nodes.length > 0);
  const dense = zones.reduce((sum, zone) => sum + zone.nodes.length, 0) > MAX_LABELLED;
  const legend = (symbols: object) =>
    Object.entries(symbols).map(([name, symbol]) => (
      <button
        key={name}
        type="button"
        class={name}
        aria-pressed={only === name}
        onClick={() => onFilter({ ...filter, only: only === name ? "" : name })}
      >
        <span class="symbol" aria-hidden="true">
          {symbol}
        </span>
        {words(name)} <b>{number(all.filter((node) => isIn(node, name)).length)}</b>
      </button>
    ));
  const field = (
    <input
      id="search"
      type="search"
      aria-label="Filter nodes"
      aria-keyshortcuts="/"
      placeholder="Node, zone, rollout or maintenance"
      value={filter.search}
      onInput={(event) => onFilter({ ...filter, search: event.currentTarget.value })}
    />
  );
  return (
    <Card title="Nodes" total={all.length} tools={all.length > 0 && field}>
      {all.length > 0 && <div class="legend">{legend(SYMBOLS)}</div>}
      {(only in PHASES || all.some((node) => node.rollouts.length > 0)) && (
        <div class="legend">
          {legend(PHASES)}
          <span class="muted">in rollouts</span>
        </div>
      )}
      {zones.map((zone) => (
        <Grid key={zone.name} zone={zone} dense={dense} />
      ))}
      {zones.length === 0 && (
        <Empty sources={[state.sources.nodes]}>
          {all.length > 0 ? "No node matches the filter." : "The cluster has no nodes."}
        </Empty>
      )}
    </Card>
  );
}

/** One tab stop; the arrow keys move within it. */
function Grid({ zone, dense }: { zone: Zone; dense: boolean }) {
  const [focused, setFocused] = useState<string>();
  const stop = zone.nodes.find((node) => node.name === focused) ?? zone.nodes[0];
  const name = zone.name || "No zone";
  return (
    <div class="zone">
      <h3 class="line">
        <span>
          {name} <span class="muted">{count(zone.nodes.length, "node")}</span>
        </span>
        {dense && stop && (
          <span class="focused muted">
            {stop.name}: {label(stop)}
          </span>
        )}
      </h3>
      <div
        class={dense ? "grid dense" : "grid"}
        role="toolbar"
        aria-label={name}
        onKeyDown={(event) => moveFocus(event, event.currentTarget)}
      >
        {zone.nodes.map((node) => (
          <Tile
            key={node.name}
            name={node.name}
            state={look(node)}
            label={label(node)}
            dense={dense}
            isStop={node === stop}
            onFocus={setFocused}
          />
        ))}
      </div>
    </div>
  );
}

function moveFocus(event: KeyboardEvent, grid: HTMLElement) {
  const tiles = [...grid.querySelectorAll("a")];
  const at = tiles.indexOf(event.target as HTMLAnchorElement);
  const columns = getComputedStyle(grid).gridTemplateColumns.split(" ").length;
  const to = {
    ArrowLeft: at - 1,
    ArrowRight: at + 1,
    ArrowUp: at - columns,
    ArrowDown: at + columns,
    Home: 0,
    End: tiles.length - 1,
  }[event.key];
  if (to === undefined || event.altKey || event.metaKey) return;
  event.preventDefault();
  tiles[to]?.focus();
}

type TileProps = {
  name: string;
  state: NodeState | Phase;
  label: string;
  dense: boolean;
  isStop: boolean;
  onFocus: (name: string) => void;
};

class Tile extends Component<TileProps> {
  // Of thousands of tiles, an update changes few.
  shouldComponentUpdate({ label, dense, isStop }: TileProps) {
    return label !== this.props.label || dense !== this.props.dense || isStop !== this.props.isStop;
  }

  render({ name, state, label, dense, isStop, onFocus }: TileProps) {
    const title = `${name}: ${label}`;
    return (
      <a
        class={`${dense ? "symbol" : "tile"} ${state}`}
        href={`#node/${name}`}
        title={title}
        aria-label={title}
        tabIndex={isStop ? 0 : -1}
        onFocus={() => onFocus(name)}
      >
        {dense ? (
          ALL_SYMBOLS[state]
        ) : (
          <>
            <b>{name}</b>
            {label}
          </>
        )}
      </a>
    );
  }
}
