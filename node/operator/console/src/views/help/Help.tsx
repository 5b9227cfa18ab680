import { useState } from "react";
import { type CommandDoc, commandDocs } from "../../lib/commandDocs";
import { useQuery } from "../../lib/hooks";
import { href } from "../../lib/route";
import { startTour } from "../../shell/Tour";
import { Card, Facts, Filter, Loaded, Page, Select, Try } from "../../ui/basics";
import { Form, openDialog, toast } from "../../ui/dialogs";
import { Table } from "../../ui/Table";
import { runSample } from "../overview/Welcome";

const STEPS = [
  ["Store a value for an hour", 'SET greeting "hello" EX 3600'],
  ["Index hashes", "FT.CREATE fruit PREFIX 1 fruit: SCHEMA name TEXT price NUMERIC"],
  ["Add one", 'HSET fruit:1 name "a ripe kiwi" price 3'],
  ["Find it", 'FT.SEARCH fruit "kiwi @price:[1 5]"'],
  ["Listen to a channel", "SUBSCRIBE news"],
] as const;

const SHORTCUTS: [string, string][] = [
  ["Find anything", "Ctrl K"],
  ["Browser: move, fold, open", "Arrows, Enter"],
  ["Browser: tick one, tick all found", "Space, Ctrl A"],
  ["Console: run, new line", "Enter, Shift Enter"],
  ["Console: complete, history", "Tab, ↑ ↓"],
  ["Maps: turn, move", "Arrows, with Shift"],
  ["Close a dialog", "Esc"],
];

function RemoveSample() {
  const [at, setAt] = useState<{ step: number; steps: number }>();
  return (
    <Form danger action="Remove" onSubmit={() => runSample({ remove: true }, setAt).then(() => toast("The sample data is removed"))}>
      <p>The keys, index, graph and queue of the sample are deleted, with any changes that you have made to them.</p>
      {at && <progress aria-label="Progress" value={at.step} max={at.steps} />}
    </Form>
  );
}

const removeSample = () => openDialog("Remove the sample data", <RemoveSample />);

export default function Help() {
  return (
    <Page
      title="Help"
      hint="Moon speaks the Redis protocol: redis-cli and Redis libraries work unchanged"
      actions={
        <>
          <button onClick={removeSample}>Remove the sample data</button>
          <button className="primary" onClick={startTour}>
            Take the tour
          </button>
        </>
      }
    >
      <Card title="First steps" hint="a click puts the command into the console" span={8}>
        <Table
          rows={[...STEPS]}
          columns={[
            ["To", ([goal]) => goal],
            ["Run", ([, command]) => <Try command={command} />, "wrap"],
          ]}
        />
      </Card>
      <Card title="Keyboard" span={4}>
        <Facts items={SHORTCUTS} />
      </Card>
      <Reference />
    </Page>
  );
}

function Reference() {
  const docs = useQuery(commandDocs);
  const [filter, setFilter] = useState("");
  const [group, setGroup] = useState("");
  const groups = [...new Set(docs.data?.map((doc) => doc.group))].sort();
  const matches = (doc: CommandDoc) =>
    (!group || doc.group === group) && `${doc.name} ${doc.summary}`.toLowerCase().includes(filter.trim().toLowerCase());
  return (
    <Card
      title="Commands"
      hint={docs.data && `${docs.data.length} on this node`}
      actions={
        <>
          <Select label="Group" none="All groups" options={groups} value={group} onChange={setGroup} />
          <Filter label="Filter commands" value={filter} onChange={setFilter} />
        </>
      }
    >
      <Loaded query={docs}>
        {(all) => (
          <Table
            rows={all.filter(matches)}
            empty="No command matches"
            columns={[
              ["Command", ({ name }) => <a href={href("console", { command: `${name} ` })}>{name}</a>, "mono"],
              ["What it does", (doc) => doc.summary, "wrap"],
              ["Arguments", (doc) => doc.syntax, "mono dim wrap"],
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}
