// One graph: the editor, the slider for valid time, the drawing and the rows.
import type { EditorView } from "@codemirror/view";
import { useEffect, useMemo, useRef, useState } from "react";
import { formatCommand } from "../../lib/commandLine";
import { useKept, useLatest, useQuery } from "../../lib/hooks";
import { href } from "../../lib/route";
import { Card, Loaded, Problem, Segments, Select } from "../../ui/basics";
import { Form, openDialog } from "../../ui/dialogs";
import { createEditor, setText } from "../../ui/editor";
import { type Column, Table } from "../../ui/Table";
import { TimeSlider } from "../../ui/TimeSlider";
import { type GraphResult, quoteName, readSchema, runCypher, type Schema, validTimes } from "./cypher";
import { Drawing } from "./Drawing";
import { completeCypher, cypherTokens } from "./language";

const NO_SCHEMA: Schema = { labels: [], types: [], properties: [], procedures: [] };
const NEIGHBOURS_MAX = 50;

const sampleQuery = (label = "") =>
  `MATCH (n${label && `:${quoteName(label)}`}) OPTIONAL MATCH (n)-[e]->(m) WITH n, e, m LIMIT 1000 RETURN n, e, m ORDER BY e IS NULL LIMIT 30`;
const deletes = (query: string) =>
  cypherTokens(query).some(({ from, to, kind }) => kind === "command" && /^(delete|drop)$/i.test(query.slice(from, to)));

function Editor({ query, schema, onRun }: { query: string; schema: Schema; onRun: (query: string) => void }) {
  const parent = useRef<HTMLDivElement>(null);
  const view = useRef<EditorView>(undefined);
  const latest = useLatest({ schema, run: () => onRun(view.current?.state.doc.toString() ?? "") });
  useEffect(() => {
    if (!parent.current) return;
    view.current = createEditor(parent.current, {
      label: "Cypher query",
      placeholder: "MATCH (n) RETURN n",
      tokenize: cypherTokens,
      complete({ state, pos, explicit }) {
        const found = completeCypher(state.sliceDoc(0, pos), latest.current.schema, explicit);
        return found ? { from: pos - found.length, options: found.options } : null;
      },
      onRun: () => latest.current.run(),
    });
    return () => view.current?.destroy();
  }, [latest]);
  useEffect(() => {
    if (view.current && view.current.state.doc.toString() !== query) setText(view.current, query);
  }, [query]);
  return (
    <div className="prompt">
      <div ref={parent} className="grow" />
      <button className="primary" onClick={() => latest.current.run()}>
        Run
      </button>
    </div>
  );
}

/** The result of the query, joined with the neighbours of the nodes that were clicked. */
function useExpanded(name: string, result: GraphResult | undefined, ids: string[], validAt?: number) {
  const one = (id: string) => `MATCH (n)-[e]-(m) WHERE id(n) = ${id} RETURN e, m LIMIT ${NEIGHBOURS_MAX}`;
  const query = useKept(useQuery(async () => (ids.length ? runCypher(name, ids.map(one), { validAt }) : null), [ids, validAt]));
  const more = ids.length ? query.data : null;
  const joined = useMemo(() => {
    const unique = <T extends { id: string }>(a: T[] = [], b: T[] = []) => [
      ...new Map([...a, ...b].map((item) => [item.id, item])).values(),
    ];
    return { nodes: unique(result?.nodes, more?.nodes), edges: unique(result?.edges, more?.edges) };
  }, [result, more]);
  return { ...joined, error: query.error };
}

export function Explorer({ name }: { name: string }) {
  const [mode, setMode] = useState("Read only");
  // `mayWrite` applies to one run only, so that moving the slider or switching the mode never repeats a write.
  const [run, setRun] = useState({ query: sampleQuery(), mayWrite: false, validAt: undefined as number | undefined, runs: 0 });
  const [expanded, setExpanded] = useState<string[]>([]);
  const result = useKept(useQuery(() => runCypher(name, [run.query], run), [run.runs]));
  const written = run.mayWrite && !result.loading ? run.runs : 0;
  const { data: schema = NO_SCHEMA } = useKept(useQuery(() => readSchema(name), [written]));
  const hasValidTime = schema.properties.some((property) => /^valid_(from|to)$/.test(property));
  const { data: span } = useKept(useQuery(async () => (hasValidTime ? validTimes(name) : null), [hasValidTime, written]));
  const { error, ...drawn } = useExpanded(name, result.data, expanded, run.validAt);
  function start(query: string, mayWrite = false) {
    setExpanded([]);
    setRun({ ...run, query, mayWrite: mayWrite && run.validAt === undefined, runs: run.runs + 1 });
  }
  const confirm = (query: string) =>
    openDialog(
      "Run this query?",
      <Form danger action="Run" onSubmit={() => start(query, true)}>
        <p>It deletes from the graph, and cannot be undone.</p>
        <code>{query}</code>
      </Form>,
    );
  const mayWrite = mode !== "Read only";
  return (
    <>
      <Editor query={run.query} schema={schema} onRun={(query) => (mayWrite && deletes(query) ? confirm(query) : start(query, mayWrite))} />
      <div className="toolbar wrapping">
        <Segments label="Mode" options={["Read only", "Allow writes"]} value={mode} onChange={setMode} />
        <Select
          label="Show a label"
          none="Show a label…"
          options={schema.labels}
          value=""
          onChange={(label) => start(sampleQuery(label))}
        />
        {span && (
          <TimeSlider
            label="VALID_AT"
            {...span}
            open="any time"
            onChange={(validAt) => validAt !== run.validAt && setRun({ ...run, validAt, mayWrite: false, runs: run.runs + 1 })}
          />
        )}
      </div>
      {error && <Problem>{error}</Problem>}
      <Loaded query={{ ...result, reload: () => start(run.query) }}>
        {(data) => (
          <>
            {drawn.nodes.length > 0 && (
              <Drawing {...drawn} onExpand={(id) => setExpanded([...new Set([...expanded, id])])} onQuery={start} />
            )}
            <Rows result={data} explain={formatCommand(["GRAPH.EXPLAIN", name, run.query])} />
          </>
        )}
      </Loaded>
    </>
  );
}

const Rows = ({ result, explain }: { result: GraphResult; explain: string }) => (
  <Card title="Rows" hint={result.statistics.join(" · ")} actions={<a href={href("console", { command: explain })}>Explain</a>}>
    <Table
      rows={result.rows}
      height={400}
      empty="No rows"
      columns={result.columns.map((title, i): Column<string[]> => [title, (row) => row[i], "mono"])}
    />
  </Card>
);
