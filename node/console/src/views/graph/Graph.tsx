import { useState } from "react";
import { call } from "../../lib/api";
import { formatCommand } from "../../lib/commandLine";
import { useQuery } from "../../lib/hooks";
import { list, text } from "../../lib/reply";
import { go, href, useParam } from "../../lib/route";
import { Card, Empty, Loaded, Page, QueryBar, Segments, Select, Try } from "../../ui/basics";
import { confirmCommand } from "../../ui/dialogs";
import { type Column, Table } from "../../ui/Table";
import { runCypher } from "./cypher";
import { Drawing } from "./Drawing";

const EXAMPLE = `GRAPH.QUERY sky "CREATE (:Moon {name: 'Io'})-[:ORBITS]->(:Planet {name: 'Jupiter'})"`;

const sampleQuery = (label = "") =>
  `MATCH (n${label && `:\`${label.replaceAll("`", "``")}\``}) OPTIONAL MATCH (n)-[e]->(m) RETURN n, e, m LIMIT 300`;

const listGraphs = async () =>
  list(await call("GRAPH.LIST"))
    .map(text)
    .sort();

export default function Graph() {
  const names = useQuery(listGraphs);
  const wanted = useParam("name");
  const name = names.data?.find((other) => other === wanted) ?? names.data?.[0];
  const actions = name !== undefined && (
    <>
      <Select label="Graph" options={names.data ?? []} value={name} onChange={(name) => go(href("graph", { name }))} />
      <button
        onClick={() => confirmCommand("Delete this graph", "All its nodes and edges are lost.", ["GRAPH.DELETE", name], names.reload)}
      >
        Delete
      </button>
    </>
  );
  return (
    <Page title="Graph" actions={actions}>
      <Loaded query={names}>
        {() => {
          return name === undefined ? (
            <Empty title="This database has no graph yet">
              The first write creates one.
              <Try command={EXAMPLE} />
            </Empty>
          ) : (
            <Explorer key={name} name={name} />
          );
        }}
      </Loaded>
    </Page>
  );
}

function Explorer({ name }: { name: string }) {
  const [mode, setMode] = useState("Read only");
  const [{ query, runs }, setRun] = useState({ query: sampleQuery(), runs: 0 });
  // Only a new run sends the query: a write must not be repeated because the mode was switched.
  const result = useQuery(() => runCypher(name, query, mode !== "Read only"), [runs]);
  const run = (next: string) => setRun({ query: next, runs: runs + 1 });
  return (
    <>
      <div className="toolbar">
        <div className="grow">
          <QueryBar label="Cypher query" initial={query} action="Run" onSubmit={run} />
        </div>
        <Select
          label="Show a label"
          none="Show a label…"
          options={result.data?.labels ?? []}
          value=""
          onChange={(label) => run(sampleQuery(label))}
        />
        <Segments label="Mode" options={["Read only", "Allow writes"]} value={mode} onChange={setMode} />
      </div>
      <Loaded query={result}>
        {(data) => (
          <>
            {data.nodes.length > 0 && <Drawing result={data} onQuery={run} />}
            <Card
              title="Rows"
              hint={data.statistics.join(" · ")}
              actions={<a href={href("console", { command: formatCommand(["GRAPH.EXPLAIN", name, query]) })}>Explain</a>}
            >
              <Table
                rows={data.rows}
                height={400}
                empty="No rows"
                columns={data.columns.map((title, i): Column<string[]> => [title, (row) => row[i], "mono"])}
              />
            </Card>
          </>
        )}
      </Loaded>
    </>
  );
}
