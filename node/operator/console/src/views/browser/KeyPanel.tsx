import { useState } from "react";
import { checked } from "../../lib/api";
import { type Bytes, display, escapeBytes } from "../../lib/bytes";
import { clip, duration, size } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { href } from "../../lib/route";
import { Empty, Loaded } from "../../ui/basics";
import { confirmCommand, openDialog } from "../../ui/dialogs";
import { QueuePanel } from "../queues/QueuePanel";
import { CollectionEditor } from "./CollectionEditor";
import { COLLECTIONS } from "./collections";
import { ConsumerGroups } from "./ConsumerGroups";
import { JsonEditor } from "./JsonEditor";
import { ExpiryForm, RenameForm } from "./keyForms";
import { Series } from "./Series";
import { Sketch, SKETCHES } from "./Sketch";
import { StringEditor } from "./StringEditor";
import { describeKeys, JSON_TYPE, ttlTone, TypeBadge } from "./types";

interface Props {
  name: Bytes;
  onEdit: () => void;
}

async function describe(name: Bytes) {
  const [meta] = await describeKeys([name]);
  checked(meta?.refusal);
  return meta;
}

export function KeyPanel({ name, onEdit, onGone }: Props & { onGone: () => void }) {
  const [refreshes, setRefreshes] = useState(0);
  const query = useQuery(() => describe(name), [name, refreshes]);
  // Poll the metadata separately from the editor, so that a failed poll does not discard what is being typed.
  const now = useQuery(() => describe(name), [name], 1000);
  if (!query.data) return <Loaded query={query}>{() => null}</Loaded>;
  const { type } = query.data;
  const history = <a href={href("history", { key: escapeBytes(name) })}>History</a>;
  if (type === "none")
    return <Empty title="This key does not exist">It was deleted, has expired, or is in another database.{history}</Empty>;
  const { ttl, size: bytes } = now.data ?? query.data;
  return (
    <>
      <div className="heading">
        <h2 className="key-name">{clip(display(name)) || '""'}</h2>
        <TypeBadge type={type} />
        <span className="dim">{ttl === -2 ? "no longer exists" : size(bytes)}</span>
        <div className="actions">
          {type === "vectorset" && <a href={href("search", { set: escapeBytes(name) })}>Map and search</a>}
          {history}
          <button
            className={ttl >= 0 ? ttlTone(ttl) : ""}
            onClick={() => openDialog("Expiry", <ExpiryForm name={name} ttl={ttl} onDone={onEdit} />)}
          >
            {ttl >= 0 ? `Expires in ${duration(ttl / 1000)}` : "No expiry"}
          </button>
          <button onClick={() => setRefreshes(refreshes + 1)}>Refresh</button>
          <button onClick={() => openDialog("Rename", <RenameForm name={name} onDone={onGone} />)}>Rename</button>
          <button onClick={() => confirmCommand("Delete this key", "This cannot be undone.", ["UNLINK", name], onGone)}>Delete</button>
        </div>
      </div>
      {type === "stream" && <ConsumerGroups name={name} />}
      <Editor name={name} type={type} onEdit={onEdit} />
    </>
  );
}

function Editor({ type, ...props }: Props & { type: string }) {
  const kind = COLLECTIONS[type];
  if (kind && type === "TSDB-TYPE") return <Series kind={kind} {...props} />;
  if (kind) return <CollectionEditor kind={kind} {...props} />;
  if (type === "string") return <StringEditor {...props} />;
  if (type === JSON_TYPE) return <JsonEditor {...props} />;
  if (SKETCHES[type]) return <Sketch kind={SKETCHES[type]} {...props} />;
  if (type === "queue") return <QueuePanel {...props} />;
  if (type.startsWith("graph"))
    return (
      <Empty title="This key holds a graph">
        <a href={href("graph", { name: display(props.name) })}>Open it in the Graph view</a>
      </Empty>
    );
  return (
    <Empty title={`There is no editor for the type ${type}`}>
      <a href={href("console")}>Use its commands in the console</a>
    </Empty>
  );
}
