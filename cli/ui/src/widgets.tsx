// Small parts that several views use.

import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { duration, number, words } from "./format";
import type { Advice, Source, Standing } from "./types";

export function Badge({ state, label }: { state: string; label?: string }) {
  return <span class={`badge ${state}`}>{label ?? words(state)}</span>;
}

export function StandingBadge({ standing: { words, tone } }: { standing: Standing }) {
  return <Badge state={tone} label={words.charAt(0).toUpperCase() + words.slice(1)} />;
}

/** How old some data are. The banner explains an outage, so the cause of a failed update is shown only without one. */
export function Age({ verb, at, error }: { verb: string; at?: string; error?: string | false }) {
  return (
    <>
      {at && (
        <p class="muted">
          {verb} <Time at={at} /> ago.
        </p>
      )}
      {error && <p class="notice Blocked lines">{error}</p>}
    </>
  );
}

/** The time since `at`, or until it. */
export function Time({ at, until }: { at?: string | null; until?: boolean }) {
  const [now, setNow] = useState(Date.now);
  useEffect(() => {
    const timer = setInterval(() => setNow(Date.now()), 1000);
    return () => clearInterval(timer);
  }, []);
  if (!at) return null;
  const left = Date.parse(at) - now;
  const due = left < 1000 ? "now" : `in ${duration(left)}`;
  return (
    <time dateTime={at} title={at}>
      {until ? due : duration(-left)}
    </time>
  );
}

/** Text that wraps only at spaces, so that no flag is broken at a hyphen. */
function Words({ text }: { text: string }) {
  const wrap = (word: string, index: number) => (
    <span class="word" key={`${index} ${word}`}>
      {word}
    </span>
  );
  return <>{text.split(/( )/).map((word, index) => (word === " " ? word : wrap(word, index)))}</>;
}

export function Command({ text }: { text: string }) {
  const [label, setLabel] = useState("Copy");
  const code = useRef<HTMLElement>(null);
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(text);
      setLabel("Copied");
    } catch {
      if (code.current) getSelection()?.selectAllChildren(code.current);
      setLabel("Selected");
    }
  };
  return (
    <div class="command">
      <code ref={code}>
        <Words text={text} />
      </code>
      <button type="button" aria-live="polite" onClick={copy} onBlur={() => setLabel("Copy")}>
        {label}
      </button>
    </div>
  );
}

export function Advices({ advice = [] }: { advice?: Advice[] }) {
  return (
    <>
      {advice.length > 0 && <h3>What you can do</h3>}
      {advice.map(({ text, command }) => (
        <div key={text + command}>
          <p>
            <Words text={text} />
          </p>
          {command && <Command text={command} />}
        </div>
      ))}
    </>
  );
}

export function Card({
  title,
  total,
  tools,
  children,
}: {
  title: string;
  total: number;
  tools?: ComponentChildren;
  children: ComponentChildren;
}) {
  return (
    <section class="card" aria-label={title}>
      <div class="line heading">
        <h2>
          {title} {total > 0 && <span class="muted">{number(total)}</span>}
        </h2>
        {tools}
      </div>
      {children}
    </section>
  );
}

/** An empty list means "none" only if its sources are current. */
export function Empty({ sources, children }: { sources: Source[]; children: ComponentChildren }) {
  const status = sources.find((one) => one.status !== "Live")?.status ?? "Live";
  const texts = {
    Live: children,
    Loading: "Loading…",
    Forbidden: "Unknown: missing permission.",
    Failed: "Unknown while disconnected.",
  };
  return <p class="empty muted">{texts[status]}</p>;
}

/** The first rows of a list, and more on request. */
export function Rows<T>({
  items,
  total = items.length,
  first = 10,
  row,
}: {
  items: T[];
  total?: number;
  first?: number;
  row: (item: T) => ComponentChildren;
}) {
  const [limit, setLimit] = useState(first);
  return (
    <>
      <ul class="rows">{items.slice(0, limit).map(row)}</ul>
      {total > limit && (
        <p class="line more muted">
          {number(Math.min(limit, items.length))} of {number(total)}
          {items.length > limit && (
            <button type="button" onClick={() => setLimit(limit * 4)}>
              Show more
            </button>
          )}
        </p>
      )}
    </>
  );
}
