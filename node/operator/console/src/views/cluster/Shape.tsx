// The shape that the cluster's agent keeps: what is declared, the steps that are left, and the last jobs.
import { useState } from "react";
import { call, callAll } from "../../lib/api";
import { rowsOf } from "../../lib/cluster";
import type { Command } from "../../lib/commandLine";
import { clock, plural } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import type { Fields } from "../../lib/live";
import { Card, Field, Loaded, Select, Status } from "../../ui/basics";
import { confirmCommand, Form, KEEP_OPEN, openDialog } from "../../ui/dialogs";
import { Table } from "../../ui/Table";
import { Plan } from "../operate/operation";

const AGENT: Record<string, string> = {
  advises: "No shape is declared, so the agent only gives advice.",
  repairs: "The agent only replaces lost members.",
  paused: "The agent is paused.",
};

async function read() {
  const [shape, plan, jobs] = await callAll(["SHAPE", "PLAN", "JOBS"].map((word) => ["CLUSTER", "AGENT", word]));
  return { shape: rowsOf([shape ?? null])[0] ?? {}, plan: rowsOf(plan), jobs: rowsOf(jobs).reverse() };
}

function ShapeForm({ shape, onDone }: { shape: Fields; onDone: () => void }) {
  const [mode, setMode] = useState(shape.mode ?? "any");
  const [planned, setPlanned] = useState<{ options: Command; steps: string }>();
  async function submit(field: (name: string) => string) {
    if (planned) return call("CLUSTER", "AGENT", "SHAPE", ...planned.options).then(onDone);
    const options = ["PRIMARIES", field("primaries"), "REPLICAS", field("replicas"), "MODE", mode];
    const steps = rowsOf(await call("CLUSTER", "AGENT", "PLAN", ...options)).map(({ step }, i) => `${i + 1}. ${step}`);
    setPlanned({ options, steps: steps.join("\n") || "No step is needed, or none is possible with these nodes." });
    return KEEP_OPEN;
  }
  return (
    <Form action={planned ? "Declare this shape" : "Show the plan"} onSubmit={submit}>
      <p>The agent moves slots and replicas until the cluster has this shape, and then keeps it. To grow, start more nodes first.</p>
      <div className="form" onChange={() => setPlanned(undefined)}>
        <Field label="Primaries" name="primaries" type="number" min={1} defaultValue={shape.primaries} required />
        <Field label="Replicas of each" name="replicas" type="number" min={0} defaultValue={shape.replicas} required />
        <div className="field">
          Durability
          <Select label="Durability" options={["any", "async", "sync", "sync-fsync"]} value={mode} onChange={setMode} />
        </div>
      </div>
      {planned && <Plan>{planned.steps}</Plan>}
    </Form>
  );
}

const jobState = ({ state = "", error }: Fields) => (
  <Status tone={state === "running" ? "warn" : ["failing", "aborted"].includes(state) ? "bad" : "ok"}>
    {state}
    {error && `: ${error}`}
  </Status>
);

export function Shape() {
  const query = useQuery(read, [], 1000);
  const { shape = {}, plan = [], jobs = [] } = query.data ?? {};
  const pause = () =>
    shape.agent === "paused"
      ? confirmCommand("Resume the agent", "It goes on with its plan.", ["CLUSTER", "AGENT", "RESUME"], query.reload)
      : confirmCommand("Pause the agent", "It begins no further step. Failovers go on.", ["CLUSTER", "AGENT", "PAUSE"], query.reload);
  const actions = query.data && (
    <>
      {shape.agent !== "advises" && <button onClick={pause}>{shape.agent === "paused" ? "Resume" : "Pause"}</button>}
      <button onClick={() => openDialog("Change the shape", <ShapeForm shape={shape} onDone={query.reload} />)}>Change the shape</button>
    </>
  );
  const declared = `${plural(Number(shape.primaries), "primary")} with ${plural(Number(shape.replicas), "replica")} each`;
  return (
    <>
      <Card title="Shape" hint={query.data && declared} span={6} actions={actions}>
        <Loaded query={query}>
          {() => (
            <>
              <p>
                {AGENT[shape.agent ?? ""] ??
                  (plan.length ? `The agent has ${plural(plan.length, "step")} left.` : "The agent keeps this shape.")}
              </p>
              <Table rows={plan} height={200} empty="No step is planned" columns={[["Next steps", (row) => row.step, "wide wrap"]]} />
            </>
          )}
        </Loaded>
      </Card>
      <Card title="Jobs of the agent" hint="latest first" span={6}>
        <Table
          rows={jobs}
          height={230}
          empty="No job yet"
          columns={[
            ["Time", (job) => clock(Number(job.time)), "dim"],
            ["Step", (job) => job.step, "wide wrap"],
            ["State", jobState],
          ]}
        />
      </Card>
    </>
  );
}
