import { call } from "../../lib/api";
import { count, duration, plural, size } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { type Fields, infoRows, parseInfo } from "../../lib/live";
import { color } from "../../lib/theme";
import { Card, Facts, Loaded, Page, Status, Swatch, Tile } from "../../ui/basics";
import { Table } from "../../ui/Table";
import { Shards } from "../overview/Overview";
import { SlotMap } from "./SlotMap";
import { readTopology, SLOTS, type Topology } from "./topology";

async function read() {
  const info = parseInfo(await call("INFO", "cluster", "replication"));
  return { info, topology: info.cluster_enabled === "1" ? await readTopology() : undefined };
}

export default function Cluster() {
  const query = useQuery(read, [], 2000);
  return (
    <Page title="Cluster" hint="as this node sees it">
      <Loaded query={query}>
        {({ info, topology }) => (
          <>
            {topology ? (
              <>
                <Summary {...topology} />
                <Card title="Slots" hint="0 at the left, 16,383 at the right">
                  <SlotMap groups={topology.groups} />
                </Card>
                <Nodes {...topology} />
                <Migrations {...topology} />
              </>
            ) : (
              <div className="note plain">
                <span>
                  <b>This node is not in a cluster.</b> It holds all keys itself. Nodes of a cluster start with
                </span>
                <code>--cluster-enabled yes</code>
              </div>
            )}
            <Replication info={info} />
            <Shards span={6} />
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Summary({ info, groups }: Topology) {
  const members = groups.flatMap((group) => group.members);
  const online = members.filter(({ health }) => health === "online").length;
  const primaries = members.filter(({ isPrimary }) => isPrimary).length;
  return (
    <>
      <Tile
        label="State"
        value={info.cluster_state !== "ok" ? "Down" : online < members.length ? "Degraded" : "Healthy"}
        detail={`cluster_state: ${info.cluster_state}`}
      />
      <Tile label="Slots served" value={count(Number(info.cluster_slots_ok))} detail={`of ${count(SLOTS)}`} />
      <Tile
        label="Nodes online"
        value={`${online} of ${members.length}`}
        detail={`${plural(primaries, "primary")} · ${plural(members.length - primaries, "replica")}`}
      />
      <Tile
        label="Epoch"
        value={count(Number(info.cluster_current_epoch))}
        detail={
          info.cluster_raft_role
            ? `Raft ${info.cluster_raft_role} in term ${info.cluster_raft_term}`
            : "grows when slots change their owner"
        }
      />
    </>
  );
}

function Nodes({ groups, myId }: Topology) {
  const rows = groups.flatMap((group, i) =>
    group.members.map((member) => ({
      ...member,
      group,
      color: color(i),
      lag: Math.max(0, (group.members[0]?.offset ?? 0) - member.offset),
    })),
  );
  return (
    <Card title="Nodes">
      <Table
        rows={rows}
        columns={[
          [
            "Address",
            (row) => (
              <>
                <Swatch color={row.isPrimary ? row.color : "none"} />
                {row.address}
              </>
            ),
            "mono",
          ],
          ["Role", (row) => (row.isPrimary ? "primary" : "replica") + (row.id === myId ? " · this node" : "")],
          [
            "Health",
            (row) => <Status tone={row.health === "online" ? "ok" : row.health === "loading" ? "warn" : "bad"}>{row.health}</Status>,
          ],
          ["ID", (row) => row.id.slice(0, 8), "mono dim"],
          ["Ranges", (row) => row.isPrimary && row.group.ranges.map((range) => range.join("–")).join(", ")],
          ["Slots", (row) => row.isPrimary && count(row.group.slots), "right"],
          ["Offset", (row) => count(row.offset), "right"],
          ["Lag", (row) => !row.isPrimary && size(row.lag), "right"],
        ]}
      />
    </Card>
  );
}

function Migrations({ groups, migrations }: Topology) {
  const addressOf = (id: string) => groups.flatMap(({ members }) => members).find((member) => member.id === id)?.address ?? id;
  return (
    <Card title="Migrations">
      <Table
        rows={migrations}
        height={260}
        empty="No slots are moving"
        columns={[
          ["Slots", (row) => row.slots],
          ["From", (row) => addressOf(row.from), "mono"],
          ["To", (row) => addressOf(row.to), "mono"],
          ["State", (row) => row.state],
        ]}
      />
    </Card>
  );
}

function Replication({ info }: { info: Fields }) {
  const replicas = infoRows(info, /^slave(\d+)$/).map(({ fields }) => fields);
  const offset = Number(info.master_repl_offset);
  return (
    <Card title="Replication" hint="of this node" span={6}>
      <Facts
        items={[
          ["Role", info.role === "slave" ? `replica of ${info.master_host}:${info.master_port}` : "primary"],
          ["Link", info.master_link_status],
          ["Offset", count(offset)],
          ["Replicas", String(replicas.length)],
        ]}
      />
      {replicas.length > 0 && (
        <Table
          rows={replicas}
          columns={[
            ["Replica", (row) => `${row.ip}:${row.port}`, "mono"],
            ["State", (row) => row.state],
            ["Lag", (row) => size(Math.max(0, offset - Number(row.offset))), "right"],
            ["Last heard", (row) => `${duration(Number(row.lag))} ago`, "right"],
          ]}
        />
      )}
    </Card>
  );
}
