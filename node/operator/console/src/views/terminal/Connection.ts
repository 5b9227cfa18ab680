// A tab of the console: one WebSocket and its transcript. It stays open when the user leaves the view.
import { openSocket } from "../../lib/api";
import { type Bytes, toRaw } from "../../lib/bytes";
import { commandDocs, docOfLine, plainWords } from "../../lib/commandDocs";
import { formatCommand } from "../../lib/commandLine";
import { has, list, type Reply, text } from "../../lib/reply";
import { persisted, Store } from "../../lib/store";

export interface Entry {
  id: number;
  line: string;
  reply?: Reply;
  ms?: number;
}

const ENTRIES_MAX = 100;
const PUSHES_MAX = 300;
const HISTORY_MAX = 200;
const HISTORY_LINE_MAX = 10_000;

export const history = persisted<string[]>("history", []);

function remember(line: string) {
  if (line.length <= HISTORY_LINE_MAX) history.set([line, ...history.get().filter((old) => old !== line)].slice(0, HISTORY_MAX));
}

export class Connection {
  readonly entries = new Store<Entry[]>([]);
  readonly pushes = new Store<string[]>([]);
  readonly db: Store<number>;
  private socket?: WebSocket;
  private unsent: string[] = [];
  private waiting: ((reply: Reply) => void)[] = [];
  private arrived: string[] = [];
  private nextId = 0;

  constructor(
    readonly name: string,
    db: number,
  ) {
    this.db = new Store(db);
  }

  run(command: Bytes[]) {
    const line = formatCommand(command);
    const id = this.nextId++;
    const started = performance.now();
    const update = (change: Partial<Entry>) => this.entries.set(this.entries.get().map((e) => (e.id === id ? { ...e, ...change } : e)));
    const start = (words: number) => formatCommand(command.slice(0, words)) + (words < command.length ? " ••••••" : "");
    // Arguments stay hidden, and out of the history, until the node's command docs show that they are not secrets.
    this.entries.set([...this.entries.get().slice(1 - ENTRIES_MAX), { id, line: start(1) }]);
    void commandDocs()
      .catch(() => [])
      .then((docs) => {
        const doc = docOfLine(docs, line);
        const words = plainWords(doc, command.map(toRaw));
        update({ line: start(words) });
        if (doc && words >= command.length) remember(line);
      });
    this.send(command, (reply) => {
      if (/^select /i.test(line) && !has(reply, "error")) this.db.set(Number(command[1]));
      update({ reply, ms: performance.now() - started });
    });
  }

  /** Ends blocked commands, subscriptions and MONITOR. The next command connects again. */
  close(why = "Stopped: the connection was closed.") {
    if (this.socket) Object.assign(this.socket, { onopen: null, onmessage: null, onclose: null }).close();
    this.socket = undefined;
    this.unsent = [];
    this.waiting.splice(0).forEach((finish) => finish({ error: why }));
  }

  private send(command: Bytes[], finish: (reply: Reply) => void) {
    const socket = this.socket ?? this.connect();
    this.waiting.push(finish);
    if (socket.readyState === WebSocket.OPEN) socket.send(JSON.stringify({ command }));
    else this.unsent.push(JSON.stringify({ command }));
  }

  private connect(): WebSocket {
    const socket = (this.socket = openSocket());
    socket.onopen = () => this.unsent.splice(0).forEach((message) => socket.send(message));
    socket.onclose = ({ reason }) => {
      this.close("No reply came. The command may have run.");
      const reply = { error: `${reason || "The connection was lost."} MULTI, WATCH, TXN, WS AUTH and subscriptions have ended.` };
      this.entries.set([...this.entries.get(), { id: this.nextId++, line: "(disconnected)", reply }]);
    };
    socket.onmessage = ({ data }: MessageEvent<string>) => {
      const { push, reply = null, error } = JSON.parse(data) as { push?: Reply; reply?: Reply; error?: string };
      if (push) this.addPush(list(push).map(text).join("  "));
      else this.waiting.shift()?.(error ? { error } : reply);
    };
    if (this.db.get()) this.send(["SELECT", String(this.db.get())], (reply) => has(reply, "error") && this.close(reply.error));
    return socket;
  }

  /** MONITOR can send thousands of lines a second, so lines are batched and drawn ten times a second. */
  private addPush(line: string) {
    if (this.arrived.push(line) > 1) return;
    setTimeout(() => this.pushes.set([...this.pushes.get(), ...this.arrived.splice(0)].slice(-PUSHES_MAX)), 100);
  }
}
