import { call } from "../../lib/api";
import { sumInfo, useInCluster, useNodes } from "../../lib/cluster";
import { count, duration, percent, size } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { num, record } from "../../lib/reply";
import { href } from "../../lib/route";
import { Card, Facts, Loaded, Page, Tile } from "../../ui/basics";
import { NodeChoice, useChosenNode } from "../../ui/nodes";
import { Clients } from "../activity/Clients";
import { Across } from "./Across";
import { Families } from "./Families";

const EXAMPLE = "TXN BEGIN\nINCRBY example:stock 3\nGET example:stock\nTXN ABORT";

export default function Transactions() {
  const info = useNodes([["INFO", "txn"]], 1000, useChosenNode());
  const inCluster = useInCluster();
  const limits = useQuery(async () => record(await call("CONFIG", "GET", "txn-*")));
  return (
    <Page
      title="Transactions"
      hint="TXN BEGIN … TXN COMMIT"
      actions={
        <>
          <a href={href("console", { command: EXAMPLE })}>Try one in the console</a>
          <NodeChoice />
        </>
      }
    >
      <Loaded query={info}>{(from) => <Counters info={sumInfo(from)} />}</Loaded>
      <Clients title="Open transactions" flag="X" empty="No transaction is open" />
      {inCluster && <Across />}
      {inCluster && <Families />}
      <Card title="Limits" span={6} actions={<a href={href("settings", { filter: "txn-" })}>Change</a>}>
        <Loaded query={limits}>
          {(all) => (
            <Facts
              items={[
                ["Keys of one transaction", count(num(all["txn-max-keys"]))],
                ["Its changes and copies", size(num(all["txn-max-bytes"]))],
                ["Rolled back when idle for", num(all["txn-idle-timeout"]) ? duration(num(all["txn-idle-timeout"])) : "never"],
              ]}
            />
          )}
        </Loaded>
      </Card>
      <Card title="If conflicts are frequent" span={6}>
        <p>The TXNCONFLICT error names what changed. Keep transactions short, and retry them from TXN BEGIN.</p>
        <p>Search a busy index with TXN BEGIN READCOMMITTED. Add to a busy queue with MQ PUBLISH.</p>
      </Card>
    </Page>
  );
}

function Counters({ info }: { info: Record<string, number> }) {
  const [commits, conflicts] = [Number(info.txn_commits), Number(info.txn_conflicts)];
  return (
    <>
      <Tile label="Open" value={count(Number(info.txn_open))} detail={`holding ${size(Number(info.txn_used_memory))}`} />
      <Tile label="Committed" value={count(commits)} detail="since the start" />
      <Tile
        label="Conflicts"
        value={count(conflicts)}
        detail={`${percent(conflicts && conflicts / (commits + conflicts))} of attempts to commit`}
      />
      <Tile label="Aborted" value={count(Number(info.txn_aborts))} detail={`${count(Number(info.txn_timeouts))} timed out`} />
    </>
  );
}
