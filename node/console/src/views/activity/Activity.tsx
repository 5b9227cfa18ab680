import { useState } from "react";
import { call } from "../../lib/api";
import { count, duration, size } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { type Fields, parseFields } from "../../lib/live";
import { lines } from "../../lib/reply";
import { href } from "../../lib/route";
import { Card, Filter, Loaded, Page, Segments } from "../../ui/basics";
import { confirmCommand } from "../../ui/dialogs";
import { type Column, Table } from "../../ui/Table";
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
      <Clients />
    </Page>
  );
}

function Clients() {
  const [filter, setFilter] = useState("");
  const clients = useQuery(async () => lines(await call("CLIENT", "LIST")), [], 5000);
  const disconnect = ({ id = "", addr }: Fields) =>
    confirmCommand(
      "Disconnect this client",
      `The connection from ${addr} is closed. The client may connect again.`,
      ["CLIENT", "KILL", "ID", id],
      clients.reload,
    );
  const columns: Column<Fields>[] = [
    ["ID", (row) => row.id, "dim"],
    ["Address", (row) => row.addr, "mono"],
    ["Name", (row) => row.name || row["lib-name"]],
    ["User", (row) => row.user],
    ["Last command", (row) => row.cmd?.toUpperCase().replace("|", " "), "mono"],
    ["Commands", (row) => count(Number(row["tot-cmds"])), "right"],
    ["Memory", (row) => size(Number(row["tot-mem"])), "right"],
    ["Age", (row) => duration(Number(row.age)), "right"],
    ["Idle", (row) => duration(Number(row.idle)), "right"],
    [
      "",
      (row) => (
        <button className="link" onClick={() => disconnect(row)}>
          Disconnect
        </button>
      ),
      "right",
    ],
  ];
  const matching = (all: string[]) =>
    all.filter((line) => line.toLowerCase().includes(filter.trim().toLowerCase())).map((line) => parseFields(line.split(" "), "="));
  return (
    <Card
      title="Clients"
      hint={clients.data && `${count(clients.data.length)} connected`}
      actions={<Filter label="Filter clients" value={filter} onChange={setFilter} />}
    >
      <Loaded query={clients}>{(all) => <Table rows={matching(all)} columns={columns} empty="No client matches" />}</Loaded>
    </Card>
  );
}
