// The latest changes of the chosen database, from the WAL of every primary. Reading them does not advance any CDC slot.
import { useRef, useState } from "react";
import { database } from "../../lib/api";
import type { Bytes } from "../../lib/bytes";
import { askNodes, callOn, chosenNodes, type FromNodes } from "../../lib/cluster";
import { formatCommand } from "../../lib/commandLine";
import { clip, indentJson, timestamp } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { list, text } from "../../lib/reply";
import { Card, LinkButton, Loaded, QueryBar } from "../../ui/basics";
import { closeDialog, openDialog } from "../../ui/dialogs";
import { Missing } from "../../ui/nodes";
import { type Column, KeyLink, Table } from "../../ui/Table";

type Word = string | { _b64: string };
interface Change {
  json: string;
  op: string;
  ts_ms: number;
  after: { command: string; args: Word[]; key: Word | null };
}

const KEPT = 200;
const KINDS: Record<string, string> = { r: "snapshot", c: "create", u: "write", d: "delete" };
const bytesOf = (word: Word): Bytes => (typeof word === "string" ? word : { base64: word._b64 });
const parse = (json: string): Change => ({ ...(JSON.parse(json) as Change), json });
const showJson = ({ json }: Change) =>
  openDialog(
    "Event",
    <div className="form">
      <pre tabIndex={0}>{clip(indentJson(json), 100_000)}</pre>
      <button onClick={closeDialog}>Close</button>
    </div>,
  );

const COLUMNS: Column<Change>[] = [
  ["Time", (change) => timestamp(change.ts_ms)],
  ["Kind", ({ op }) => KINDS[op] ?? op],
  ["Key", ({ after }) => after.key !== null && <KeyLink name={bytesOf(after.key)} />, "mono"],
  ["Change", ({ after }) => formatCommand([after.command, ...after.args.map(bytesOf)]), "mono wide"],
  ["", (change) => <LinkButton onClick={() => showJson(change)}>JSON</LinkButton>, "right"],
];

/** `restart` skips to the end of the stream. That makes the node scan its WAL, so it happens only when the user asks. */
function useLatestChanges(prefix: string, paused: boolean) {
  const [round, setRound] = useState(0);
  const start = {
    id: `${round} ${prefix}`,
    cursors: new Map<string, string>(),
    rows: [] as Change[],
    behind: false,
    from: undefined as FromNodes<unknown> | undefined,
  };
  const tail = useRef(start);
  async function poll(signal: AbortSignal) {
    const old = tail.current.id === start.id ? tail.current : start;
    if (paused) return old;
    const cursors = new Map(old.cursors);
    const from = await askNodes(
      chosenNodes().filter(({ slots }) => slots),
      async (node) => {
        const [reply] = await callOn(node, [
          "CDC.READ",
          "*",
          cursors.get(node.id) ?? "$",
          "LIMIT",
          KEPT,
          "DB",
          database.get(),
          "MATCH",
          prefix,
        ]);
        const [cursor, ...events] = list(reply);
        cursors.set(node.id, text(cursor));
        return (events.slice(-KEPT) as string[]).map(parse).reverse();
      },
    );
    signal.throwIfAborted();
    const fresh = from.answers.flatMap(({ value }) => value).sort((a, b) => b.ts_ms - a.ts_ms);
    const behind = from.answers.some(({ value }) => value.length === KEPT);
    return (tail.current = { ...old, rows: [...fresh, ...old.rows].slice(0, KEPT), cursors, behind, from });
  }
  const restart = () => setRound(round + 1);
  return { ...useQuery(poll, [start.id], 1000), reload: restart };
}

export function Events() {
  const [prefix, setPrefix] = useState("");
  const [paused, setPaused] = useState(false);
  const query = useLatestChanges(prefix, paused);
  return (
    <Card
      title="Live changes"
      hint={query.data?.behind ? "falling behind: filter, or skip to now" : "latest first"}
      actions={
        <>
          <QueryBar label="Key prefix" initial={prefix} action="Filter" onSubmit={setPrefix} />
          <button onClick={query.reload}>Skip to now</button>
          <button onClick={() => setPaused(!paused)}>{paused ? "Resume" : "Pause"}</button>
        </>
      }
    >
      <Missing from={query.data?.from} />
      <Loaded query={query}>
        {({ rows }) => <Table rows={rows} columns={COLUMNS} empty={prefix ? `Waiting for a write to ${prefix}…` : "Waiting for a write"} />}
      </Loaded>
    </Card>
  );
}
