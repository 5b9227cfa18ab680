import { useState } from "react";
import { href } from "../../lib/route";
import { Card, Page, Segments } from "../../ui/basics";
import { confirmCommand } from "../../ui/dialogs";
import { Clients } from "./Clients";
import { SlowLogTable, useSlowLog } from "./SlowLog";

export default function Activity() {
  const slowLog = useSlowLog(128);
  const [order, setOrder] = useState("Latest");
  const clear = () => confirmCommand("Clear the slow log", "Its entries are lost.", ["SLOWLOG", "RESET"], slowLog.reload);
  return (
    <Page title="Slow log & clients" actions={<a href={href("console", { command: "MONITOR" })}>Watch all commands live</a>}>
      <Card
        title="Slow log"
        actions={
          <>
            <a href={href("settings", { filter: "slower-than" })}>Threshold</a>
            <Segments label="Order" options={["Latest", "Slowest"]} value={order} onChange={setOrder} />
            <button onClick={clear}>Clear</button>
          </>
        }
      >
        <SlowLogTable query={slowLog} slowestFirst={order === "Slowest"} />
      </Card>
      <Clients title="Clients" />
    </Page>
  );
}
