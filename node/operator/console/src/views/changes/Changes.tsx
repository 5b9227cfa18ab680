import { useState } from "react";
import { call } from "../../lib/api";
import { callOn, cluster, type FromNodes, type Member, useInCluster, useNodes } from "../../lib/cluster";
import { size } from "../../lib/format";
import { bytes, list, num, record, type Reply, text } from "../../lib/reply";
import { href } from "../../lib/route";
import { Card, Field, LinkButton, Loaded, Page, Segments, Status } from "../../ui/basics";
import { confirmCommand, Form, openDialog } from "../../ui/dialogs";
import { type Column, Table } from "../../ui/Table";
import { Events } from "./Events";

type Slot = { node: Member; fields: Record<string, Reply> };

const isShared = ({ fields }: Slot) => fields.scope === "cluster";

/** Merges the CDC slots of all members. Cluster and group slots are listed by several members, so the first listing of each is used. */
function slotsOf({ answers }: FromNodes<Reply[]>): Slot[] {
  const all = answers.flatMap(({ node, value }) => list(value[0]).map((slot) => ({ node, fields: record(slot) })));
  const owner = (slot: Slot) => (isShared(slot) ? "" : slot.fields.scope === "group" ? (slot.node.primary ?? slot.node.id) : slot.node.id);
  const id = (slot: Slot) => `${owner(slot)} ${text(slot.fields.name)}`;
  return [...new Map(all.reverse().map((slot) => [id(slot), slot])).values()].reverse();
}

export default function Changes() {
  const slots = useNodes([["CDC.SLOT", "LIST"]], 2000);
  const inCluster = useInCluster();
  const drop = (slot: Slot) =>
    confirmCommand(
      "Drop this slot",
      "Its consumer loses its place in the stream.",
      ["CDC.SLOT", "DROP", bytes(slot.fields.name)],
      slots.reload,
      (command) => (isShared(slot) ? call(...command) : callOn(slot.node, command)),
    );
  const columns: Column<Slot>[] = [
    ["Name", ({ fields }) => text(fields.name), "mono"],
    ...(inCluster ? [["Of", (slot) => (isShared(slot) ? "the cluster" : slot.node.address)] as Column<Slot>] : []),
    [
      "State",
      ({ fields: { state } }) =>
        state === "broken" ? (
          <Status tone="bad">broken: drop it and start its consumer over</Status>
        ) : (
          <Status tone="ok">{text(state)}</Status>
        ),
    ],
    ["Cursor", ({ fields }) => text(fields.cursor), "mono wide"],
    ["Lag", ({ fields }) => size(num(fields["lag-bytes"])), "right"],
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
        <Loaded query={slots}>{(from) => <Table rows={slotsOf(from)} columns={columns} height={220} empty="No slots" />}</Loaded>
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
      onSubmit={(value) =>
        call(
          "CDC.SLOT",
          "CREATE",
          value("name").trim(),
          start === "All data" ? "0" : "$",
          ...(cluster.get().enabled ? ["CLUSTER"] : []),
        ).then(onDone)
      }
    >
      <Field label="Name" name="name" required />
      <Segments label="Start" options={["All data", "New changes only"]} value={start} onChange={setStart} />
    </Form>
  );
}
