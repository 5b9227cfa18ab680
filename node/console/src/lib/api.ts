// Requests to the admin port.
import type { Command } from "./commandLine";
import { has, list, type Reply } from "./reply";
import { Store } from "./store";

export const API = "/api/v1";

export interface Session {
  user: string | null;
  logged_in: boolean;
}

export const session = new Store<Session | undefined>(undefined);
export const database = new Store(0);
/** A replica in a cluster serves its keys only after READONLY. */
export const isClusterReplica = new Store(false);

export async function request<T>(method: string, path: string, body?: object): Promise<T> {
  const content = body && { headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) };
  const response = await fetch(`${API}/${path}`, { method, ...content }).catch(() => {
    throw new Error("The node does not answer. Check that it is running.");
  });
  if (response.ok) return (await response.json()) as T;
  if (response.status === 401) session.set({ user: null, logged_in: false });
  const refusal = (await response.json().catch(() => ({}))) as { error?: string };
  throw new Error(refusal.error ?? `The request failed with HTTP status ${response.status}.`);
}

export const refreshSession = () => request<Session>("GET", "session").then(session.set);

/** Runs commands in order on one connection. Errors come back as replies. */
export async function batch(commands: Command[]): Promise<Reply[]> {
  if (!commands.length) return [];
  const setup = isClusterReplica.get() ? [["READONLY"]] : [];
  const { replies } = await request<{ replies: Reply[] }>("POST", "batch", { commands: [...setup, ...commands], db: database.get() });
  return replies.slice(setup.length);
}

function explain(error: string): string {
  const [code, slot, address] = error.split(" ");
  if (code === "MOVED" || code === "ASK") return `Slot ${slot} is served by ${address}. Open the console of that node.`;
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
export const transaction = async (commands: Command[]) => list((await callAll([["MULTI"], ...commands, ["EXEC"]])).at(-1)).map(checked);
