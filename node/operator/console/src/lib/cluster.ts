// The members of the cluster and their condition, polled from the node that serves the console, and commands for several of them.
import { batch, checked, requestAtOnce } from "./api";
import type { Command } from "./commandLine";
import { messageOf } from "./format";
import { useQuery } from "./hooks";
import { type Fields, parseInfo } from "./live";
import { has, lines, list, pairs, record, type Reply, text } from "./reply";
import { Store, useStore } from "./store";

export const SLOTS = 16384;

export interface Member {
  /** Empty for a standalone node. */
  id: string;
  address: string;
  isMe: boolean;
  /** The id of the member's primary, if the member is a replica. */
  primary?: string;
  /** The member's slot ranges, with both ends included. */
  ranges: [number, number][];
  slots: number;
  /** True if the bus link to the member is broken, or its heartbeats have stopped. */
  silent: boolean;
  /** The member's row of CLUSTER VITALS. Empty if the user may not run that command. */
  vitals: Fields;
}

export interface Cluster {
  /** The state of the last poll. "late": the answer is overdue. "gone": the request failed. */
  contact: "first" | "ok" | "late" | "gone";
  enabled: boolean;
  info: Fields;
  members: Member[];
  /** Each has a node, a kind (its code), a severity and a sentence. */
  problems: Fields[];
}

const ALONE: Member = { id: "", address: location.host, isMe: true, ranges: [], slots: SLOTS, silent: false, vitals: {} };
const LATE_MS = 1300;
const NODE_MS = 4000;
const NODES_AT_ONCE = 3;

export const cluster = new Store<Cluster>({ contact: "first", enabled: false, info: {}, members: [ALONE], problems: [] });
export const rowsOf = (reply: Reply | undefined): Fields[] =>
  list(reply).map((row) => Object.fromEntries(pairs(row).map(([name, value]) => [text(name), text(value)])));

function parseMember(line: string, vitals: Map<string | undefined, Fields>): Member {
  const [id = "", address = "", flags = "", primary, pingSent, , , link, ...owned] = line.split(" ");
  const ranges = owned
    .filter((range) => /^\d/.test(range))
    .map((range): [number, number] => [parseInt(range), Number(range.split("-").at(-1))]);
  const isMe = flags.includes("myself");
  return {
    id,
    address: address.replace(/@.*/, ""),
    isMe,
    primary: primary === "-" ? undefined : primary,
    ranges,
    slots: ranges.reduce((sum, [first, last]) => sum + last - first + 1, 0),
    silent: !isMe && (link !== "connected" || pingSent !== "0" || /\bfail/.test(flags)),
    vitals: vitals.get(id) ?? {},
  };
}

/** Sorts members by their group's first slot, with each primary before its replicas. */
function inOrder(members: Member[]): Member[] {
  const byId = new Map(members.map((member) => [member.id, member]));
  const head = (member: Member) => byId.get(member.primary ?? "") ?? member;
  const slot = (member: Member) => head(member).ranges[0]?.[0] ?? SLOTS;
  const name = (member: Member) => `${head(member).address} ${member.primary ? member.address : ""}`;
  return members.sort((a, b) => slot(a) - slot(b) || name(a).localeCompare(name(b)));
}

/** A denied command is not sent again, because each try would count as an error and fill ACL LOG. */
const denied = new Set<string>();
const answers = new Map<string, Reply | undefined>();

/** The answers of the other members to INFO problems, by id. */
const troubles = new Map<string, Reply | undefined>();
/** Every member reports these, so one report is enough. */
const OF_ALL = ["cluster-down", "no-leader", "no-spare-vote"];

function problemsOf({ address, isMe, id }: Member): Fields[] {
  return lines(isMe ? answers.get("INFO problems") : troubles.get(id)).flatMap((line) => {
    const [, kind = "", severity = "info", problem = ""] = /^problem\d+:code=(.*?),severity=(.*?),text=(.*)/.exec(line) ?? [];
    return severity === "info" || (!isMe && OF_ALL.includes(kind)) ? [] : [{ node: address, kind, severity, problem }];
  });
}

/** Asks the other members in turn, and meanwhile one that has a problem. The poll does not wait for them. */
function askOthers(members: Member[], turn: number) {
  const others = members.filter((member) => !member.isMe && !member.silent && !Number(member.vitals.waiting));
  const troubled = others.filter((member) => problemsOf(member).length);
  for (const node of new Set([others[turn % others.length], troubled[turn % troubled.length]]))
    if (node)
      callOn(node, ["INFO", "problems"]).then(
        ([reply]) => troubles.set(node.id, reply),
        () => troubles.delete(node.id),
      );
}

