import type { FromNodes, Member } from "../../lib/cluster";
import { formatCommand } from "../../lib/commandLine";
import { duration, micros } from "../../lib/format";
import type { Query } from "../../lib/hooks";
import { bytes, list, num, type Reply, text } from "../../lib/reply";
import { useTenants } from "../../lib/tenants";
import { Loaded } from "../../ui/basics";
import { Missing, nodeColumn } from "../../ui/nodes";
import { Table } from "../../ui/Table";

function parseEntry(node: Member, entry: Reply) {
  const [, time, took, words, address, name] = list(entry);
  return { node, time: num(time), took: num(took), command: formatCommand(list(words).map(bytes)), client: text(name) || text(address) };
}

interface Props {
  /** The replies of SLOWLOG GET from each node. */
  query: Query<FromNodes<Reply[]>>;
  slowestFirst?: boolean;
  limit?: number;
}

export function SlowLogTable({ query, slowestFirst, limit }: Props) {
  const { named } = useTenants();
  const rows = (query.data?.answers ?? [])
    .flatMap(({ node, value }) => list(value[0]).map((entry) => parseEntry(node, entry)))
    .sort((a, b) => (slowestFirst ? b.took - a.took : b.time - a.time));
  return (
    <Loaded query={query}>
      {(from) => (
        <>
          <Missing from={from} />
          <Table
            rows={rows.slice(0, limit)}
            height={350}
            empty="No command has been slow"
            columns={[
              ["Command", (row) => named(row.command), "mono wide"],
              ["Took", (row) => micros(row.took), "right"],
              ...nodeColumn<(typeof rows)[number]>(),
              ["Client", (row) => row.client, "right dim"],
              ["When", (row) => `${duration(Math.max(0, Date.now() / 1000 - row.time))} ago`, "right dim"],
            ]}
          />
        </>
      )}
    </Loaded>
  );
}
