// The latest messages of one subscription, over a connection that lasts as long as the view shows them.
import { useEffect, useState } from "react";
import { openSocket } from "../../lib/api";
import type { Bytes } from "../../lib/bytes";
import type { Command } from "../../lib/commandLine";
import { useLatest } from "../../lib/hooks";
import { bytes, has, list, type Reply, text } from "../../lib/reply";

export const KEPT = 200;
const DRAW_MS = 200;

export interface Message {
  ms: number;
  channel: Bytes;
  payload: Bytes;
}

interface Feed {
  rows: Message[];
  total: number;
  isListening?: boolean;
  error?: string;
}

/** While `paused` is set, messages are counted and dropped. */
export function useMessages(subscription: Command, paused: boolean): Feed {
  const [feed, setFeed] = useState<Feed>({ rows: [], total: 0 });
  const isPaused = useLatest(paused);
  useEffect(() => {
    const socket = openSocket();
    let next: Feed = { rows: [], total: 0 };
    socket.onopen = () => socket.send(JSON.stringify({ command: subscription }));
    socket.onclose = ({ reason }) => {
      next = { ...next, isListening: false, error: next.error ?? (reason || "The connection was lost, and later messages with it.") };
    };
    socket.onmessage = ({ data }: MessageEvent<string>) => {
      const { push, reply, error } = JSON.parse(data) as { push?: Reply; reply?: Reply; error?: string };
      const words = list(push ?? reply);
      const kind = text(words[0]);
      if (error || has(reply, "error")) next = { ...next, error: error ?? text(reply) };
      else if (kind === "sunsubscribe") next = { ...next, isListening: false, error: "The channel has moved to another node." };
      else if (!kind.endsWith("message")) next = { ...next, isListening: true };
      else {
        const message = { ms: Date.now(), channel: bytes(words.at(-2)), payload: bytes(words.at(-1)) };
        next = { ...next, total: next.total + 1, rows: isPaused.current ? next.rows : [message, ...next.rows.slice(0, KEPT - 1)] };
      }
    };
    const timer = setInterval(() => setFeed(next), DRAW_MS);
    return () => {
      clearInterval(timer);
      Object.assign(socket, { onopen: null, onmessage: null, onclose: null }).close();
    };
  }, [subscription, isPaused]);
  return feed;
}
