// The settings of a node, each with its meaning and default.
import { useState } from "react";
import { request } from "../../lib/api";
import { callOn, type Member, useInCluster } from "../../lib/cluster";
import { commandDocs, docOfLine } from "../../lib/commandDocs";
import { size } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { record, text } from "../../lib/reply";
import { Card, Field, Filter, LinkButton, Loaded, Segments } from "../../ui/basics";
import { confirmCommand, Form, openDialog, toast } from "../../ui/dialogs";
import { type Column, Table } from "../../ui/Table";

/** A row of /api/v1/settings, with the value that CONFIG GET shows. */
interface Setting {
  name: string;
  alias: string;
  mode: "live" | "start" | "ignored" | "refused";
  shared: boolean;
  size: boolean;
  default: string;
  meaning: string;
  choices: string[];
  value: string;
}

const MODES = { live: "", start: "needs a restart", ignored: "no effect", refused: "no effect" };
const UNITS: Record<string, number> = { k: 1e3, kb: 2 ** 10, m: 1e6, mb: 2 ** 20, g: 1e9, gb: 2 ** 30 };

/** Converts a size such as "64mb" to a number of bytes, and leaves any other text unchanged. */
const plain = (value: string) =>
  value.replace(/\b(\d+)([kmg]b?)\b/g, (_, n: string, unit: string) => String(Number(n) * (UNITS[unit] ?? 1)));
const isChanged = (setting: Setting) => plain(setting.value) !== plain(setting.default);
const shown = (setting: Setting, value: string) => (setting.size && Number(plain(value)) >= 1024 ? size(Number(plain(value))) : value);
const meaningOf = ({ mode, meaning }: Setting) =>
  meaning || (mode === "ignored" ? "Moon accepts this setting of Redis so that old files load. It changes nothing." : "");
const KINDS: Record<string, (setting: Setting) => boolean> = {
  All: ({ mode }) => MODES[mode] !== "no effect",
  Changed: isChanged,
  "Without effect": ({ mode }) => MODES[mode] === "no effect",
};

async function read(node: Member): Promise<Setting[]> {
  const [{ settings }, [values]] = await Promise.all([
    request<{ settings: Setting[] }>("GET", "settings"),
    callOn(node, ["CONFIG", "GET", "*"]),
  ]);
  const given = record(values);
  return settings.filter(({ name }) => name in given).map((setting) => ({ ...setting, value: text(given[setting.name]) }));
}

function SettingForm({ setting, node, secret, onDone }: { setting: Setting; node: Member; secret: boolean; onDone: () => void }) {
  const { name, mode, choices } = setting;
  const where = !useInCluster() ? "this node" : setting.shared ? "all nodes" : node.address;
  async function save(typed: string) {
    await callOn(node, ["CONFIG", "SET", name, secret ? typed : typed.trim()]);
    toast(`${name} is set`);
    onDone();
  }
  return (
    <Form action="Apply" onSubmit={(field) => save(field("value"))}>
      <p>{meaningOf(setting)}</p>
      <Field label={name} name="value" type={secret ? "password" : "text"} defaultValue={setting.value} list="choices" />
      <datalist id="choices">
        {choices.map((choice) => (
          <option key={choice} value={choice} />
        ))}
      </datalist>
      <p>
        The default is {setting.default || "empty"}.{" "}
        {mode === "live"
          ? `It applies to ${where} at once. Save to file keeps it over a restart.`
          : "The value is kept, and has no effect."}
      </p>
    </Form>
  );
}

export function Config({ node, initialFilter }: { node: Member; initialFilter: string }) {
  const [filter, setFilter] = useState(initialFilter);
  const [kind, setKind] = useState("All");
  const query = useQuery(() => read(node), [node.id]);
  const plainNames = docOfLine(useQuery(commandDocs).data ?? [], "CONFIG SET")?.plainNames;
  const isSecret = ({ name }: Setting) => !plainNames?.includes(name);
  const matches = (setting: Setting) =>
    (KINDS[kind]?.(setting) || setting.name === filter) &&
    `${setting.name} ${setting.alias} ${setting.meaning}`.toLowerCase().includes(filter.trim().toLowerCase());
  const edit = (setting: Setting) =>
    openDialog("Change a setting", <SettingForm setting={setting} node={node} secret={isSecret(setting)} onDone={query.reload} />);
  const rewrite = () =>
    confirmCommand(
      "Rewrite the configuration file",
      "The file that the node started with gets the current settings.",
      ["CONFIG", "REWRITE"],
      () => toast("Saved"),
      (command) => callOn(node, command),
    );
  const value = (setting: Setting) => (setting.value && isSecret(setting) ? "••••••" : shown(setting, setting.value));
  const columns: Column<Setting>[] = [
    ["Name", (setting) => setting.name, "mono setting"],
    ["Value", (setting) => (isChanged(setting) ? <b className="changed">{value(setting)}</b> : value(setting)), "mono short"],
    ["Default", (setting) => shown(setting, setting.default), "mono dim short"],
    ["Meaning", meaningOf, "wide wrap dim prose"],
    ["", ({ mode }) => MODES[mode] && <span className={mode === "start" ? "badge dim" : "badge warn"}>{MODES[mode]}</span>],
    [
      "",
      (setting) =>
        ["live", "ignored"].includes(setting.mode) && (
          <LinkButton aria-label={`Edit ${setting.name}`} onClick={() => edit(setting)}>
            Edit
          </LinkButton>
        ),
    ],
  ];
  const actions = (
    <>
      <Segments label="Show" options={Object.keys(KINDS)} value={kind} onChange={setKind} />
      <Filter label="Filter settings" value={filter} onChange={setFilter} />
      <button onClick={rewrite}>Save to file</button>
    </>
  );
  return (
    <Card title="Settings" hint={node.isMe ? "of this node" : `of ${node.address}`} actions={actions}>
      <Loaded query={query}>{(rows) => <Table rows={rows.filter(matches)} empty="No setting matches" columns={columns} />}</Loaded>
    </Card>
  );
}
