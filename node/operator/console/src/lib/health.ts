// Shows the nodes' list of problems. The console adds only what it sees itself: that a node does not answer.
import { type Cluster, type Member } from "./cluster";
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

function ofMember(node: Member, members: Member[]): Finding | undefined {
  if (node.silent) return ofSilent(node, members);
  if (Number(node.vitals.waiting))
    return {
      tone: node.slots ? "bad" : "warn",
      what: `${node.address} has been blocked for ${duration(Number(node.vitals.waiting) / 1000)}.`,
      next: "Its requests wait for a long command or script. SCRIPT KILL on that node ends a script.",
      link: slowLogOf(node),
    };
}

function ofProblem({ node, kind = "", severity, problem = "" }: Fields, { enabled, members }: Cluster): Finding | undefined {
  const member = members.find(({ address }) => address === node);
  if (member && ofMember(member, members)) return undefined;
  const [what, ...next] = problem.replaceAll("`", "").split(": ");
  let link = enabled ? TO_CLUSTER : undefined;
  if (member && kind === "slow") link = slowLogOf(member);
  if (member && kind.startsWith("memory")) link = ["Memory", href("memory", { node: member.id })];
  return {
    tone: severity === "critical" ? "bad" : "warn",
    what: `${node === "cluster" ? "Cluster" : node}: ${what} (${kind}).`,
    next: next.length ? `${next.join(": ").replace(/^./, (first) => first.toUpperCase())}.` : "",
    link,
  };
}

/** Returns all findings, the most severe first. */
export function findings(now: Cluster): Finding[] {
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
  const all = [
    ...now.members.flatMap((node) => ofMember(node, now.members) ?? []),
    ...now.problems.flatMap((problem) => ofProblem(problem, now) ?? []),
  ];
  return all.sort((a, b) => a.tone.localeCompare(b.tone));
}
