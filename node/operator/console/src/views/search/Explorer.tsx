// One index or vector set: the query, its results, and then the pictures.
import { useState } from "react";
import { type Bytes, escapeBytes } from "../../lib/bytes";
import { formatCommand } from "../../lib/commandLine";
import { count, percent, plural } from "../../lib/format";
import { useKept, useQuery } from "../../lib/hooks";
import { text } from "../../lib/reply";
import { href } from "../../lib/route";
import { Card, LinkButton, Loaded, Problem, QueryBar, Segments, Select } from "../../ui/basics";
import { type Column, KeyLink, Table } from "../../ui/Table";
import { TimeSlider } from "../../ui/TimeSlider";
import { Compare, type Way } from "./Compare";
import {
  findByWords,
  findDocuments,
  findHybrid,
  historyOf,
  type Index,
  mistakeIn,
  namesOf,
  PAGE,
  readableFields,
  spaceOfIndex,
} from "./indexes";
import { Layers } from "./Layers";
import { type Effort, probeOf, type Space } from "./space";
import { VectorMap } from "./VectorMap";

const LIKE = "Like this key, or [0.1, -0.4, …]";

function useEffort(asOf?: number) {
  const [k, setK] = useState("10 results");
  const [ef, setEf] = useState("");
  const controls = (
    <>
      <Select label="Results" options={["5 results", "10 results", "25 results"]} value={k} onChange={setK} />
      <Select
        label="Candidates of the search"
        none="Default EF"
        options={["EF 10", "EF 25", "EF 64", "EF 200"]}
        value={ef}
        onChange={setEf}
      />
    </>
  );
  const effort: Effort = { k: parseInt(k), ef: Number(ef.slice("EF ".length)), asOf };
  return { effort, controls };
}

export function SetExplorer({ space }: { space: Space & { first: Bytes } }) {
  const [like, setLike] = useState(escapeBytes(space.first));
  const { effort, controls } = useEffort();
  const { data: probe, error } = useKept(useQuery(() => probeOf(space, like), [like]));
  const shared = { space, probe, effort, onLike: (key: Bytes) => setLike(escapeBytes(key)) };
  const ways: Way[] = [
    { title: "Vector", score: "Distance", find: probe && (() => space.nearest(probe.vector, effort)) },
    { title: "Exact", score: "Distance", find: probe && (() => space.nearest(probe.vector, { ...effort, exact: true })) },
  ];
  return (
    <>
      <div className="toolbar">
        <div className="grow">
          <QueryBar
            label={LIKE.replace("key", "element")}
            initial={like}
            action="Find similar"
            onSubmit={(typed) => setLike(typed.trim())}
          />
        </div>
        {controls}
      </div>
      {error && <Problem>{error}</Problem>}
      {probe && <Compare {...shared} inputs={[]} ways={ways} />}
      <VectorMap {...shared} />
      {probe && <Layers {...shared} probe={probe} ef={effort.ef} />}
    </>
  );
}

/** If no document is chosen, uses the vector of the best text match, because the console has no embedding model. */
async function findProbe(index: Index, space: Space | undefined, words: string, like: string) {
  const [best] = !space || like || !words ? [] : await findByWords(index, words, 1).catch(() => []);
  if (space && like) return probeOf(space, like);
  return space && best ? probeOf(space, escapeBytes(best.key)).catch(() => null) : null;
}

