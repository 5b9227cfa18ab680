// The view named Console.
import type { EditorView } from "@codemirror/view";
import { useEffect, useRef, useState } from "react";
import { database } from "../../lib/api";
import { commandDocs, docOfLine } from "../../lib/commandDocs";
import { formatCommand, parseCommands } from "../../lib/commandLine";
import { clip, count, messageOf } from "../../lib/format";
import { useLatest, useQuery } from "../../lib/hooks";
import { href, useParam } from "../../lib/route";
import { Store, useStore } from "../../lib/store";
import { Card, Empty, Filter, Problem, Segments, Try } from "../../ui/basics";
import { Form, openDialog } from "../../ui/dialogs";
import { setText } from "../../ui/editor";
import { Table } from "../../ui/Table";
import { Connection, history } from "./Connection";
import { createCommandLine } from "./editor";
import { Result } from "./Result";

const DESTRUCTIVE =
  /^(flushall|flushdb|shutdown|cluster (reset|forget|flushslots)|graph\.delete|ws drop|mq drop .* force$|ft\.dropindex .* dd$)/i;
const COMMANDS_MAX = 10_000;

let opened = 0;
const newTab = () => new Connection(`Tab ${++opened}`, database.get());
const active = new Store(newTab());
const tabs = new Store([active.get()]);

function openTab() {
  active.set(newTab());
  tabs.set([...tabs.get(), active.get()]);
}

function closeTab() {
  active.get().close();
  tabs.set(tabs.get().filter((tab) => tab !== active.get()));
  active.set(tabs.get().at(-1) ?? active.get());
}

// Each tab keeps its own database, so choosing one in the header switches to a tab in that database, or opens one.
database.subscribe(() => {
  const tab = tabs.get().find(({ db }) => db.get() === database.get());
  if (tab) active.set(tab);
  else openTab();
});

export default function Terminal() {
  const [all, tab] = [useStore(tabs), useStore(active)];
  const [entries, pushes] = [useStore(tab.entries), useStore(tab.pushes)];
  const log = useRef<HTMLDivElement>(null);
  useEffect(() => {
    log.current?.scrollTo(0, log.current.scrollHeight);
  }, [entries]);
  return (
    <div className="terminal">
      <div className="heading">
        <h1>Console</h1>
        {all.length > 1 && (
          <Segments
            label="Tabs"
            options={all.map(({ name }) => name)}
            value={tab.name}
            onChange={(name) => active.set(all.find((other) => other.name === name) ?? tab)}
          />
        )}
        <div className="actions">
          <button onClick={openTab}>New tab</button>
          {all.length > 1 && <button onClick={closeTab}>Close tab</button>}
          <button onClick={() => openDialog("History", <History />)}>History</button>
          <button onClick={() => [tab.entries, tab.pushes].forEach((store) => store.set([]))}>Clear</button>
          <button title="End blocked commands, subscriptions and MONITOR" onClick={() => tab.close()}>
            Stop
          </button>
        </div>
      </div>
      <div ref={log} className="transcript" role="log" aria-label="Replies">
        {entries.map((entry) => (
          <Result key={`${tab.name} ${entry.id}`} entry={entry} />
        ))}
        {!entries.length && (
          <Empty title="Run any command">
            Each tab is one connection, so MULTI, SUBSCRIBE and MONITOR work.
            <div className="toolbar">
              {['SET greeting "hello"', "SCAN 0", "INFO memory"].map((command) => (
                <Try key={command} command={command} />
              ))}
            </div>
          </Empty>
        )}
      </div>
      {pushes.length > 0 && (
        <Card title="Messages" hint="newest first">
          <pre className="pushes" tabIndex={0}>
            {pushes
              .map((line) => clip(line, 1000))
              .reverse()
              .join("\n")}
          </pre>
        </Card>
      )}
      <Prompt tab={tab} />
    </div>
  );
}

function runText(view: EditorView, tab: Connection) {
  const commands = parseCommands(view.state.doc.toString());
  if (commands.length > COMMANDS_MAX)
    throw new Error(`The console runs ${count(COMMANDS_MAX)} commands at once. For more, use redis-cli --pipe.`);
  const send = () => {
    commands.forEach((command) => tab.run(command));
    setText(view, "");
    view.focus();
  };
  const destructive = commands.map(formatCommand).find((line) => DESTRUCTIVE.test(line));
  if (!destructive) return send();
  openDialog(
    "Run this command?",
    <Form danger action="Run" onSubmit={send}>
      <p>It deletes data or stops the node, and cannot be undone. In a cluster, FLUSHALL and FLUSHDB empty all nodes.</p>
      <code>{clip(destructive)}</code>
    </Form>,
  );
}

function Prompt({ tab }: { tab: Connection }) {
  const parent = useRef<HTMLDivElement>(null);
  const editor = useRef<EditorView>(undefined);
  const [line, setLine] = useState("");
  const [error, setError] = useState("");
  const suggested = useParam("command");
  const doc = docOfLine(useQuery(commandDocs).data ?? [], line);
  const run = useLatest(() => {
    try {
      if (editor.current) runText(editor.current, tab);
      setError("");
    } catch (failure) {
      setError(messageOf(failure));
    }
  });
  useEffect(() => {
    if (parent.current) editor.current = createCommandLine(parent.current, () => run.current(), setLine);
    editor.current?.focus();
    return () => editor.current?.destroy();
  }, [run]);
  // A command in the URL only fills the input line. It is never run automatically.
  useEffect(() => {
    if (suggested === null || !editor.current) return;
    setText(editor.current, suggested);
    editor.current.focus();
    location.replace(href("console"));
  }, [suggested]);
  return (
    <>
      {error && <Problem>{error}</Problem>}
      <div className="prompt">
        <span className="mono dim">db {useStore(tab.db)} ›</span>
        <div ref={parent} className="grow" />
        <button className="primary" onClick={() => run.current()}>
          Run
        </button>
      </div>
      <small className="syntax">
        {doc ? (
          <>
            <span className="mono">
              <b>{doc.name}</b> {doc.syntax}
            </span>{" "}
            · {doc.summary}
          </>
        ) : (
          "Enter runs · Shift Enter adds a line · Tab completes · ↑ ↓ history"
        )}
      </small>
    </>
  );
}

function History() {
  const [filter, setFilter] = useState("");
  const rows = useStore(history).filter((line) => line.toLowerCase().includes(filter.toLowerCase()));
  return (
    <Form danger action="Forget all" onSubmit={() => history.set([])}>
      <div className="field" onKeyDown={(event) => event.key === "Enter" && event.preventDefault()}>
        <Filter label="Search the history" value={filter} onChange={setFilter} />
      </div>
      <Table
        rows={rows}
        height={340}
        empty="No commands"
        columns={[["Command", (command) => <a href={href("console", { command })}>{clip(command)}</a>, "mono wide"]]}
      />
    </Form>
  );
}