async function look(round: number): Promise<Partial<Cluster>> {
  const quick = cluster.get().enabled ? ["CLUSTER INFO", "CLUSTER NODES"] : ["HELLO"];
  const slow = cluster.get().enabled && round % 2 ? ["CLUSTER VITALS", "CLUSTER AGENT PROBLEMS"] : [];
  const asked = [...quick, ...slow, ...(round % 2 || !cluster.get().enabled ? ["INFO problems"] : [])].filter((line) => !denied.has(line));
  const commands = (asked.length ? asked : ["HELLO"]).map((line) => line.split(" "));
  const { replies } = await requestAtOnce<{ replies: Reply[] }>("POST", "batch", { commands });
  asked.forEach((line, i) => {
    const reply = replies[i];
    if (has(reply, "error") && reply.error.startsWith("NOPERM")) denied.add(line);
    answers.set(line, has(reply, "error") ? undefined : reply);
  });
  if (!cluster.get().enabled) {
    if (text(record(answers.get("HELLO")).mode) !== "cluster") return { problems: problemsOf(ALONE) };
    cluster.set({ ...cluster.get(), enabled: true });
    return look(1);
  }
  const vitals = new Map(rowsOf(answers.get("CLUSTER VITALS")).map((row) => [row.id, row]));
  const members = lines(answers.get("CLUSTER NODES")).map((line) => parseMember(line, vitals));
  if (round % 2 && !denied.has("INFO problems")) askOthers(members, round >> 1);
  return {
    info: parseInfo(answers.get("CLUSTER INFO")),
    members: members.length ? inOrder(members) : [ALONE],
    problems: [...(members.length ? members : [ALONE]).flatMap(problemsOf), ...rowsOf(answers.get("CLUSTER AGENT PROBLEMS"))],
  };
}

/** Polls twice a second in a cluster, so that an outage shows within two seconds. Returns a function that stops the polling. */
export function followCluster(): () => void {
  let stopped = false;
  const update = (change: Partial<Cluster>) => stopped || cluster.set({ ...cluster.get(), ...change });
  void (async () => {
    for (let round = 0; !stopped; round++) {
      if (!document.hidden || cluster.get().contact === "first") {
        // The extra 200 ms lets the page process an answer that arrived while it was busy, before it reports the node as late.
        let late = setTimeout(() => (late = setTimeout(() => update({ contact: "late" }), 200)), LATE_MS);
        await look(round).then(
          (seen) => update({ ...seen, contact: "ok" }),
          () => update({ contact: "gone" }),
        );
        clearTimeout(late);
      }
      await new Promise((resolve) => setTimeout(resolve, cluster.get().enabled ? 400 : 700));
    }
  })();
  return () => (stopped = true);
}

export interface FromNodes<T> {
  answers: { node: Member; value: T }[];
  missing: { node: Member; why: string }[];
}

/** Runs commands about a node on that member. The first error is thrown. */
export async function callOn(node: Member, ...commands: Command[]): Promise<Reply[]> {
  return (await batch(commands, { node: node.id, signal: AbortSignal.timeout(NODE_MS) })).map(checked);
}

/** Asks each of the nodes. It fails only if none answers. */
export async function askNodes<T>(nodes: Member[], ask: (node: Member) => Promise<T>): Promise<FromNodes<T>> {
  const all: FromNodes<T> = { answers: [], missing: [] };
  const waiting = [...nodes];
  async function work() {
    for (let node; (node = waiting.shift());) {
      try {
        if (node.silent || Number(node.vitals.waiting)) throw new Error("It does not answer.");
        all.answers.push({ node, value: await ask(node) });
      } catch (error) {
        all.missing.push({ node, why: messageOf(error) });
      }
    }
  }
  await Promise.all(Array.from({ length: NODES_AT_ONCE }, work));
  if (!all.answers.length && all.missing[0]) throw new Error(all.missing[0].why);
  all.answers.sort((a, b) => nodes.indexOf(a.node) - nodes.indexOf(b.node));
  return all;
}

/** Returns all members, or only the one with this id. */
export const chosenNodes = (id = "") => cluster.get().members.filter((member) => !id || member.id === id);

/** Polls commands on all members, or on the one with the id `only`. */
export const useNodes = (commands: Command[], everyMs: number, only = "") =>
  useQuery(() => askNodes(chosenNodes(only), (node) => callOn(node, ...commands)), [commands, only], everyMs);

/** Sums the numeric INFO fields over all nodes. INFO must be each node's first reply. */
export function sumInfo({ answers }: FromNodes<Reply[]>): Record<string, number> {
  const sums: Record<string, number> = {};
  for (const { value } of answers)
    for (const [name, figure] of Object.entries(parseInfo(value[0]))) sums[name] = (sums[name] ?? 0) + Number(figure);
  return sums;
}

export const useInCluster = () => useStore(cluster, ({ enabled }) => enabled);
