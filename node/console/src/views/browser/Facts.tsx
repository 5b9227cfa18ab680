// What filters, sketches and time series tell of themselves.
import { call } from "../../lib/api";
import type { Bytes } from "../../lib/bytes";
import { useQuery } from "../../lib/hooks";
import { pairs, text } from "../../lib/reply";
import { Loaded } from "../../ui/basics";
import { Table } from "../../ui/Table";

export const INFO_COMMANDS: Record<string, string> = {
  "MBbloom--": "BF.INFO",
  MBbloomCF: "CF.INFO",
  "CMSk-TYPE": "CMS.INFO",
  "TopK-TYPE": "TOPK.INFO",
  "TDIS-TYPE": "TDIGEST.INFO",
  "TSDB-TYPE": "TS.INFO",
};

export function Facts({ name, command }: { name: Bytes; command: string }) {
  const query = useQuery(async () => pairs(await call(command, name)), [name, command]);
  return (
    <Loaded query={query}>
      {(rows) => (
        <div className="card">
          <Table
            rows={rows}
            columns={[
              ["Property", ([property]) => text(property)],
              ["Value", ([, value]) => text(value), "mono wide"],
            ]}
          />
        </div>
      )}
    </Loaded>
  );
}
