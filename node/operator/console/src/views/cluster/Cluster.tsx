import { askNodes, callOn, chosenNodes, cluster, type Member, SLOTS, useNodes } from "../../lib/cluster";
import { count, duration, plural, size } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { type Fields, infoRows, live, parseInfo } from "../../lib/live";
import { lines, list, record, type Reply, text } from "../../lib/reply";
import { href } from "../../lib/route";
import { useStore } from "../../lib/store";
import { Card, Facts, LinkButton, Page, Problem, Tile } from "../../ui/basics";
import { confirmCommand, toast } from "../../ui/dialogs";
import { type Column, Table } from "../../ui/Table";
import { operate, OperationCard } from "../operate/operation";
import { Events, useEvents } from "../overview/Events";
import { Nodes } from "../overview/Nodes";
import { Shards } from "../overview/Overview";
import { Shape } from "./Shape";
import { SlotMap } from "./SlotMap";

const ON_NODES = {
  failover: ["Fail over", "A replica and its primary change places. No write is lost."],
  drain: ["Drain", "A replica takes over, so that this node can be stopped without an outage."],
  remove: ["Remove", "Its slots go to the other primaries, and it leaves the cluster. A replica drops its copy."],
} as const;

const rebalance = () =>
  operate({
    title: "Rebalance",
    button: "Rebalance",
    about: "Every primary gets an equal number of slots, new ones included. Clients go on meanwhile.",
    request: { action: "rebalance" },
  });

function NodeActions({ node, members }: { node: Member; members: Member[] }) {
  const hasReplica = members.some(({ primary }) => primary === node.id);
  const forget = () =>
    confirmCommand(
      `Forget ${node.address}`,
      "It leaves the cluster for good. To use it again, empty its data directory.",
      ["CLUSTER", "FORGET", node.id],
      () => toast("Forgotten"),
    );
  if (node.silent)
    return (
      !node.slots && (
        <LinkButton aria-label={`Forget ${node.address}`} onClick={forget}>
          Forget
        </LinkButton>
      )
    );
  const offered = node.primary ? ["failover", "remove"] : hasReplica ? ["failover", "drain"] : ["remove"];
  return (offered as (keyof typeof ON_NODES)[]).map((action) => {
    const [button, about] = ON_NODES[action];
    const title = `${button} ${node.address}`;
    return (
      <LinkButton
        key={action}
        aria-label={title}
        onClick={() => operate({ title, button, about, danger: true, request: { action, node: node.id } })}
      >
        {button}
      </LinkButton>
    );
  });
}

export default function Cluster() {
  const { enabled, info, members } = useStore(cluster);
  const events = useEvents();
  const replication = useNodes([["INFO", "replication"]], 10000).data;
  if (!enabled) return <Alone />;
  if (!members[0]?.id)
    return (
      <Page title="Cluster">
        <Problem>This user may not see the cluster. That takes the ACL rule +cluster|nodes.</Problem>
      </Page>
    );
  const mayOperate = members.some(({ vitals }) => vitals.id);
  const offset = (id?: string) => Number(members.find((other) => other.id === id)?.vitals.offset);
  const compared = (node: Member) => {
    const answer = replication?.answers.find((other) => other.node.id === node.id);
    const { compare_age_seconds: age, compare_slots_left: left } = answer ? parseInfo(answer.value[0]) : ({} as Fields);
    if (Number(left)) return `differs in ${plural(Number(left), "slot")}`;
    return Number(age) >= 0 ? `${duration(Number(age))} ago` : "–";
  };
  const more: Column<Member>[] = [
    ["Lag", (node) => node.primary && !node.silent && size(Math.max(0, offset(node.primary) - offset(node.id))), "right"],
    ["Compared", (node) => node.primary && !node.silent && compared(node), "right"],
    ["", (node) => mayOperate && <NodeActions node={node} members={members} />, "right"],
  ];
  const actions = mayOperate && (
    <>
      <a href={href("backups")}>Back up or restore</a>
      <button className="primary" onClick={rebalance}>
        Rebalance
      </button>
    </>
  );
  return (
    <Page title="Cluster" hint="as this node sees it" actions={actions}>
      {mayOperate && <OperationCard />}
      <Summary info={info} members={members} />
      <Nodes more={more} />
      <Card title="Slots" hint="0 at the left, 16,383 at the right">
        <SlotMap primaries={members.filter(({ slots }) => slots)} />
      </Card>
      {mayOperate && (
        <>
          <Shape />
          <Migrations members={members} />
          <Events events={events} span={6} />
        </>
      )}
    </Page>
  );
}

function Alone() {
  return (
    <Page title="Cluster">
      <div className="note plain">
        <span>
          <b>This node is not in a cluster.</b> It holds all keys itself. To grow it into one, start empty nodes with cluster-enabled yes
          and run
        </span>
        <code>moonctl node add HOST:PORT…</code>
      </div>
      <Replication info={useStore(live).info} />
      <Shards span={6} />
    </Page>
  );
}

function Summary({ info, members }: { info: Fields; members: Member[] }) {
  const online = members.filter(({ silent }) => !silent);
  const replicas = members.filter(({ primary }) => primary).length;
  return (
    <>
      <Tile label="Slots served" value={count(online.reduce((sum, { slots }) => sum + slots, 0))} detail={`of ${count(SLOTS)}`} />
      <Tile
        label="Nodes online"
        value={`${online.length} of ${members.length}`}
        detail={`${plural(members.length - replicas, "primary")} · ${plural(replicas, "replica")}`}
      />
      <Tile label="Copies in sync" value={count(Number(info.cluster_copies_min))} detail="in the group that has fewest" />
      <Tile
        label="Raft log"
        value={info.cluster_raft_has_leader === "0" ? "No leader" : `Term ${info.cluster_raft_term ?? "–"}`}
        detail={`this node is ${info.cluster_raft_role ?? "–"} · epoch ${info.cluster_current_epoch ?? "–"}`}
      />
    </>
  );
}

/** A node's own atomic migrations, and the slots that it moves key by key, which CLUSTER NODES marks with [slot->-target]. */
function migrationsOf(node: Member, [jobs, nodes]: Reply[]) {
  const own = lines(nodes).find((line) => line.startsWith(node.id)) ?? "";
  return [
    ...list(jobs)
      .map(record)
      .filter((job) => text(job.source_node) === node.id)
      .map((job) => ({ slots: text(job.slot_ranges), from: node.id, to: text(job.target_node), state: text(job.state) })),
    ...Array.from(own.matchAll(/\[(\d+)->-(\w+)\]/g), ([, slots = "", to = ""]) => ({ slots, from: node.id, to, state: "key by key" })),
  ];
}

function Migrations({ members }: { members: Member[] }) {
  const addressOf = (id: string) => members.find((member) => member.id === id)?.address ?? id.slice(0, 8);
  const read = async (node: Member) => migrationsOf(node, await callOn(node, ["CLUSTER", "GETSLOTMIGRATIONS"], ["CLUSTER", "NODES"]));
  const query = useQuery(
    () =>
      askNodes(
        chosenNodes().filter(({ slots }) => slots),
        read,
      ),
    [],
    2000,
  );
  return (
    <Card title="Migrations" span={6}>
      <Table
        rows={query.data?.answers.flatMap(({ value }) => value) ?? []}
        height={202}
        empty={query.error ?? "No slots are moving"}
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
