import { useState } from "react";
import { callOn, type Member, useNodes } from "../../lib/cluster";
import { count, duration, size } from "../../lib/format";
import { type Fields, parseFields } from "../../lib/live";
import { lines } from "../../lib/reply";
import { Card, Filter, LinkButton, Loaded } from "../../ui/basics";
import { confirmCommand } from "../../ui/dialogs";
import { Missing, nodeColumn, useChosenNode } from "../../ui/nodes";
import { type Column, Table } from "../../ui/Table";

interface Row {
  node: Member;
  line: string;
  client: Fields;
}

/** With `flag`, only the clients that have this letter in CLIENT LIST. */
export function Clients({ title, flag = "", empty }: { title: string; flag?: string; empty?: string }) {
  const [filter, setFilter] = useState("");
  const query = useNodes([["CLIENT", "LIST"]], 5000, useChosenNode());
  const all = (query.data?.answers ?? [])
    .flatMap(({ node, value }) => lines(value[0]).map((line) => ({ node, line, client: parseFields(line.split(" "), "=") })))
    // Hide the short-lived connection that fetched this list.
    .filter(({ client }) => client.flags?.includes(flag) && !(client.cmd === "client|list" && client.age === "0"));
  const disconnect = ({ node, client: { id = "", addr } }: Row) =>
    confirmCommand(
      "Disconnect this client",
      `The connection from ${addr} is closed, and its open transaction aborted. The client may connect again.`,
      ["CLIENT", "KILL", "ID", id],
      query.reload,
      (command) => callOn(node, command),
    );
  const columns: Column<Row>[] = [
    ...nodeColumn<Row>(),
    ["ID", ({ client }) => client.id, "dim"],
    ["Address", ({ client }) => client.addr, "mono"],
    ["Name", ({ client }) => client.name || client["lib-name"]],
    ["User", ({ client }) => client.user],
    ["Last command", ({ client }) => client.cmd?.toUpperCase().replace("|", " "), "mono"],
    ["Commands", ({ client }) => count(Number(client["tot-cmds"])), "right"],
    ["Memory", ({ client }) => size(Number(client["tot-mem"])), "right"],
    ["Age", ({ client }) => duration(Number(client.age)), "right"],
    ["Idle", ({ client }) => duration(Number(client.idle)), "right"],
    ["", (row) => <LinkButton onClick={() => disconnect(row)}>Disconnect</LinkButton>, "right"],
  ];
  const matching = all.filter(({ line }) => line.toLowerCase().includes(filter.trim().toLowerCase()));
  return (
    <Card
      title={title}
      hint={query.data && `${count(all.length)} connected`}
      actions={<Filter label="Filter clients" value={filter} onChange={setFilter} />}
    >
      <Missing from={query.data} />
      <Loaded query={query}>{() => <Table rows={matching} columns={columns} empty={all.length ? "No client matches" : empty} />}</Loaded>
    </Card>
  );
}
