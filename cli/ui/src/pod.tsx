// What `explain` says about one pod.

import { count, duration } from "./format";
import type { Explanation, Standing, Turn } from "./types";
import { Advices, StandingBadge, Time } from "./widgets";

const isFinished = (pod: Explanation) => pod.state === "Evicted" || pod.state === "Canceled";

export function PodRow({ pod, standing }: { pod: Explanation; standing?: Standing }) {
  const name = `${pod.namespace}/${pod.pod}`;
  return (
    <li>
      <div class="line">
        <a href={`#pod/${name}`}>{name}</a>
        {standing && <StandingBadge standing={standing} />}
      </div>
      <p>{pod.blocked?.message ?? pod.turns.find((turn) => turn.state === "Active")?.message}</p>
    </li>
  );
}

/** `standing` is absent for a blocker that is no pod. */
export function Pod({ pod, standing }: { pod: Explanation; standing?: Standing }) {
  const { blocked } = pod;
  // The plugin's sentence about the only PDB says what the controller's does, and whether it can ever change.
  const message =
    blocked?.reason === "Budget" && pod.budgets?.length === 1 ? pod.budgets[0] : blocked?.message;
  return (
    <>
      {standing && (
        <p class="muted">
          <StandingBadge standing={standing} /> {pod.workload}{" "}
          {pod.node && (
            <>
              on <a href={`#node/${pod.node}`}>{pod.node}</a>
            </>
          )}
        </p>
      )}
      {blocked && (
        <div class={`notice ${standing?.tone ?? "Blocked"}`}>
          <p class="line">
            <b>{blocked.reason}</b>
            <Time at={blocked.since} />
          </p>
          <p>{message}</p>
        </div>
      )}
      {pod.budgets
        ?.filter((text) => text !== message)
        .map((text) => (
          <p key={text}>{text}</p>
        ))}
      {pod.hook?.map((text) => (
        <p key={text}>{text}</p>
      ))}
      {pod.ignoreBudgetsAfter && (
        <p>
          PDBs stop protecting this pod <Time at={pod.ignoreBudgetsAfter} until />: a requester has asked that
          the pod then be deleted instead of evicted.
        </p>
      )}
      {pod.cancellationNote && <p>{pod.cancellationNote}</p>}
      {blocked?.reason !== "BusyPod" &&
        pod.habits?.map((habit) => (
          <p key={habit}>The pod has the annotation {habit}, which does not delay this eviction.</p>
        ))}
      {pod.requestedAt && (
        <>
          <h3>Timeline</h3>
          <Timeline pod={pod} isBlocked={standing?.tone === "Blocked"} />
        </>
      )}
      <Advices advice={pod.advice} />
    </>
  );
}

function Timeline({ pod, isBlocked }: { pod: Explanation; isBlocked: boolean }) {
  return (
    <ol class="timeline" aria-label="Timeline">
      <li class="Done">
        <p class="line">
          <b>Eviction requested</b>
          <span class="muted">
            <Time at={pod.requestedAt} /> ago
          </span>
        </p>
        {pod.askedBy.map(({ name, maintenances, user, cause, deadline }) => (
          <p key={name} class="muted">
            by {maintenances?.join("; ") ?? cause ?? name}
            {user && ` for ${user}`}
            {deadline && !isFinished(pod) && (
              <>
                , which deletes the pod <Time at={deadline} until />
              </>
            )}
          </p>
        ))}
      </li>
      {pod.turns.map((turn) => (
        <Step key={turn.name} turn={turn} pod={pod} isBlocked={isBlocked} />
      ))}
      {pod.outcome && <li class={pod.state}>{pod.outcome}</li>}
    </ol>
  );
}

function Step({ turn, pod, isBlocked }: { turn: Turn; pod: Explanation; isBlocked: boolean }) {
  const state = turn.state === "Active" && isFinished(pod) ? "Done" : turn.state;
  const isActive = state === "Active";
  const isRejected = isActive && pod.blocked && pod.state === "Evicting" && pod.failedAttempts > 0;
  const label = {
    Waiting: isFinished(pod) ? "not needed" : "waiting",
    Active: (
      <>
        active for <Time at={turn.since} />
      </>
    ),
    Done:
      turn.since && turn.ended
        ? `done in ${duration(Date.parse(turn.ended) - Date.parse(turn.since))}`
        : "done",
    Failed: "failed",
    PassedOver: "skipped",
    Canceled: "canceled",
  }[state];
  return (
    <li class={isActive && isBlocked ? "Blocked" : state}>
      <p class="line">
        <b>{turn.name}</b>
        <span class="muted">{label}</span>
      </p>
      {isRejected ? (
        <p class="muted">
          {count(pod.failedAttempts, "attempt")} rejected{pod.nextAttempt && ". Next attempt: "}
          <Time at={pod.nextAttempt} until />
        </p>
      ) : (
        turn.message && turn.message !== pod.blocked?.message && <blockquote>{turn.message}</blockquote>
      )}
      {isActive && turn.heartbeat && !isRejected && (
        <p class="muted">
          Last heartbeat <Time at={turn.heartbeat} /> ago
        </p>
      )}
      {isActive && <End {...turn} hasFailed={pod.blocked?.reason === "HookFailed"} />}
    </li>
  );
}

/** Only a hook's `deadline` is shown. Heartbeats keep postponing that of any other step, and the advice says when its wait ends. */
function End({ isHook, expectedFinish, deadline, hasFailed }: Turn & { hasFailed: boolean }) {
  const finish = hasFailed ? undefined : expectedFinish;
  const isCutShort = isHook && deadline && !(finish && Date.parse(finish) < Date.parse(deadline));
  if (!isCutShort && !finish) return null;
  const expectation = isHook ? "This attempt times out" : "Expected to finish";
  return (
    <p class="muted">
      {isCutShort ? "Deadline" : expectation} <Time at={isCutShort ? deadline : finish} until />
    </p>
  );
}
