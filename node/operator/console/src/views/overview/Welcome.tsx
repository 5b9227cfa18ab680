// What an empty database shows: sample data, which the node generates step by step, and the tour.
import { useState } from "react";
import { call, database, request } from "../../lib/api";
import { useQuery } from "../../lib/hooks";
import { href } from "../../lib/route";
import { Store, useStore } from "../../lib/store";
import { messageOf } from "../../lib/format";
import { startTour } from "../../shell/Tour";
import { Problem, Select } from "../../ui/basics";

interface Step {
  step: number;
  steps: number;
  doing: string;
}

const SIZES: Record<string, object> = {
  "5,000 vectors": {},
  "20,000 vectors": { vectors: 20_000, nodes: 4000 },
  "50,000 vectors": { vectors: 50_000, nodes: 10_000 },
};

/** This state lives outside the view, so that loading continues while the user looks at another view. */
const loading = new Store<{ at?: Step; done?: boolean; error?: string } | undefined>(undefined);

export async function runSample(options: object, onStep: (at: Step) => void) {
  const db = database.get();
  for (let step = 0, steps = 1; step < steps; step++) {
    const at = await request<Step>("POST", "sample", { ...options, step, db });
    steps = at.steps;
    onStep(at);
  }
}

function load(options: object) {
  loading.set({});
  runSample(options, (at) => loading.set({ at })).then(
    () => loading.set({ done: true }),
    (error) => loading.set({ error: messageOf(error) }),
  );
}

export function Welcome() {
  const [amount, setAmount] = useState("5,000 vectors");
  const state = useStore(loading);
  const [isEmpty, setEmpty] = useState(false);
  useQuery(async () => setEmpty((await call("DBSIZE")) === 0), [!state], isEmpty ? 3000 : 0);
  if (!state && !isEmpty) return null;
  const tour = () => {
    if (state?.done) loading.set(undefined);
    startTour();
  };
  return (
    <section className="card welcome" aria-label="Welcome">
      <h2>{state?.done ? "The sample data is ready" : state && !state.error ? "Loading the sample data" : "This database is empty"}</h2>
      <p>
        The sample has keys of many types, articles with vectors, a graph and a queue. All its names begin with <b>demo:</b>, and{" "}
        <a href={href("help")}>Help</a> removes it again.
      </p>
      {state?.error && <Problem>{state.error}</Problem>}
      {state && !state.done && !state.error ? (
        <>
          <progress aria-label="Progress" value={state.at?.step} max={state.at?.steps} />
          <small>{state.at?.doing}</small>
        </>
      ) : (
        <div className="toolbar">
          {!state?.done && (
            <>
              <button className="primary" onClick={() => load(SIZES[amount] ?? {})}>
                Load sample data
              </button>
              <Select label="Size of the sample" options={Object.keys(SIZES)} value={amount} onChange={setAmount} />
            </>
          )}
          <button className={state?.done ? "primary" : ""} onClick={tour}>
            Take the tour
          </button>
          {state && <button onClick={() => loading.set(undefined)}>Close</button>}
        </div>
      )}
    </section>
  );
}
