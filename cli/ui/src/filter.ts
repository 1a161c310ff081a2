// The filter of the nodes. It lives in the URL's query, so that it outlasts a reload and can be passed on.

import { useLayoutEffect, useState } from "preact/hooks";

/** `only` is the state or phase whose chip is pressed. */
export type Filter = { search: string; only: string };

function read(): Filter {
  const query = new URLSearchParams(location.search);
  return { search: query.get("search") ?? "", only: query.get("only") ?? "" };
}

export function useFilter() {
  const [filter, setFilter] = useState(read);
  useLayoutEffect(() => {
    const update = () => setFilter(read());
    addEventListener("popstate", update);
    return () => removeEventListener("popstate", update);
  }, []);
  const change = (next: Filter) => {
    setFilter(next);
    const url = new URL(location.href);
    url.search = String(new URLSearchParams(Object.entries(next).filter(([, value]) => value)));
    history.replaceState(null, "", url);
  };
  return [filter, change] as const;
}
