import { useState } from "react";
import { call } from "../../lib/api";
import { count, duration, size } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { type Fields, parseFields } from "../../lib/live";
import { lines } from "../../lib/reply";
import { Card, Filter, LinkButton, Loaded } from "../../ui/basics";
import { confirmCommand } from "../../ui/dialogs";
import { type Column, Table } from "../../ui/Table";

const parseClient = (line: string) => parseFields(line.split(" "), "=");

/** With `flag`, only the clients that have this letter in CLIENT LIST. */
export function Clients({ title, flag = "", empty }: { title: string; flag?: string; empty?: string }) {
  const [filter, setFilter] = useState("");
  const clients = useQuery(
    async () => lines(await call("CLIENT", "LIST")).filter((line) => parseClient(line).flags?.includes(flag)),
    [flag],
    5000,
  );
  const disconnect = ({ id = "", addr }: Fields) =>
    confirmCommand(
      "Disconnect this client",
      `The connection from ${addr} is closed, and its open transaction aborted. The client may connect again.`,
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
    ["", (row) => <LinkButton onClick={() => disconnect(row)}>Disconnect</LinkButton>, "right"],
  ];
  const matching = (all: string[]) => all.filter((line) => line.toLowerCase().includes(filter.trim().toLowerCase())).map(parseClient);
  return (
    <Card
      title={title}
      hint={clients.data && `${count(clients.data.length)} connected`}
      actions={<Filter label="Filter clients" value={filter} onChange={setFilter} />}
    >
      <Loaded query={clients}>
        {(all) => <Table rows={matching(all)} columns={columns} empty={all.length ? "No client matches" : empty} />}
      </Loaded>
    </Card>
  );
}
