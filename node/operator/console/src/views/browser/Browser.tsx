import { useState } from "react";
import { toRaw, unescapeBytes } from "../../lib/bytes";
import { compact, count, plural } from "../../lib/format";
import { go, href, useParam } from "../../lib/route";
import { Empty, Loaded, QueryBar, Select } from "../../ui/basics";
import { openDialog } from "../../ui/dialogs";
import { BulkForm } from "./BulkForm";
import { NewKeyForm } from "./keyForms";
import { KeyPanel } from "./KeyPanel";
import { KeyTree } from "./KeyTree";
import { nameOfType, typeOfName, TYPES } from "./types";
import { type KeyFilter, KEYS_MAX, useKeyScan } from "./useKeyScan";

/** The types that the "New key" form creates, plus those that are created in their own views. */
const KINDS = [...TYPES, "queue", "graphdata"];

export default function Browser() {
  const [keyParam, matchParam] = [useParam("key"), useParam("match")];
  const [filter, setFilter] = useState({ match: "", type: "", expiry: "" });
  const [version, setVersion] = useState(0);
  const [edits, setEdits] = useState(0);
  const [checked, setChecked] = useState<ReadonlySet<string>>(new Set());
  // Keep the search pattern when clicking a key removes it from the URL.
  if (matchParam !== null && matchParam !== filter.match) setFilter({ ...filter, match: matchParam });
  const scan = useKeyScan(filter, version);
  const name = keyParam === null ? undefined : unescapeBytes(keyParam);
  function rescan() {
    setVersion((n) => n + 1);
    setChecked(new Set());
  }
  const find = (match: string) => (match === filter.match ? rescan() : go(href("browser", { match })));
  const bulk = (action: "Delete" | "Expire") =>
    openDialog(`${action} keys`, <BulkForm action={action} selection={[...checked]} onChange={rescan} />);
  return (
    <div className="split">
      <section className="keys" aria-label="Key list">
        <div className="heading">
          <h1>Browser</h1>
          <div className="actions">
            <button className="primary" onClick={() => openDialog("New key", <NewKeyForm onDone={rescan} />)}>
              New key
            </button>
          </div>
        </div>
        <QueryBar label="Name, prefix or pattern" initial={filter.match} action="Scan" onSubmit={find} />
        <Filters filter={filter} onChange={setFilter} />
        <KeyTree
          keys={scan.data?.keys}
          scale={scan.data?.scale ?? 1}
          current={name === undefined ? undefined : toRaw(name)}
          edits={edits}
          checked={checked}
          onCheck={setChecked}
        />
        <Loaded query={scan}>{({ keys }) => !keys.length && <Empty title="No keys found" />}</Loaded>
        {checked.size > 0 && (
          <div className="footer">
            <b className="grow">{count(checked.size)} selected</b>
            <button onClick={() => setChecked(new Set())}>Clear</button>
            <button onClick={() => bulk("Expire")}>Expire…</button>
            <button onClick={() => bulk("Delete")}>Delete…</button>
          </div>
        )}
        <ScanProgress scan={scan} />
      </section>
      <section className="detail" aria-label="Key">
        {name === undefined ? (
          <Empty title="Choose a key">Its value opens here. Tick keys or folders to delete or expire many at once.</Empty>
        ) : (
          <KeyPanel key={`${version} ${keyParam}`} name={name} onEdit={() => setEdits((n) => n + 1)} onGone={rescan} />
        )}
      </section>
    </div>
  );
}

function Filters({ filter, onChange }: { filter: KeyFilter; onChange: (filter: KeyFilter) => void }) {
  return (
    <div className="toolbar">
      <Select
        label="Type"
        none="All types"
        options={KINDS.map(nameOfType)}
        value={nameOfType(filter.type)}
        onChange={(name) => onChange({ ...filter, type: typeOfName(name) })}
      />
      <Select
        label="Expiry"
        none="Any expiry"
        options={["Expiring", "Persistent"]}
        value={filter.expiry}
        onChange={(expiry) => onChange({ ...filter, expiry })}
      />
    </div>
  );
}

function ScanProgress({ scan }: { scan: ReturnType<typeof useKeyScan> }) {
  const { keys = [], complete, scale = 1 } = scan.data ?? {};
  if (complete) return <div className="footer">{plural(keys.length, "key")} · scan complete</div>;
  if (keys.length >= KEYS_MAX) return <div className="footer">The list is full at {plural(keys.length, "key")}. Narrow the pattern.</div>;
  return (
    <div className="footer">
      <span className="grow">
        {keys.length
          ? `${count(keys.length)} of about ${compact(keys.length * scale)} keys`
          : `None in about ${compact(scan.visited)} scanned`}
      </span>
      <button disabled={scan.loading} onClick={scan.reload}>
        {scan.loading ? "Scanning…" : "Scan more"}
      </button>
    </div>
  );
}
