// Shows one queue, in the Queues view and in the Browser. Viewing messages does not lease them.
import { callAll } from "../../lib/api";
import type { Bytes } from "../../lib/bytes";
import { formatCommand } from "../../lib/commandLine";
import { count, plural } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { bytes, list, num, record, type Reply, text } from "../../lib/reply";
import { Card, Loaded } from "../../ui/basics";
import { confirmCommand, openDialog } from "../../ui/dialogs";
import { type Column, Table } from "../../ui/Table";
import { PushForm, SettingsForm } from "./forms";

const SHOWN = 20;
const REPLAY_MAX = 10_000;
const COLUMNS: Column<Reply[]>[] = [
  ["ID", ([id]) => text(id), "mono"],
  ["Fields", ([, fields]) => formatCommand(list(fields).map(bytes)), "mono wide"],
];

async function load(name: Bytes) {
  const [info, ready, dead] = await callAll([
    ["MQ", "INFO", name],
    ["MQ", "PEEK", name, "COUNT", SHOWN],
    ["MQ", "DLQ", "READ", name, "COUNT", SHOWN],
  ]);
  return { info: record(info), ready: list(ready).map(list), dead: list(dead).map(list) };
}

export function QueuePanel({ name, onEdit }: { name: Bytes; onEdit: () => void }) {
  const query = useQuery(() => load(name), [name], 3000);
  if (!query.data) return <Loaded query={query}>{() => null}</Loaded>;
  const { info, ready, dead } = query.data;
  const figure = (field: string) => count(num(info[field]));
  const toReplay = Math.min(num(info["dead-letters"]), REPLAY_MAX);
  function changed() {
    query.reload();
    onEdit();
  }
  const replay = () =>
    confirmCommand(
      "Replay dead letters",
      `Consumers get ${plural(toReplay, "message")} again.`,
      ["MQ", "DLQ", "REPLAY", name, "COUNT", toReplay],
      changed,
    );
  return (
    <>
      <Card
        title="Next messages"
        hint={`${figure("ready")} ready, ${figure("delayed")} delayed, ${figure("in-flight")} leased; trigger: ${text(info.trigger)}`}
        actions={
          <>
            <button onClick={() => openDialog("Queue settings", <SettingsForm name={name} info={info} onDone={changed} />)}>
              Settings
            </button>
            <button onClick={() => openDialog("Push a message", <PushForm name={name} onDone={changed} />)}>Push</button>
          </>
        }
      >
        <Table rows={ready} columns={COLUMNS} height={260} empty="No message is ready" />
      </Card>
      <Card
        title="Dead letters"
        hint={`${figure("dead-letters")} in all, oldest first`}
        actions={
          <button disabled={!toReplay} onClick={replay}>
            Replay
          </button>
        }
      >
        <Table rows={dead} columns={COLUMNS} height={260} empty="No dead letters" />
      </Card>
    </>
  );
}
