import { useState } from "react";
import { call } from "../../lib/api";
import { size } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { bytes, list, num, record, type Reply, text } from "../../lib/reply";
import { href } from "../../lib/route";
import { Card, Field, LinkButton, Loaded, Page, Segments, Status } from "../../ui/basics";
import { confirmCommand, Form, openDialog } from "../../ui/dialogs";
import { type Column, Table } from "../../ui/Table";
import { Events } from "./Events";

type Slot = Record<string, Reply>;

export default function Changes() {
  const slots = useQuery(async () => list(await call("CDC.SLOT", "LIST")).map(record), [], 2000);
  const drop = (slot: Slot) =>
    confirmCommand("Drop this slot", "Its consumer loses its place in the stream.", ["CDC.SLOT", "DROP", bytes(slot.name)], slots.reload);
  const columns: Column<Slot>[] = [
    ["Name", (slot) => text(slot.name), "mono"],
    [
      "State",
      ({ state }) =>
        state === "broken" ? (
          <Status tone="bad">broken: drop it and start its consumer over</Status>
        ) : (
          <Status tone="ok">{text(state)}</Status>
        ),
    ],
    ["Cursor", (slot) => text(slot.cursor), "mono wide"],
    ["Lag", (slot) => size(num(slot["lag-bytes"])), "right"],
    ["", (slot) => <LinkButton onClick={() => drop(slot)}>Drop</LinkButton>, "right"],
  ];
  return (
    <Page title="Change stream" actions={<a href={href("settings", { filter: "cdc-" })}>Before-images and lag limit</a>}>
      <Card
        title="Slots"
        hint="Each keeps the log for one consumer"
        actions={
          <button className="primary" onClick={() => openDialog("New slot", <SlotForm onDone={slots.reload} />)}>
            New slot
          </button>
        }
      >
        <Loaded query={slots}>{(rows) => <Table rows={rows} columns={columns} height={220} empty="No slots" />}</Loaded>
      </Card>
      <Events />
    </Page>
  );
}

function SlotForm({ onDone }: { onDone: () => void }) {
  const [start, setStart] = useState("All data");
  return (
    <Form
      action="Create"
      onSubmit={(value) => call("CDC.SLOT", "CREATE", value("name").trim(), start === "All data" ? "0" : "$").then(onDone)}
    >
      <Field label="Name" name="name" required />
      <Segments label="Start" options={["All data", "New changes only"]} value={start} onChange={setStart} />
    </Form>
  );
}
