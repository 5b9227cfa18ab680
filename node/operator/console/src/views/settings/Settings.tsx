import { useState } from "react";
import { callOn, chosenNodes, type Member } from "../../lib/cluster";
import { useQuery } from "../../lib/hooks";
import { parseInfo } from "../../lib/live";
import { go, href, useParam } from "../../lib/route";
import { Card, Filter, Loaded, Page, Segments } from "../../ui/basics";
import { NodeChoice, useChosenNode } from "../../ui/nodes";
import { Table } from "../../ui/Table";
import { Config } from "./Config";
import { Users } from "./Users";

export default function Settings() {
  const tab = useParam("tab") ?? "Settings";
  const filter = useParam("filter") ?? "";
  const id = useChosenNode();
  const node = chosenNodes(id).find(({ isMe }) => id || isMe);
  const actions = (
    <>
      {tab !== "Users" && <NodeChoice first="This node" />}
      <Segments
        label="Section"
        options={["Settings", "Users", "INFO"]}
        value={tab}
        onChange={(tab) => go(href("settings", { tab, node: id }))}
      />
    </>
  );
  return (
    <Page title="Settings & ACL" actions={actions}>
      {tab === "Users" ? (
        <Users />
      ) : (
        node && (tab === "INFO" ? <Info node={node} /> : <Config key={filter} node={node} initialFilter={filter} />)
      )}
    </Page>
  );
}

function Info({ node }: { node: Member }) {
  const [filter, setFilter] = useState("");
  const query = useQuery(async () => Object.entries(parseInfo((await callOn(node, ["INFO", "everything"]))[0])), [node.id], 5000);
  return (
    <Card title="INFO" actions={<Filter label="Filter fields" value={filter} onChange={setFilter} />}>
      <Loaded query={query}>
        {(rows) => (
          <Table
            rows={rows.filter(([name]) => name.toLowerCase().includes(filter.trim().toLowerCase()))}
            empty="No field matches"
            columns={[
              ["Field", ([name]) => name, "mono dim"],
              ["Value", ([, value]) => value, "mono wide"],
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}
