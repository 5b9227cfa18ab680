// Parts of views that show several nodes.
import { cluster, type FromNodes, type Member } from "../lib/cluster";
import { go, href, route, useParam } from "../lib/route";
import { useStore } from "../lib/store";
import type { Column } from "./Table";

/** Returns the node id that NodeChoice has put in the URL. It is empty for the first option, and for a node that has left the cluster. */
export function useChosenNode(): string {
  const id = useParam("node") ?? "";
  return useStore(cluster, ({ members }) => (members.some((member) => member.id === id) ? id : ""));
}

export function NodeChoice({ first = "All nodes" }: { first?: string }) {
  const { members } = useStore(cluster);
  const chosen = useChosenNode();
  if (members.length < 2) return null;
  const choose = (node: string) => go(href(route.get().view, { ...Object.fromEntries(route.get().params), node }));
  return (
    <select aria-label="Node" value={chosen} onChange={(event) => choose(event.target.value)}>
      <option value="">{first}</option>
      {members.map(({ id, address, primary }) => (
        <option key={id} value={id}>{`${address}${primary ? " · replica" : ""}`}</option>
      ))}
    </select>
  );
}

/** Lists the nodes that did not answer, so that a partial table is not mistaken for a complete one. */
export function Missing({ from }: { from?: FromNodes<unknown> }) {
  if (!from?.missing[0]) return null;
  return (
    <small className="warn">
      Without {from.missing.map(({ node }) => node.address).join(", ")}. {from.missing[0].why}
    </small>
  );
}

/** A column that names each row's node. It is omitted for a standalone node. */
export const nodeColumn = <T extends { node: Member }>(): Column<T>[] =>
  cluster.get().members.length > 1 ? [["Node", (row) => row.node.address, "mono dim"]] : [];
