import { useState } from "react";
import { call } from "../../lib/api";
import { type Bytes, display } from "../../lib/bytes";
import { summarize } from "../../lib/decode";
import { clip, duration, plural } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { num, record } from "../../lib/reply";
import { LinkButton, Loaded, QueryBar, Segments } from "../../ui/basics";
import { Decoded } from "../../ui/Decoded";
import { Form, openDialog, toast } from "../../ui/dialogs";
import { type Column, Table } from "../../ui/Table";
import type { Collection, Item, Page } from "./collections";
import { changed, edit, type Expectation } from "./edit";
import { readValues, ValueInput } from "./ValueInput";

interface Props {
  name: Bytes;
  kind: Collection;
  onEdit: () => void;
}

const asRead = (kind: Collection, item: Item): Expectation => ({ test: kind.unchanged, seen: item, otherwise: changed(kind.noun) });

function addItem({ name, kind, onEdit }: Props) {
  async function add(values: Item) {
    const otherwise = `This ${kind.noun} exists already. Edit it instead.`;
    const reply = await edit(name, [kind.add(name, values)], { test: kind.absent ?? "true", seen: [values[0], ""], otherwise });
    if (reply === 0 && !kind.lengthField) throw new Error(otherwise);
    onEdit();
  }
  openDialog(
    `Add ${kind.noun}`,
    <Form action="Add" onSubmit={(field) => add(readValues(field, kind.inputs))}>
      {kind.inputs.map((label) => (
        <ValueInput key={label} label={label} />
      ))}
    </Form>,
  );
}

function openItem({ name, kind, onEdit }: Props, item: Item) {
  const { update, columns } = kind;
  const label = columns.at(-1) ?? "";
  openDialog(
    `${columns[0]} ${clip(display(item[0]), 50)}`,
    <Form
      action="Save"
      disabled={!update}
      onSubmit={(field) => update && edit(name, update(name, item, readValues(field, [label])[0]), asRead(kind, item)).then(onEdit)}
    >
      <Decoded value={item[columns.length - 1] ?? ""} />
      <ValueInput label={label} initial={item[columns.length - 1]} rows={10} readOnly={!update} />
    </Form>,
  );
}

function removeItem({ name, kind, onEdit }: Props, item: Item) {
  openDialog(
    `Remove this ${kind.noun}`,
    <Form danger action="Remove" onSubmit={() => edit(name, kind.remove(name, item), asRead(kind, item)).then(onEdit)}>
      <code>{clip(item.map(display).join("  "))}</code>
    </Form>,
  );
}

function Items({ page: { items, ttls = [] }, ...props }: Props & { page: Page }) {
  const { columns: titles, update } = props.kind;
  const columns = titles.map((title, i): Column<Item> => [
    title,
    (item) => summarize(item[i] ?? ""),
    i === titles.length - 1 ? "mono wide" : "mono",
  ]);
  const notes = props.kind.note?.(items);
  if (notes) columns.push([notes.title, (_, i) => notes.cells[i], "mono dim right"]);
  const expiries = ttls.map((ttl) => (ttl < 0 ? "" : duration(ttl / 1000)));
  if (expiries.some(Boolean)) columns.push(["Expires", (_, i) => expiries[i], "right"]);
  columns.push([
    "",
    (item) => (
      <>
        <LinkButton onClick={() => openItem(props, item)}>{update ? "Edit" : "View"}</LinkButton>
        <LinkButton onClick={() => removeItem(props, item)}>Remove</LinkButton>
      </>
    ),
    "right",
  ]);
  return (
    <div className="card">
      <Table rows={items} columns={columns} height={620} empty="Nothing on this page" />
    </div>
  );
}

export function CollectionEditor({ name, kind, onEdit }: Props) {
  const [{ pattern, cursors }, setPlace] = useState({ pattern: "", cursors: [] as Bytes[] });
  const [order, setOrder] = useState(kind.orders?.[0] ?? "");
  const length = useQuery(async () => {
    const reply = await call(kind.lengthCommand, name);
    return num(kind.lengthField ? record(reply)[kind.lengthField] : reply);
  }, [name]);
  const page = useQuery(() => kind.read(name, cursors.at(-1), pattern, order === kind.orders?.[1]), [name, cursors, pattern, order]);
  const next = page.data?.next;
  const props = {
    name,
    kind,
    onEdit() {
      toast("Saved");
      length.reload();
      page.reload();
      onEdit();
    },
  };
  const find = (typed: string) => setPlace({ pattern: !typed || /[*?[]/.test(typed) ? typed : `*${typed}*`, cursors: [] });
  function sort(chosen: string) {
    setOrder(chosen);
    setPlace({ pattern, cursors: [] });
  }
  return (
    <>
      <div className="toolbar wrapping">
        <span className="dim grow">{plural(length.data ?? NaN, kind.noun)}</span>
        {kind.orders && !pattern && <Segments label="Order" options={kind.orders} value={order} onChange={sort} />}
        {kind.searchable && <QueryBar label={`Find a ${kind.noun}`} initial="" action="Find" onSubmit={find} />}
        {(next || cursors.length > 0) && (
          <>
            <button disabled={!cursors.length} onClick={() => setPlace({ pattern, cursors: cursors.slice(0, -1) })}>
              Previous
            </button>
            <button disabled={!next} onClick={() => next && setPlace({ pattern, cursors: [...cursors, next] })}>
              Next
            </button>
          </>
        )}
        <button onClick={() => addItem(props)}>Add {kind.noun}</button>
      </div>
      <Loaded query={page}>{(data) => <Items page={data} {...props} />}</Loaded>
    </>
  );
}
