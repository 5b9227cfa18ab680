import { call } from "../../lib/api";
import { formatCommand } from "../../lib/commandLine";
import { duration, micros } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { bytes, list, num, type Reply, text } from "../../lib/reply";
import { Loaded } from "../../ui/basics";
import { Table } from "../../ui/Table";

function parseEntry(entry: Reply) {
  const [, time, took, words, address, name] = list(entry);
  return {
    age: Math.max(0, Date.now() / 1000 - num(time)),
    took: num(took),
    command: formatCommand(list(words).map(bytes)),
    client: text(name) || text(address),
  };
}

export const useSlowLog = (length: number) =>
  useQuery(async () => list(await call("SLOWLOG", "GET", length)).map(parseEntry), [length], 5000);

export function SlowLogTable({ query, slowestFirst }: { query: ReturnType<typeof useSlowLog>; slowestFirst?: boolean }) {
  return (
    <Loaded query={query}>
      {(rows) => (
        <Table
          rows={slowestFirst ? rows.toSorted((a, b) => b.took - a.took) : rows}
          height={350}
          empty="No command has been slow"
          columns={[
            ["Command", (row) => row.command, "mono wide"],
            ["Took", (row) => micros(row.took), "right"],
            ["Client", (row) => row.client, "right dim"],
            ["When", (row) => `${duration(row.age)} ago`, "right dim"],
          ]}
        />
      )}
    </Loaded>
  );
}
