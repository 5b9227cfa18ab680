import { call } from "../../lib/api";
import { escapeBytes, unescapeBytes } from "../../lib/bytes";
import { askNodes, callOn, chosenNodes, sumInfo } from "../../lib/cluster";
import { duration, parseDuration, plural, size, timestamp } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { bytes, list, num, record, type Reply, text } from "../../lib/reply";
import { go, href, useParam } from "../../lib/route";
import { Card, Empty, Field, LinkButton, Loaded, Page, QueryBar } from "../../ui/basics";
import { confirmCommand, Form, openDialog } from "../../ui/dialogs";
import { type Column, Table } from "../../ui/Table";
import { KeyHistory } from "./KeyHistory";

type Rule = Record<string, Reply>;

export default function History() {
  const key = useParam("key");
  return (
    <Page title="History" hint="Keys as they were">
      <Rules />
      <QueryBar label="Key" initial={key ?? ""} action="Show history" onSubmit={(typed) => go(href("history", { key: typed }))} />
      {key === null ? (
        <Empty title="Name a key to see its changes">History is kept from the moment that a rule covers the key.</Empty>
      ) : (
        <KeyHistory key={key} name={unescapeBytes(key)} />
      )}
    </Page>
  );
}

function Rules() {
  const { data } = useQuery(
    async () =>
      sumInfo(
        await askNodes(
          chosenNodes().filter(({ slots }) => slots),
          (node) => callOn(node, ["INFO"]),
        ),
      ),
    [],
    3000,
  );
  const info = data ?? {};
  const rules = useQuery(async () => list(await call("TEMPORAL.RULES")).map(record), [], 5000);
  const remove = (rule: Rule) =>
    confirmCommand("Remove this rule", "The history that it kept is lost.", ["TEMPORAL.RETAIN", bytes(rule.prefix), 0], rules.reload);
  const edit = (rule?: Rule) => openDialog("Retention rule", <RuleForm rule={rule} onDone={rules.reload} />);
  const columns: Column<Rule>[] = [
    ["Prefix", (rule) => text(rule.prefix) || "(all keys)", "mono wide"],
    ["Kept for", (rule) => duration(num(rule.retain_ms) / 1000), "right"],
    ["Readable from", (rule) => timestamp(num(rule.horizon_ms)), "right"],
    [
      "",
      (rule) =>
        rule.index ? (
          `of the index ${text(rule.index)}`
        ) : (
          <>
            <LinkButton onClick={() => edit(rule)}>Edit</LinkButton>
            <LinkButton onClick={() => remove(rule)}>Remove</LinkButton>
          </>
        ),
      "right",
    ],
  ];
  return (
    <Card
      title="Retention rules"
      hint={
        info.temporal_keys !== undefined &&
        `${size(Number(info.temporal_used_memory))} for ${plural(Number(info.temporal_keys), "key")} in all databases`
      }
      actions={
        <button className="primary" onClick={() => edit()}>
          New rule
        </button>
      }
    >
      <Loaded query={rules}>{(rows) => <Table rows={rows} columns={columns} height={220} empty="No history is kept" />}</Loaded>
    </Card>
  );
}

function RuleForm({ rule, onDone }: { rule?: Rule; onDone: () => void }) {
  async function save(value: (name: string) => string) {
    const ms = parseDuration(value("time"));
    if (!ms) throw new Error("A time of 0 deletes the history. Use Remove for that.");
    if (!rule && value("prefix").endsWith("*")) throw new Error("A prefix is not a pattern: leave out the *.");
    await call("TEMPORAL.RETAIN", unescapeBytes(value("prefix")), ms);
    onDone();
  }
  return (
    <Form action="Save" onSubmit={save}>
      <Field label="Prefix" name="prefix" placeholder="empty: all keys" readOnly={!!rule} defaultValue={escapeBytes(bytes(rule?.prefix))} />
      <Field label="Keep for" name="time" required defaultValue={rule ? `${num(rule.retain_ms) / 1000} s` : "1 h"} />
      <small>History takes memory and is never evicted.</small>
    </Form>
  );
}
