import { useState } from "react";
import { call } from "../../lib/api";
import { commandDocs, docOfLine } from "../../lib/commandDocs";
import { useQuery } from "../../lib/hooks";
import { parseInfo } from "../../lib/live";
import { pairs, text } from "../../lib/reply";
import { go, href, useParam } from "../../lib/route";
import { Card, Field, Filter, LinkButton, Loaded, Page, Segments } from "../../ui/basics";
import { confirmCommand, Form, openDialog, toast } from "../../ui/dialogs";
import { Table } from "../../ui/Table";
import { Users } from "./Users";

type Pair = [name: string, value: string];

const matching = (rows: Pair[], filter: string) => rows.filter(([name]) => name.toLowerCase().includes(filter.trim().toLowerCase()));

export default function Settings() {
  const tab = useParam("tab") ?? "Settings";
  const filter = useParam("filter") ?? "";
  return (
    <Page
      title="Settings & ACL"
      actions={
        <Segments label="Section" options={["Settings", "Users", "INFO"]} value={tab} onChange={(tab) => go(href("settings", { tab }))} />
      }
    >
      {tab === "Users" ? <Users /> : tab === "INFO" ? <Info /> : <Config key={filter} initialFilter={filter} />}
    </Page>
  );
}

function editSetting([name, value]: Pair, secret: boolean, onDone: () => void) {
  async function save(typed: string) {
    await call("CONFIG", "SET", name, secret ? typed : typed.trim());
    toast(`${name} is set`);
    onDone();
  }
  openDialog(
    "Change a setting",
    <Form action="Apply" onSubmit={(field) => save(field("value"))}>
      <Field label={name} name="value" type={secret ? "password" : "text"} defaultValue={value} />
      <p>CONFIG SET applies it to this node at once. Save to file keeps it over a restart.</p>
    </Form>,
  );
}

function Config({ initialFilter }: { initialFilter: string }) {
  const [filter, setFilter] = useState(initialFilter);
  const query = useQuery(async () =>
    pairs(await call("CONFIG", "GET", "*"))
      .map(([name, value]): Pair => [text(name), text(value)])
      .sort(),
  );
  const plainNames = docOfLine(useQuery(commandDocs).data ?? [], "CONFIG SET")?.plainNames;
  const isSecret = (name: string) => !plainNames?.includes(name);
  const rewrite = () =>
    confirmCommand(
      "Rewrite the configuration file",
      "The file that the node started with gets the current settings.",
      ["CONFIG", "REWRITE"],
      () => toast("Saved"),
    );
  return (
    <Card
      title="Settings"
      hint="of this node"
      actions={
        <>
          <Filter label="Filter settings" value={filter} onChange={setFilter} />
          <button onClick={rewrite}>Save to file</button>
        </>
      }
    >
      <Loaded query={query}>
        {(rows) => (
          <Table
            rows={matching(rows, filter)}
            empty="No setting matches"
            columns={[
              ["Name", ([name]) => name, "mono dim"],
              ["Value", ([name, value]) => (value && isSecret(name) ? "••••••" : value), "mono wide"],
              [
                "",
                (row) => (
                  <LinkButton aria-label={`Edit ${row[0]}`} onClick={() => editSetting(row, isSecret(row[0]), query.reload)}>
                    Edit
                  </LinkButton>
                ),
              ],
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}

function Info() {
  const [filter, setFilter] = useState("");
  const query = useQuery(async () => Object.entries(parseInfo(await call("INFO", "everything"))), [], 5000);
  return (
    <Card title="INFO" actions={<Filter label="Filter fields" value={filter} onChange={setFilter} />}>
      <Loaded query={query}>
        {(rows) => (
          <Table
            rows={matching(rows, filter)}
            empty="No field matches"
            columns={[
              ["Field", ([name]) => name, "mono dim"],
              ["Value", ([, value]) => value, "mono wide"],
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}
