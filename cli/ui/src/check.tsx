// The summary of `kubectl drydock check`.

import { useCheck } from "./api";
import type { Summary } from "./types";
import { Age, Card, Command } from "./widgets";

function Result({ heading, columns, rows, sections, notes, optIn }: Summary) {
  return (
    <>
      <p>{heading}</p>
      <table>
        <thead>
          <tr>
            <td />
            {columns.map((title) => (
              <th key={title} scope="col">
                {title}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map(([label, ...counts]) => (
            <tr key={label}>
              <th scope="row">{label}</th>
              {columns.map((title, index) => (
                <td key={title}>{counts[index]}</td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
      {sections.map(({ title, groups, advice }) => (
        <div key={title}>
          <h3>{title}</h3>
          {groups.map(({ cause, names, remedy }) => (
            <p key={cause}>
              <b>{cause}:</b> {names} {remedy && <span class="muted">{remedy}</span>}
            </p>
          ))}
          {advice.length > 0 && <p class="muted">{advice.join(" ")}</p>}
        </div>
      ))}
      {notes.map((note) => (
        <p key={note} class="muted">
          {note}
        </p>
      ))}
      {optIn && (
        <div>
          <h3>{optIn.title}</h3>
          <p>{optIn.sentences.join(" ")}</p>
          {optIn.commands.map((command) => (
            <Command key={command} text={command} />
          ))}
        </div>
      )}
    </>
  );
}

export function Check() {
  const [{ data, at, error, isRunning }, run] = useCheck();
  const button = (
    // A button that is `disabled` would lose the focus.
    <button type="button" aria-disabled={isRunning} onClick={run}>
      {isRunning ? "Checking…" : data ? "Check again" : "Check"}
    </button>
  );
  const idle = "Predicts which workloads will block a drain or go down if the nodes are drained one by one.";
  return (
    <Card title="Next upgrade" total={0} tools={button}>
      <Age verb="Checked" at={at} error={error} />
      <div class="check" aria-live="polite">
        {data ? <Result {...data} /> : <p class="muted">{idle}</p>}
      </div>
    </Card>
  );
}
