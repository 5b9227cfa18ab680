import { useState } from "react";
import { askNodes, callOn, chosenNodes, useNodes } from "../../lib/cluster";
import { href } from "../../lib/route";
import { Card, Page, Segments } from "../../ui/basics";
import { confirmCommand } from "../../ui/dialogs";
import { NodeChoice, useChosenNode } from "../../ui/nodes";
import { Clients } from "./Clients";
import { Shapes } from "./Shapes";
import { SlowLogTable } from "./SlowLog";

export default function Activity() {
  const node = useChosenNode();
  const slowLog = useNodes([["SLOWLOG", "GET", 128]], 3000, node);
  const [order, setOrder] = useState("Latest");
  const clear = () =>
    confirmCommand(
      "Clear the slow log",
      "The entries of the nodes that are shown are lost.",
      ["SLOWLOG", "RESET"],
      slowLog.reload,
      (command) => askNodes(chosenNodes(node), (member) => callOn(member, command)),
    );
  const actions = (
    <>
      <a href={href("console", { command: "MONITOR" })}>Watch this node's commands live</a>
      <NodeChoice />
    </>
  );
  return (
    <Page title="Slow log & clients" actions={actions}>
      <Card
        title="Slow log"
        actions={
          <>
            <a href={href("settings", { filter: "slower-than", node })}>Threshold</a>
            <Segments label="Order" options={["Latest", "Slowest"]} value={order} onChange={setOrder} />
            <button onClick={clear}>Clear</button>
          </>
        }
      >
        <SlowLogTable query={slowLog} slowestFirst={order === "Slowest"} />
      </Card>
      <Shapes />
      <Clients title="Clients" />
    </Page>
  );
}
