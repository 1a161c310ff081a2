// The layout of the page, and its keyboard shortcuts.

import { render } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { useCluster } from "./api";
import { Check } from "./check";
import { Details, useSelection } from "./details";
import { useFilter } from "./filter";
import { Blockers, Evictions, Maintenances, OtherDrains } from "./lists";
import { Nodes } from "./nodes";
import { PastDrains } from "./report";
import { Rollouts } from "./rollouts";
import { Header, Notices, outageOf } from "./status";
import "./theme.css";
import "./layout.css";

/** In a narrow window, the details take the place of the rest. */
const isMainHidden = () => document.querySelector("main")?.checkVisibility() === false;

function App() {
  const { data: state, error } = useCluster();
  const [path, close] = useSelection();
  const [filter, setFilter] = useFilter();
  const focusSearch = () => document.getElementById("search")?.focus();
  useLayoutEffect(() => {
    document.title = state?.cluster ? `${state.cluster} · Drydock` : "Drydock";
    const shortcut = (event: KeyboardEvent) => {
      if (event.ctrlKey || event.metaKey) return;
      if (event.key === "Escape" && path) {
        // In the filter, the browser would also clear the text.
        event.preventDefault();
        close(event.target instanceof HTMLInputElement ? focusSearch : undefined);
      }
      if (event.key === "/" && !(event.target instanceof HTMLInputElement)) {
        event.preventDefault();
        if (isMainHidden()) close(focusSearch);
        else focusSearch();
      }
    };
    addEventListener("keydown", shortcut);
    return () => removeEventListener("keydown", shortcut);
  });
  // The list can shrink, so scroll only once it is rendered.
  const wantsNodes = useRef(false);
  useLayoutEffect(() => {
    if (!wantsNodes.current) return;
    wantsNodes.current = false;
    const search = document.getElementById("search");
    search?.focus({ preventScroll: true });
    search?.closest("section")?.scrollIntoView();
  });
  const showNodes = (name: string) => {
    wantsNodes.current = true;
    setFilter({ search: name, only: "" });
  };
  const outage = error ?? outageOf(state);
  return (
    <>
      <Header state={state} outage={outage} />
      <Notices state={state} outage={outage} />
      {state && (
        <div class={outage ? "page stale" : "page"}>
          <main>
            <Rollouts state={state} onSearch={showNodes} />
            <div class="lists">
              <Maintenances state={state} onSearch={showNodes} />
              <OtherDrains state={state} />
              <Blockers state={state} />
              <Evictions state={state} />
            </div>
            <Nodes state={state} filter={filter} onFilter={setFilter} />
            <PastDrains isDisconnected={Boolean(outage)} />
            <Check />
          </main>
          {path && (
            <Details
              key={path}
              path={path}
              state={state}
              isDisconnected={Boolean(outage)}
              onClose={() => close()}
            />
          )}
        </div>
      )}
    </>
  );
}

render(<App />, document.body.appendChild(document.createElement("div")));
