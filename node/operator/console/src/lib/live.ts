// The node's event stream: a sample of its counters and INFO every second.
import { API, call, refreshSession } from "./api";
import { messageOf } from "./format";
import { lines, type Reply } from "./reply";
import { Store } from "./store";

export type Sample = Record<"time" | "commands" | "hits" | "misses" | "net_in" | "net_out" | "memory" | "clients" | "keys", number>;
export type Fields = Record<string, string>;

export interface Live {
  state: "connecting" | "connected" | "disconnected" | "refused";
  samples: Sample[];
  info: Fields;
  /** The INFO of the previous sample, for computing rates. */
  previous: Fields;
}

const SAMPLES_MAX = 900;
const RETRY_MS = 2000;

export const live = new Store<Live>({ state: "connecting", samples: [], info: {}, previous: {} });
const update = (change: Partial<Live>) => live.set({ ...live.get(), ...change });

export function parseFields(items: string[], separator: string): Fields {
  return Object.fromEntries(
    items.flatMap((item) => {
      const at = item.indexOf(separator);
      return at < 0 ? [] : [[item.slice(0, at), item.slice(at + 1)]];
    }),
  );
}

export const parseInfo = (reply: Reply | undefined) => parseFields(lines(reply), ":");
export const subfields = (value = "") => parseFields(value.split(","), "=");

/** Parses INFO lines such as shard0:keys=1,clients=2. `id` is the pattern's first capture group. */
export function infoRows(info: Fields, pattern: RegExp) {
  return Object.entries(info).flatMap(([name, value]) => {
    const id = pattern.exec(name)?.[1];
    return id === undefined ? [] : [{ id, name, fields: subfields(value) }];
  });
}

/** Returns the growth per second of a counter in an INFO line such as shard0:keys=1. */
export function infoRate({ info, previous }: Live, name: string, field: string): number {
  const seconds = (Number(info.server_time_usec) - Number(previous.server_time_usec)) / 1e6;
  const growth = Number(subfields(info[name])[field]) - Number(subfields(previous[name])[field] ?? 0);
  return seconds > 0 ? Math.max(0, growth / seconds) : 0;
}

function addSample(event: MessageEvent<string>) {
  const { info: infoText, ...sample } = JSON.parse(event.data) as Sample & { info: string };
  const info = parseInfo(infoText);
  const earlier = live.get().samples.filter(({ time }) => time < sample.time);
  update({ state: "connected", samples: [...earlier.slice(-SAMPLES_MAX), sample], info, previous: live.get().info });
}

/** EventSource does not report why it failed, so send a request to find out. An expired login brings back the login form. */
async function diagnose(): Promise<Live["state"]> {
  const error = await refreshSession()
    .then(() => call("INFO", "memory"))
    .then((reply) => (parseInfo(reply).used_memory ? "" : "NOPERM in a workspace"), messageOf);
  return error.startsWith("NOPERM") ? "refused" : "disconnected";
}

/** Follows the stream while the page is visible: a browser has only six connections to a host for all its tabs. */
export function followEvents(): () => void {
  let source: EventSource | undefined;
  let retry: number | undefined;
  const close = () => {
    source?.close();
    source = undefined;
    clearTimeout(retry);
  };
  const open = () => {
    close();
    if (document.hidden) return;
    const opened = (source = new EventSource(`${API}/events`));
    opened.addEventListener("history", (event) => update({ samples: JSON.parse(event.data) as Sample[] }));
    opened.addEventListener("sample", addSample);
    opened.onerror = () => {
      opened.close();
      retry = setTimeout(async () => {
        const state = await diagnose();
        if (source !== opened) return;
        update({ state });
        if (state !== "refused") open();
      }, RETRY_MS);
    };
  };
  open();
  document.addEventListener("visibilitychange", open);
  return () => {
    close();
    document.removeEventListener("visibilitychange", open);
  };
}
