// The summary of `kubectl drydock report`.

import { useReport } from "./api";
import type { Report } from "./types";
import { Age, Card } from "./widgets";

function Result({ heading, sections, totals, notes }: Report) {
  return (
    <>
      <p>{heading}</p>
      {sections.length > 0 && (
        <table>
          {sections.map(({ title, rows, more }) => (
            <tbody key={title}>
              <tr>
                <th scope="rowgroup" colSpan={5}>
                  <h3>{title}</h3>
                </th>
              </tr>
              {rows.map(({ workload, length, node, time, cause }, index) => (
                <tr key={`${index} ${workload}`}>
                  <th scope="row">
                    <b>{workload}</b>
                  </th>
                  <td class="time">{length}</td>
                  <td>{node}</td>
                  <td class="time muted">{time}</td>
                  <td class="cause">{cause}</td>
                </tr>
              ))}
              {more > 0 && (
                <tr>
                  <td class="muted" colSpan={5}>
                    And {more} more: <code>kubectl drydock report -o wide</code>
                  </td>
                </tr>
              )}
            </tbody>
          ))}
        </table>
      )}
      {totals.length > 0 && <p>{totals.join(" ")}</p>}
      {notes.map((note) => (
        <p key={note} class="muted">
          {note}
        </p>
      ))}
    </>
  );
}

export function PastDrains({ isDisconnected }: { isDisconnected: boolean }) {
  const { data, at, error } = useReport();
  return (
    <Card title="Past drains" total={0}>
      <div class="check report">
        {data ? <Result {...data} /> : <p class="muted">{error ?? "Loading…"}</p>}
        {data && (error || isDisconnected) && <Age verb="Read" at={at} error={!isDisconnected && error} />}
      </div>
    </Card>
  );
}