export function IndexExplorer({ index }: { index: Index }) {
  const vectorFields = namesOf(index, "VECTOR");
  const [{ words, like, runs, form }, setSearch] = useState({ words: "", like: "", runs: 0, form: "Table" });
  const [fieldName, setFieldName] = useState(vectorFields[0] ?? "");
  const [asOf, setAsOf] = useState<number>();
  const { effort, controls } = useEffort(asOf);
  const { data: mistake } = useQuery(() => mistakeIn(index, words), [words]);
  const field = index.fields.find(({ name }) => name === fieldName);
  const space = field && spaceOfIndex(index, field);
  const { data: found, error } = useKept(useQuery(() => findProbe(index, space, words, like), [fieldName, words, like, runs]));
  const probe = found ?? undefined;
  const search = (change: { words?: string; like?: string }, next = { words, like, ...change }) =>
    setSearch({ ...next, runs: runs + 1, form: space && (next.like || next.words) ? "Side by side" : "Table" });
  const onLike = (key: Bytes) => search({ like: escapeBytes(key) });
  const ways: Way[] = [
    { title: "Words", score: "Score", find: words ? () => findByWords(index, words, effort.k, asOf) : undefined },
    { title: "Vector", score: "Distance", find: space && probe && (() => space.nearest(probe.vector, effort)) },
    {
      title: "Hybrid",
      score: "Score",
      find: field && probe && words ? () => findHybrid(index, field, words, probe.vector, effort.k, asOf) : undefined,
    },
  ];
  return (
    <>
      <Notes index={index} />
      <div className="toolbar halves">
        <QueryBar
          label="Query: words, @tag:{value}, @number:[1 5]"
          initial=""
          action="Search"
          onSubmit={(typed) => search({ words: typed.trim() })}
        />
        {space && <QueryBar label={LIKE} initial={like} action="Find similar" onSubmit={(typed) => search({ like: typed.trim() })} />}
      </div>
      <div className="toolbar wrapping">
        {space && (
          <Segments
            label="Show as"
            options={["Table", "Side by side"]}
            value={form}
            onChange={(form) => setSearch({ words, like, runs, form })}
          />
        )}
        {vectorFields.length > 1 && <Select label="Vector field" options={vectorFields} value={fieldName} onChange={setFieldName} />}
        {space && controls}
        <AsOf index={index} onChange={setAsOf} />
      </div>
      {error && <Problem>{error}</Problem>}
      {mistake && <div className="note">This is searched as plain text, because it is no query. {mistake}</div>}
      {space && form !== "Table" ? (
        <>
          <Compare {...{ space, probe, effort, ways, onLike }} inputs={[words, runs]} />
          <small>
            {probe &&
              `The vector is that of ${probe.name}${like ? "" : ", the best match of the words"}. ✓ marks its exact nearest, and recall is their share. Neither says how well a result fits the words.`}
          </small>
        </>
      ) : (
        <Documents key={runs} index={index} query={words || "*"} asOf={asOf} onSimilar={space && onLike} />
      )}
      {space && <VectorMap key={space.id} {...{ space, probe, effort, onLike }} />}
      {space && probe && <Layers {...{ space, probe, onLike }} ef={effort.ef} />}
      <Schema index={index} />
    </>
  );
}

function AsOf({ index, onChange }: { index: Index; onChange: (time?: number) => void }) {
  const { data: span } = useQuery(() => historyOf(index), [], 2000);
  if (span) return <TimeSlider label="AS_OF" {...span} open="now" onChange={onChange} />;
  return (
    span === null && (
      <a className="actions" href={href("history")}>
        Keep history to search the past
      </a>
    )
  );
}

function Notes({ index }: { index: Index }) {
  return (
    <>
      {index.indexed < 1 && <div className="note">Existing keys are still being indexed: {percent(index.indexed)} done.</div>}
      {index.failures > 0 && (
        <div className="note">
          {plural(index.failures, "document")} could not be indexed. The last was {index.lastFailure}
        </div>
      )}
    </>
  );
}

const Schema = ({ index }: { index: Index }) => (
  <Card title="Schema" hint={`${index.isJson ? "JSON" : "hash"} keys ${index.prefixes.join("*, ")}*`}>
    <Table
      rows={index.fields}
      columns={[
        ["Field", (field) => field.name, "mono"],
        ["Type", (field) => field.type],
        ["Options", (field) => field.details, "dim wide wrap"],
      ]}
    />
  </Card>
);

function Documents({ index, query, asOf, onSimilar }: { index: Index; query: string; asOf?: number; onSimilar?: (key: Bytes) => void }) {
  const [offset, setOffset] = useState(0);
  const found = useKept(useQuery(() => findDocuments(index, query, offset, asOf), [query, offset, asOf, index.indexed]));
  const { total = 0, hits = [] } = found.data ?? {};
  type Row = (typeof hits)[number];
  const columns: Column<Row>[] = [
    ["Key", (hit) => <KeyLink name={hit.key} />, "mono"],
    ...readableFields(index).map((name): Column<Row> => [name, (hit) => text(hit.fields[name])]),
  ];
  if (query !== "*") columns.push(["Score", (hit) => hit.score.toFixed(3), "right"]);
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
    <Card title="Documents" hint={total > 0 && `${offset + 1}–${Math.min(total, offset + PAGE)} of ${count(total)}`} actions={actions}>
      <Loaded query={found}>{() => <Table rows={hits} columns={columns} empty="No document matches" />}</Loaded>
    </Card>
  );
}
