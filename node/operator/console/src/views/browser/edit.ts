// Changes a key only if it still exists and still holds what the user saw. Otherwise an edit could recreate an expired key without a TTL,
// or overwrite another client's write.
import { call } from "../../lib/api";
import type { Bytes } from "../../lib/bytes";
import type { Command } from "../../lib/commandLine";
import { has } from "../../lib/reply";

/**
 * A precondition of an edit. `test` is a Lua expression that may use KEYS[1], and the `seen` values as ARGV[1] and ARGV[2]. `otherwise` is
 * the error message if it fails.
 */
export interface Expectation {
  otherwise: string;
  test: string;
  seen: [Bytes, Bytes];
}

export const changed = (noun: string) => `Not saved: the ${noun} has changed since it was opened. Copy your text, then refresh.`;
export const GONE = "Not saved: the key has expired or was deleted.";

const script = (test: string) => `
if redis.call('EXISTS', KEYS[1]) == 0 then return redis.status_reply('gone') end
if not (${test}) then return redis.status_reply('changed') end
local at, reply = 3, 1
while ARGV[at] do
  local last = at + 1 + tonumber(ARGV[at])
  reply, at = redis.call(ARGV[at + 1], KEYS[1], unpack(ARGV, at + 2, last)), last + 1
end
return reply`;

const ANYTHING: Expectation = { otherwise: "", test: "true", seen: ["", ""] };

/** Runs the commands atomically, and returns the last reply. The second word of each command must be the key. */
export async function edit(key: Bytes, commands: Command[], expected = ANYTHING) {
  const words = commands.flatMap(([name = "", , ...rest]) => [rest.length, name, ...rest]);
  const reply = await call("EVAL", script(expected.test), 1, key, ...expected.seen, ...words);
  if (has(reply, "status") && reply.status !== "OK") throw new Error(reply.status === "gone" ? GONE : expected.otherwise);
  return reply;
}
