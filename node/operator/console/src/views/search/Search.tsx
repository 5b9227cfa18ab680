import { call } from "../../lib/api";
import { escapeBytes, fromRaw, unescapeBytes } from "../../lib/bytes";
import { parseCommands } from "../../lib/commandLine";
import { plural, size } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { list, text } from "../../lib/reply";
import { go, href, useParam } from "../../lib/route";
import { Empty, Field, Loaded, Page } from "../../ui/basics";
import { confirmCommand, Form, openDialog } from "../../ui/dialogs";
import { useKeyScan } from "../browser/useKeyScan";
import { IndexExplorer, SetExplorer } from "./Explorer";
import { describeIndex } from "./indexes";
import { spaceOfSet } from "./space";

const SETS_MAX = 200;

function Choice({ indexes, sets, value }: { indexes: string[]; sets: string[]; value: string }) {
  const group = (label: string, kind: string, names: string[]) =>
    names.length > 0 && (
      <optgroup label={label}>
        {names.map((name) => (
          <option key={name} value={href("search", { [kind]: name })}>
            {name}
          </option>
        ))}
      </optgroup>
    );
  return (
    <select aria-label="Index or vector set" value={value} onChange={(event) => go(event.target.value)}>
      {group("Indexes", "index", indexes)}
      {group("Vector sets", "set", sets)}
    </select>
  );
}

export default function Search() {
  const names = useQuery(async () =>
    list(await call("FT._LIST"))
      .map(text)
      .sort(),
  );
  const scanned = useKeyScan({ match: "", type: "vectorset", expiry: "" }, 0).data?.keys ?? [];
  const [wantedIndex, wantedSet] = [useParam("index"), useParam("set")];
  const sets = [
    ...new Set([...scanned.slice(0, SETS_MAX).map((raw) => escapeBytes(fromRaw(raw))), ...(wantedSet === null ? [] : [wantedSet])]),
  ].sort();
  const name = wantedSet === null ? (names.data?.find((other) => other === wantedIndex) ?? names.data?.[0]) : undefined;
  const set = wantedSet ?? (name === undefined && !names.loading ? sets[0] : undefined);
  const index = useQuery(async () => (name === undefined ? null : describeIndex(name)), [name], 5000);
  const space = useQuery(async () => (set === undefined ? null : spaceOfSet(unescapeBytes(set))), [set]);
  const drop = (index: string) =>
    confirmCommand("Drop this index", "The keys stay. Only the index is removed.", ["FT.DROPINDEX", index], names.reload);
  const actions = (
    <>
      {(name ?? set) !== undefined && (
        <Choice indexes={names.data ?? []} sets={sets} value={href("search", name === undefined ? { set: set ?? "" } : { index: name })} />
      )}
      {name !== undefined && <button onClick={() => drop(name)}>Drop</button>}
      <button className="primary" onClick={() => openDialog("New index", <NewIndexForm onDone={names.reload} />)}>
        New index
      </button>
    </>
  );
  const hint = index.data
    ? `${plural(index.data.documents, "document")} · ${size(index.data.memory)}`
    : space.data && `${plural(space.data.size, "element")} · ${plural(space.data.dim, "dimension")}`;
  const none = (
    <Empty title="This database has no index yet">An index finds hashes and JSON by words, tags, numbers, places and vectors.</Empty>
  );
  return (
    <Page title="Search & vectors" hint={hint} actions={actions}>
      {set !== undefined ? (
        <Loaded query={space}>
          {(data) => (data?.size ? <SetExplorer key={set} space={data} /> : <Empty title="There is no such vector set" />)}
        </Loaded>
      ) : (
        <Loaded query={names}>
          {() => <Loaded query={index}>{(data) => (data ? <IndexExplorer key={name} index={data} /> : none)}</Loaded>}
        </Loaded>
      )}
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
