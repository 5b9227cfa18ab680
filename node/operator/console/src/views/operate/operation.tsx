// Operations that the node carries out with moonctl: a dialog shows the plan, and a card then shows the progress.
import { type ReactNode, useEffect, useState } from "react";
import { request, session } from "../../lib/api";
import { clock, duration } from "../../lib/format";
import { useLatest, useQuery } from "../../lib/hooks";
import { Store, useStore } from "../../lib/store";
import { Card, Field, Loaded, Status } from "../../ui/basics";
import { Form, KEEP_OPEN, openDialog } from "../../ui/dialogs";

export interface Operation {
  action: string;
  state: "running" | "done" | "failed" | "cancelled";
  started: number;
  ended?: number;
  output: string;
  messages: string;
  progress: string;
}
interface Answer {
  backup_url: string;
  operation: Operation | null;
}
export interface Intent {
  title: string;
  button: string;
  about: ReactNode;
  request: Record<string, string>;
  /** The text to show as the plan, for an action that has no dry run. */
  plan?: string;
  danger?: boolean;
  /** Inputs whose values are added to the request. The plan is fetched once they are filled in. */
  options?: { names: string[]; inputs: ReactNode };
}

const NAMES: Record<string, string> = {
  rebalance: "Rebalance",
  failover: "Failover",
  drain: "Drain",
  remove: "Removal of a node",
  backup: "Backup",
  verify: "Check of a backup",
  restore: "Restore",
};
const TONES = { running: "warn", done: "ok", failed: "bad", cancelled: "warn" } as const;

const started = new Store(0);
const printed = ({ output, messages }: Operation) => (output + messages).trim();

/** Runs a listing or a dry run. On failure it throws moonctl's error output. */
export async function ask(body: object): Promise<Answer & { operation: Operation }> {
  const { operation, backup_url } = await request<Answer>("POST", "operation", body);
  if (operation?.state !== "done") throw new Error(operation ? printed(operation) : "");
  return { operation, backup_url };
}

export const operate = (intent: Intent) => openDialog(intent.title, <Planner {...intent} />);

function Planner({ button, about, request: fixed, plan: given, danger, options }: Intent) {
  const needsPassword = session.get()?.logged_in;
  const asksFirst = !given && (needsPassword || options);
  // Keep the request, so that the operation that runs is exactly the one whose plan was shown.
  const [body, setBody] = useState<object | undefined>(asksFirst ? undefined : fixed);
  const plan = useQuery(async () => given ?? (body ? printed((await ask({ ...body, dry_run: true })).operation) : ""), [body]);
  async function submit(field: (name: string) => string) {
    const password = field("password");
    if (!body) {
      setBody({ ...fixed, password, ...Object.fromEntries(options?.names.map((name) => [name, field(name).trim()]) ?? []) });
      return KEEP_OPEN;
    }
    await request("POST", "operation", { ...body, password });
    started.set(started.get() + 1);
  }
  return (
    <Form action={body ? button : "Show the plan"} danger={danger && !!body} disabled={body && !plan.data} onSubmit={submit}>
      <p>{about}</p>
      <div className="form" onChange={() => asksFirst && setBody(undefined)}>
        {options?.inputs}
        {needsPassword && <Field label="Your password" name="password" type="password" autoComplete="current-password" required />}
      </div>
      {body && <Loaded query={plan}>{(text) => <Plan>{text}</Plan>}</Loaded>}
    </Form>
  );
}

export const Plan = ({ children }: { children: string }) => (
  <pre className="printed" role="group" aria-label="Plan" tabIndex={0}>
    {children}
  </pre>
);

function Progress({ line }: { line: string }) {
  const [, done, total] = /([\d.]+) of (?:about )?([\d.]+)/.exec(line) ?? [];
  return (
    <>
      <progress aria-label="Progress" value={done} max={total} />
      <small>{line || "Starting…"}</small>
    </>
  );
}

/** Shows the latest operation of the node that serves the console, even if another user started it. */
export function OperationCard({ onEnd }: { onEnd?: () => void }) {
  const [operation, setOperation] = useState<Operation | null>(null);
  const look = async () => setOperation((await request<Answer>("GET", "operation")).operation);
  useQuery(look, [useStore(started)], operation?.state === "running" ? 300 : 3000);
  const [ended, report] = [operation?.ended, useLatest(onEnd)];
  useEffect(() => {
    if (ended) report.current?.();
  }, [ended, report]);
  if (!operation) return null;
  const { action, state, progress } = operation;
  const cancel = () =>
    openDialog(
      "Stop this operation",
      <Form danger action="Stop" onSubmit={() => request("DELETE", "operation")}>
        <p>What it has done so far stays. A restore that is stopped leaves a part of the keys.</p>
      </Form>,
    );
  return (
    <Card
      title="Operation"
      hint={`started at ${clock(operation.started)}`}
      actions={state === "running" && <button onClick={cancel}>Stop</button>}
    >
      <Status tone={TONES[state]}>
        {NAMES[action] ?? action}: {state}
        {ended && ` after ${duration((ended - operation.started) / 1000)}`}
      </Status>
      {state === "running" && <Progress line={progress} />}
      {printed(operation) && (
        <pre className="printed" tabIndex={0}>
          {printed(operation)}
        </pre>
      )}
    </Card>
  );
}
