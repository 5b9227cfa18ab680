// The current health problems. Each finding has its cause and the next step to take.
import { type Cluster, type Member, SLOTS } from "./cluster";
import { count, duration } from "./format";
import type { Fields } from "./live";
import { href } from "./route";

export interface Finding {
  /** "bad": requests fail or wait. "warn": requests are still served. */
  tone: "bad" | "warn";
  what: string;
  next: string;
  link?: [label: string, address: string];
}

const TO_CLUSTER: Finding["link"] = ["Cluster", href("cluster")];
const run = (command: string): Finding["link"] => [command, href("console", { command })];
const slowLogOf = (node: Member): Finding["link"] => ["Its slow log", href("activity", { node: node.id })];

function ofSilent(node: Member, members: Member[]): Finding {
  if (!node.slots)
    return {
      tone: "warn",
      what: `${node.address} does not answer.`,
      next: "It has no slots of its own. Start it again, or let the cluster forget it.",
      link: TO_CLUSTER,
    };
  const heir = members.find((other) => other.primary === node.id && !other.silent);
  return {
    tone: "bad",
    what: `Primary ${node.address} does not answer: its ${count(node.slots)} slots are not served.`,
    next: heir
      ? `Its replica ${heir.address} should take over within seconds. Then start the lost node again.`
      : "No replica can take over. Start the node again; if its data is lost, restore a backup.",
    link: TO_CLUSTER,
  };
}

function ofMember(node: Member, members: Member[], policy?: string): Finding | undefined {
  const { state, waiting, memory, maxmemory } = node.vitals;
  const tone = node.slots ? "bad" : "warn";
  if (node.silent) return ofSilent(node, members);
  if (Number(waiting))
    return {
      tone,
      what: `${node.address} has been blocked for ${duration(Number(waiting) / 1000)}.`,
      next: "Its requests wait for a long command or script. SCRIPT KILL on that node ends a script.",
      link: slowLogOf(node),
    };
  if (node.isMe) return undefined; // For this node, INFO reports the remaining conditions more precisely.
  if (state === "disk-failed")
    return { tone, what: `${node.address} cannot write to its disk.`, next: "Writes are refused. Check its disk and its server log." };
  if (state === "loading") return { tone, what: `${node.address} is loading its data.`, next: "It serves again when it is done." };
  if (policy === "noeviction" && Number(maxmemory) && Number(memory) > 0.9 * Number(maxmemory))
    return {
      tone: Number(memory) >= Number(maxmemory) ? tone : "warn",
      what: `${node.address} uses over 90 % of its maxmemory.`,
      next: "Writes fail at the limit. Raise it, delete keys, or add a primary.",
      link: ["Memory", href("memory", { node: node.id })],
    };
}

function ofCluster({ info, members, problems }: Cluster, policy?: string): Finding[] {
  const found = members.flatMap((node) => ofMember(node, members, policy) ?? []);
  const unowned = SLOTS - Number(info.cluster_slots_assigned);
  if (unowned > 0)
    found.push({
      tone: "bad",
      what: `${count(unowned)} slots have no owner.`,
      next: "Declare a shape, and the agent hands them out.",
      link: TO_CLUSTER,
    });
  if (info.cluster_raft_has_leader === "0")
    found.push({
      tone: members.some((node) => node.silent) ? "bad" : "warn",
      what: "The Raft log has no leader, so nothing can fail over.",
      next: "Start the stopped nodes, and check the network. moonctl health tells whether this node is only cut off.",
    });
  if (info.cluster_state === "fail" && !found.some(({ tone }) => tone === "bad"))
    found.push({
      tone: "bad",
      what: "The cluster is down: this node answers CLUSTERDOWN.",
      next: "It has not heard from most voters. Check the network between the nodes.",
      link: TO_CLUSTER,
    });
  for (const { node, kind, problem = "" } of problems) {
    const member = members.find(({ address }) => address === node);
    if (member && (member.silent || Number(member.vitals.waiting))) continue;
    const [what, ...next] = problem.replaceAll("`", "").split(": ");
    found.push({
      tone: (kind === "hangs" && member?.slots) || kind === "refuses" ? "bad" : "warn",
      what: `${member ? node : "Cluster"}: ${what}.`,
      next: next.length ? `${next.join(": ").replace(/^./, (first) => first.toUpperCase())}.` : "",
      link: member && kind === "slow" ? slowLogOf(member) : TO_CLUSTER,
    });
  }
  return found;
}

function ofThisNode(info: Fields): Finding[] {
  const full = (Number(info.used_memory) - Number(info.mem_not_counted_for_evict)) / Number(info.maxmemory);
  const checks: [boolean, Finding["tone"], string, string, string][] = [
    [info.loading === "1", "bad", "This node is loading its data.", "Commands on keys are refused until it is done.", "INFO persistence"],
    [
      info.aof_last_write_status === "err",
      "bad",
      "This node cannot write its WAL.",
      "Writes are refused. Check the disk and the server log.",
      "INFO persistence",
    ],
    [
      info.rdb_last_bgsave_status === "err",
      "warn",
      "The last save failed.",
      "Check the disk and the server log, then save again.",
      "BGSAVE",
    ],
    [
      Number.isFinite(full) && full > 0.9 && info.maxmemory_policy === "noeviction",
      full >= 1 ? "bad" : "warn",
      "This node uses over 90 % of its maxmemory.",
      "Nothing is evicted, so writes fail at the limit. Raise it, or delete keys.",
      "CONFIG GET maxmemory*",
    ],
    [
      Number(info.txn_across_in_doubt) > 0,
      "bad",
      "A transaction across nodes is in doubt on this node.",
      "Requests for its keys are refused. Start the primary that it waits for, or see moonctl cluster transactions.",
      "CLUSTER TRANSACTIONS",
    ],
    [
      info.master_link_status === "down" && info.cluster_enabled !== "1",
      "warn",
      "This replica has no link to its primary.",
      "Its data may be stale. Check the primary.",
      "INFO replication",
    ],
    [
      Number(info.connected_clients) > 0.9 * Number(info.maxclients),
      "warn",
      "Over 90 % of maxclients are connected.",
      "At the limit new clients are refused.",
      "CLIENT LIST",
    ],
  ];
  return checks.filter(([applies]) => applies).map(([, tone, what, next, command]) => ({ tone, what, next, link: run(command) }));
}

/** Returns all findings, the most severe first. */
export function findings(now: Cluster, info: Fields): Finding[] {
  const others = now.enabled ? " Every other member serves this console too." : "";
  if (now.contact === "gone")
    return [
      { tone: "bad", what: `${location.host} cannot be reached.`, next: `Check that the node runs; the console keeps trying.${others}` },
    ];
  if (now.contact === "late")
    return [
      {
        tone: "bad",
        what: `${location.host} is slow to answer.`,
        next: `A long command may block it, or the network is slow.${others}`,
        link: ["Slow log", href("activity")],
      },
    ];
  const all = [...(now.enabled ? ofCluster(now, info.maxmemory_policy) : []), ...ofThisNode(info)];
  return all.sort((a, b) => a.tone.localeCompare(b.tone));
}
