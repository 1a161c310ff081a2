// The JSON of cli/src/commands/ui/state, of cli/src/commands/report/summary/text.rs and of analysis/src/explain.

export type Source = { status: "Loading" | "Live" | "Forbidden" | "Failed"; message?: string };
export type NodeState = "Ready" | "NotReady" | "Cordoned" | "Draining" | "Blocked" | "Drained";
export type Phase = "Pending" | "Draining" | "Acting" | "Verifying" | "Done" | "Failed" | "Skipped" | "Gone";
export type Node = {
  name: string;
  state: NodeState;
  ready: boolean;
  podsLeft: number;
  maintenances: string[];
  /** The most relevant first. */
  rollouts: { rollout: string; phase: Phase }[];
};
export type Zone = { name: string; nodes: Node[] };
/** Where a pod's eviction stands, in the words of `explain`. `tone` is a class. */
export type Standing = { words: string; tone: string };
export type Blocker = {
  maintenance: string | null;
  standing: Standing;
  node: string;
  pod: string;
  reason: string;
  message: string;
  since: string | null;
};
export type Eviction = {
  standing: Standing;
  pod: string;
  interceptor: string | null;
  message: string;
  since: string | null;
};
export type OtherDrain = {
  node: string;
  drainer: string;
  since: string | null;
  isDraining: boolean;
  isCordoned: boolean;
  lastAttempt: string | null;
  podsLeft: number;
};
export type Oldest<T> = { items: T[]; total: number };

export type Maintenance = {
  name: string;
  phase: "Blocked" | "Draining" | "Completing" | "Drained" | "Cordoned" | "Planned" | "Complete";
  reason: string;
  since: string | null;
  selectedNodes: number;
  drainedNodes: number;
  podsLeft: number;
  /** By the history, which is some seconds behind. */
  podsRemoved: number;
};

export type Advice = { text: string; command?: string };
export type Counts = Record<
  "total" | "pending" | "active" | "done" | "failed" | "skipped" | "gone",
  number
> & { stillTriggered?: number };
export type RolloutNode = { name: string; phase: Phase; phaseTime?: string; message?: string };

export type Rollout = {
  name: string;
  state: "Stopped" | "Blocked" | "Running" | "Canceling" | "Paused" | "Waiting" | "Idle" | "Complete";
  /** As `kubectl get noderollouts` shows it. `state` only chooses the colour. */
  displayState: string;
  reason: string;
  action: string;
  since: string | null;
  counts: Counts;
  nodes: RolloutNode[];
  stillTriggeredNodes?: string[];
  /** What an idle rollout waits for. */
  awaited?: string;
  blocked: { reason: string; message: string } | null;
  nextWindow: string | null;
  settings?: { name: string; text: string }[];
  advice: Advice[];
  /** For each of `nodes`. */
  adviceByNode: Record<string, Advice[]>;
};

export type State = {
  revision: number;
  /** The context. Empty without a kubeconfig. */
  cluster: string;
  namespace: string | null;
  doctor: string;
  sources: Record<"nodes" | "nodemaintenances" | "evictionrequests" | "noderollouts", Source>;
  health: { unreachable: string | null; controllerDown: string | null };
  lost: { message: string; advice: string; command: string | null }[];
  zones: Zone[];
  rollouts: Rollout[];
  maintenances: Maintenance[];
  otherDrains: Oldest<OtherDrain>;
  blockers: Oldest<Blocker>;
  mayMissBlockers: boolean;
  hasFullBlockerList: boolean;
  evictions: Oldest<Eviction>;
};

export type Turn = {
  name: string;
  isHook?: boolean;
  state: "Waiting" | "Active" | "Done" | "Failed" | "PassedOver" | "Canceled";
  since?: string;
  ended?: string;
  heartbeat?: string;
  expectedFinish?: string;
  deadline?: string;
  message?: string;
};

export type Explanation = {
  namespace: string;
  pod: string;
  node?: string;
  workload?: string;
  state:
    | "NotRequested"
    | "Pending"
    | "Intercepted"
    | "Evicting"
    | "Terminating"
    | "Evicted"
    | "Canceled"
    | "LeftAlone";
  requestedAt?: string;
  askedBy: { name: string; maintenances?: string[]; user?: string; cause?: string; deadline?: string }[];
  turns: Turn[];
  blocked?: { reason: string; since?: string; message: string };
  cancellationNote?: string;
  ignoreBudgetsAfter?: string;
  failedAttempts: number;
  nextAttempt?: string;
  outcome?: string;
  budgets?: string[];
  hook?: string[];
  habits?: string[];
  advice?: Advice[];
};

export type Explained = {
  explanations: Explanation[];
  /** One for each explanation. */
  standings: Standing[];
  hidden: number;
  others: Explanation[];
  vanished: string[];
  nothing: string;
};

export type Summary = {
  heading: string;
  columns: string[];
  rows: [label: string, ...counts: string[]][];
  sections: {
    title: string;
    outcome: string;
    groups: { cause: string; names: string; remedy: string | null }[];
    advice: string[];
  }[];
  notes: string[];
  optIn: { title: string; sentences: string[]; commands: string[] } | null;
};

export type Report = {
  heading: string;
  sections: {
    title: string;
    rows: { workload: string; length: string; node: string; time: string; cause: string }[];
    more: number;
  }[];
  totals: string[];
  notes: string[];
};
