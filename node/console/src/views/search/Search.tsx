import { useState } from "react";
import { call } from "../../lib/api";
import type { Bytes } from "../../lib/bytes";
import { formatCommand, parseCommands } from "../../lib/commandLine";
import { count, percent, plural, size } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { list, text } from "../../lib/reply";
import { go, href, useParam } from "../../lib/route";
import { Card, Empty, Field, LinkButton, Loaded, Page, QueryBar, Select } from "../../ui/basics";
import { confirmCommand, Form, openDialog } from "../../ui/dialogs";
import { type Column, KeyLink, Table } from "../../ui/Table";
import { describeIndex, findDocuments, type Hit, type Index, PAGE, readableFields } from "./indexes";
import { Vectors } from "./Vectors";

export default function Search() {
  const names = useQuery(async () =>
    list(await call("FT._LIST"))
      .map(text)
      .sort(),
  );
  const wanted = useParam("index");
  const name = names.data?.find((other) => other === wanted) ?? names.data?.[0];
  const index = useQuery(async () => (name === undefined ? null : describeIndex(name)), [name], 5000);
  const actions = (
    <>
      {name !== undefined && (
        <>
          <Select label="Index" options={names.data ?? []} value={name} onChange={(index) => go(href("search", { index }))} />
          <button
            onClick={() =>
              confirmCommand("Drop this index", "The hashes stay. Only the index is removed.", ["FT.DROPINDEX", name], names.reload)
            }
          >
            Drop
          </button>
        </>
      )}
      <button className="primary" onClick={() => openDialog("New index", <NewIndexForm onDone={names.reload} />)}>
        New index
      </button>
    </>
  );
  return (
    <Page
      title="Search & vectors"
      hint={index.data && `${plural(index.data.documents, "document")} · ${size(index.data.memory)}`}
      actions={actions}
    >
      <Loaded query={names}>
        {() => (
          <Loaded query={index}>
            {(data) =>
              data ? (
                <Explorer key={name} index={data} />
              ) : (
                <Empty title="This database has no index yet">An index finds hashes by words, tags, numbers, places and vectors.</Empty>
              )
            }
          </Loaded>
        )}
      </Loaded>
    </Page>
  );
}

function NewIndexForm({ onDone }: { onDone: () => void }) {
  async function create(field: (name: string) => string) {
    const index = field("name").trim();
    await call("FT.CREATE", index, "ON", "HASH", "PREFIX", 1, field("prefix").trim(), "SCHEMA", ...parseCommands(field("schema")).flat());
    go(href("search", { index }));
    onDone();
  }
  return (
    <Form action="Create" onSubmit={create}>
      <Field label="Name" name="name" required />
      <Field label="Prefix of the keys" name="prefix" defaultValue="doc:" />
      <label className="field">
        Schema, a field on each line
        <textarea
          name="schema"
          rows={6}
          spellCheck={false}
          defaultValue={"title TEXT\ntopic TAG\nvec VECTOR HNSW 6 TYPE FLOAT32 DIM 384 DISTANCE_METRIC COSINE"}
        />
      </label>
    </Form>
  );
}

function Explorer({ index }: { index: Index }) {
  const [{ query, runs }, setSearch] = useState({ query: "*", runs: 0 });
  const [origin, setOrigin] = useState<Bytes>();
  const vector = index.fields.find(({ type }) => type === "VECTOR");
  return (
    <>
      {index.indexed < 1 && <div className="note">Existing keys are still being indexed: {percent(index.indexed)} done.</div>}
      {index.failures > 0 && (
        <div className="note">
          {plural(index.failures, "document")} could not be indexed. The last was {index.lastFailure}
        </div>
      )}
      <QueryBar
        label="Query: words, @tag:{value}, @number:[1 5]"
        initial=""
        action="Search"
        onSubmit={(typed) => setSearch({ query: typed.trim() || "*", runs: runs + 1 })}
      />
      {vector && <Vectors index={index} first={vector} query={query} runs={runs} origin={origin} onOrigin={setOrigin} />}
      <Documents key={runs} index={index} query={query} onSimilar={vector && setOrigin} />
      <Card title="Schema" hint={`keys ${index.prefixes.join("*, ")}*`} span={4}>
        <Table
          rows={index.fields}
          columns={[
            ["Field", (field) => field.name, "mono"],
            ["Type", (field) => field.type],
            ["Options", (field) => field.details, "dim wrap"],
          ]}
        />
      </Card>
    </>
  );
}

function Documents({ index, query, onSimilar }: { index: Index; query: string; onSimilar?: (key: Bytes) => void }) {
  const [offset, setOffset] = useState(0);
  const found = useQuery(() => findDocuments(index, query, offset), [query, offset, index.indexed]);
  const total = found.data?.total ?? 0;
  const columns: Column<Hit>[] = [
    ["Key", (hit) => <KeyLink name={hit.key} />, "mono"],
    ...readableFields(index).map((name): Column<Hit> => [name, (hit) => text(hit.fields[name])]),
  ];
  if (found.data?.hits.some(({ score }) => score)) columns.push(["Score", (hit) => hit.score.toFixed(3), "right"]);
  if (onSimilar) columns.push(["", (hit) => <LinkButton onClick={() => onSimilar(hit.key)}>Similar</LinkButton>, "right"]);
  const actions = (
    <>
      <a href={href("console", { command: formatCommand(["FT.EXPLAIN", index.name, query]) })}>Explain</a>
      <button disabled={!offset} onClick={() => setOffset(offset - PAGE)}>
        Previous
      </button>
      <button disabled={offset + PAGE >= total} onClick={() => setOffset(offset + PAGE)}>
        Next
      </button>
    </>
  );
  return (
    <Card
      title="Documents"
      hint={total > 0 && `${offset + 1}–${Math.min(total, offset + PAGE)} of ${count(total)}`}
      span={8}
      actions={actions}
    >
      <Loaded query={found}>{({ hits }) => <Table rows={hits} columns={columns} empty="No document matches" />}</Loaded>
    </Card>
  );
}
