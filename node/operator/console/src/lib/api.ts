// Requests to the admin port.
import type { Command } from "./commandLine";
import { has, type Reply } from "./reply";
import { Store } from "./store";

export const API = "/api/v1";

export interface Session {
  user: string | null;
  logged_in: boolean;
}

export const session = new Store<Session | undefined>(undefined);
export const database = new Store(0);

/** A browser allows six connections to a host. The event stream takes one, and one stays free for the health check. */
const REQUESTS_AT_ONCE = 4;
const queue: (() => void)[] = [];
let running = 0;

export async function request<T>(method: string, path: string, body?: object, signal?: AbortSignal): Promise<T> {
  if (running < REQUESTS_AT_ONCE) running++;
  else await new Promise<void>((resolve) => queue.push(resolve));
  try {
    return await requestAtOnce<T>(method, path, body, signal);
  } finally {
    const next = queue.shift();
    if (next) next();
    else running--;
  }
}

export async function requestAtOnce<T>(method: string, path: string, body?: object, signal?: AbortSignal): Promise<T> {
  const content = body && { headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) };
  const response = await fetch(`${API}/${path}`, { method, signal, ...content }).catch(() => {
    throw new Error(signal?.aborted ? "It did not answer in time." : "The node does not answer. Check that it is running.");
  });
  if (response.ok) return (await response.json()) as T;
  if (response.status === 401) session.set({ user: null, logged_in: false });
  const refusal = (await response.json().catch(() => ({}))) as { error?: string };
  throw new Error(refusal.error ?? `The request failed with HTTP status ${response.status}.`);
}

export const refreshSession = () => request<Session>("GET", "session").then(session.set);

/**
 * Runs commands in order on one connection. Errors come back as replies. In a cluster the commands reach the keys of all nodes, unless
 * `node` names one member by its id. An empty id means the node that serves the console.
 */
export async function batch(commands: Command[], { node, signal }: { node?: string; signal?: AbortSignal } = {}): Promise<Reply[]> {
  if (!commands.length) return [];
  const scope = node === undefined ? "cluster" : node || undefined;
  return (await request<{ replies: Reply[] }>("POST", "batch", { commands, db: database.get(), scope }, signal)).replies;
}

function explain(error: string): string {
  const unknown = /^ERR unknown command '([^']+)'/.exec(error);
  return unknown ? `This version of Moon does not have ${unknown[1]} yet.` : error;
}

export function checked(reply: Reply = null): Reply {
  if (has(reply, "error")) throw new Error(explain(reply.error));
  return reply;
}

/** Like batch, but the first error is thrown. */
export const callAll = async (commands: Command[]) => (await batch(commands)).map(checked);
export const call = async (...command: Command) => checked((await batch([command]))[0]);

/** Opens a persistent WebSocket that reaches the keys and channels of the whole cluster. */
export const openSocket = () => new WebSocket(`${location.origin.replace("http", "ws")}${API}/ws?scope=cluster`);
