// The channels that have subscribers on any node, the messages of a channel or a pattern, and a way to publish one.
import { useState } from "react";
import { call } from "../../lib/api";
import { type Bytes, display, toRaw } from "../../lib/bytes";
import { askNodes, callOn, chosenNodes, type Member } from "../../lib/cluster";
import type { Command } from "../../lib/commandLine";
import { summarize } from "../../lib/decode";
import { clip, count, plural, timestamp } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { bytes, num, pairs, list } from "../../lib/reply";
import { Card, Empty, LinkButton, Loaded, Page, Problem, QueryBar } from "../../ui/basics";
import { Decoded } from "../../ui/Decoded";
import { closeDialog, Form, openDialog, toast } from "../../ui/dialogs";
import { Missing } from "../../ui/nodes";
import { type Column, Table } from "../../ui/Table";
import { readValues, ValueInput } from "../browser/ValueInput";
import { KEPT, type Message, useMessages } from "./useMessages";

const CHANNELS_MAX = 1000;

interface Channel {
  name: Bytes;
  isSharded: boolean;
  subscribers: number;
}

async function readNode(node: Member) {
  const [plain, sharded, patterns] = await callOn(node, ["PUBSUB", "CHANNELS"], ["PUBSUB", "SHARDCHANNELS"], ["PUBSUB", "NUMPAT"]);
  const [plainNames = [], shardedNames = []] = [plain, sharded].map((names) => list(names).slice(0, CHANNELS_MAX).map(bytes));
  const counts = await callOn(node, ["PUBSUB", "NUMSUB", ...plainNames], ["PUBSUB", "SHARDNUMSUB", ...shardedNames]);
  const channels = counts.flatMap((reply, kind) =>
    pairs(reply).map(([name, subscribers]): Channel => ({ name: bytes(name), isSharded: kind === 1, subscribers: num(subscribers) })),
  );
  return { channels, patterns: num(patterns), isCut: [plain, sharded].some((names) => list(names).length > CHANNELS_MAX) };
}

async function readChannels() {
  const from = await askNodes(chosenNodes(), readNode);
  const nodes = from.answers.map(({ value }) => value);
  const merged = new Map<string, Channel>();
  for (const channel of nodes.flatMap(({ channels }) => channels)) {
    const id = `${channel.isSharded} ${toRaw(channel.name)}`;
    merged.set(id, { ...channel, subscribers: channel.subscribers + (merged.get(id)?.subscribers ?? 0) });
  }
  const rows = [...merged.values()].sort((a, b) => b.subscribers - a.subscribers || display(a.name).localeCompare(display(b.name)));
  const patterns = nodes.reduce((sum, node) => sum + node.patterns, 0);
  const hint = `${nodes.some(({ isCut }) => isCut) ? "more than " : ""}${plural(rows.length, "channel")}, ${plural(patterns, "pattern")}`;
  return { from, rows, hint };
}

function publish(channel?: Channel) {
  async function send([name, message]: [Bytes, Bytes]) {
    await call(channel?.isSharded ? "SPUBLISH" : "PUBLISH", name, message);
    toast("Published");
  }
  openDialog(
    "Publish a message",
    <Form action="Publish" onSubmit={(field) => send(readValues(field, ["Channel", "Message"]))}>
      <ValueInput label="Channel" initial={channel?.name} rows={1} />
      <ValueInput label="Message" rows={6} />
    </Form>,
  );
}

const show = ({ channel, payload }: Message) =>
  openDialog(
    clip(display(channel), 60),
    <div className="form">
      <Decoded value={payload} />
      <pre tabIndex={0}>{clip(display(payload), 100_000)}</pre>
      <button onClick={closeDialog}>Close</button>
    </div>,
  );

const MESSAGE_COLUMNS: Column<Message>[] = [
  ["Received", (message) => timestamp(message.ms)],
  ["Channel", (message) => display(message.channel), "mono"],
  ["Message", (message) => summarize(message.payload), "mono wide"],
  ["", (message) => <LinkButton onClick={() => show(message)}>View</LinkButton>, "right"],
];

function Messages({ subscription, onChange }: { subscription: Command; onChange: (subscription?: Command) => void }) {
  const [paused, setPaused] = useState(false);
  const { rows, total, isListening, error } = useMessages(subscription, paused);
  const name = clip(display(subscription[1] as Bytes), 60);
  const actions = (
    <>
      <button onClick={() => setPaused(!paused)}>{paused ? "Resume" : "Pause"}</button>
      <button onClick={() => onChange()}>Stop</button>
    </>
  );
  return (
    <Card title="Messages" hint={`${name}: ${count(total)} received${total > KEPT ? `, the last ${KEPT} kept` : ""}`} actions={actions}>
      {error && (
        <Problem>
          {error}
          <button onClick={() => onChange([...subscription])}>Listen again</button>
        </Problem>
      )}
      <Table rows={rows} columns={MESSAGE_COLUMNS} height={460} empty={isListening ? "Waiting for a message" : "Not listening"} />
    </Card>
  );
}

export default function PubSub() {
  const channels = useQuery(readChannels, [], 2000);
  const [subscription, setSubscription] = useState<Command>();
  const listen = (typed: string) => setSubscription([/[*?[]/.test(typed) || !typed ? "PSUBSCRIBE" : "SUBSCRIBE", typed || "*"]);
  const columns: Column<Channel>[] = [
    ["Channel", (row) => display(row.name), "mono wide"],
    ["Kind", (row) => (row.isSharded ? "sharded" : "plain"), "dim"],
    ["Subscribers", (row) => count(row.subscribers), "right"],
    [
      "",
      (row) => (
        <>
          <LinkButton onClick={() => setSubscription([row.isSharded ? "SSUBSCRIBE" : "SUBSCRIBE", row.name])}>Listen</LinkButton>
          <LinkButton onClick={() => publish(row)}>Publish</LinkButton>
        </>
      ),
      "right",
    ],
  ];
  const actions = (
    <>
      <QueryBar label="Channel, or a pattern such as news.*" initial="" action="Listen" onSubmit={listen} />
      <button className="primary" onClick={() => publish()}>
        Publish
      </button>
    </>
  );
  return (
    <Page title="Pub/sub" actions={actions}>
      {subscription ? (
        <Messages subscription={subscription} onChange={setSubscription} />
      ) : (
        <Card title="Messages">
          <Empty title="Not listening">Choose a channel or a pattern. Messages are not stored, so only later ones appear.</Empty>
        </Card>
      )}
      <Card title="Channels" hint={channels.data?.hint}>
        <Missing from={channels.data?.from} />
        <Loaded query={channels}>{({ rows }) => <Table rows={rows} columns={columns} empty="No channel has a subscriber" />}</Loaded>
      </Card>
    </Page>
  );
}
