// The node's command documentation, used for completion, the palette, help, and hiding secret arguments.
import { call } from "./api";
import { list, pairs, record, type Reply, text } from "./reply";

export interface CommandDoc {
  name: string;
  summary: string;
  group: string;
  syntax: string;
  /** The positional arguments that come before any option. */
  leading: { name: string; isKey: boolean; repeats: boolean }[];
  /** The index of the first word that may be a secret (0: none). After it, only the values of `plainNames` are safe to show. */
  secretsFrom: number;
  plainNames: string[];
}

function syntaxOf(argument: Reply): string {
  const { type, token, name, display_text, flags, arguments: children } = record(argument);
  const flagged = (flag: string) => list(flags).map(text).includes(flag);
  const parts = list(children).map(syntaxOf);
  let value = text(type) === "pure-token" ? "" : parts.join(" ") || text(display_text ?? name);
  if (text(type) === "oneof") value = flagged("optional") && !token ? parts.join(" | ") : `<${parts.join(" | ")}>`;
  const syntax = [text(token), value, flagged("multiple") && "…"].filter(Boolean).join(" ");
  return flagged("optional") ? `[${syntax}]` : syntax;
}

function leadingOf(args: Reply[]): CommandDoc["leading"] {
  const all = args.map(record);
  const end = all.findIndex(({ token, flags, arguments: parts }) => token || parts || list(flags).map(text).includes("optional"));
  return all.slice(0, end < 0 ? undefined : end).map(({ name, type, flags }) => ({
    name: text(name),
    isKey: text(type) === "key",
    repeats: list(flags).map(text).includes("multiple"),
  }));
}

function flatten(docs: Reply): CommandDoc[] {
  return pairs(docs).flatMap(([name, doc]) => {
    const { summary, group, subcommands, arguments: args, secrets_from, plain_names } = record(doc);
    if (subcommands) return flatten(subcommands);
    return {
      name: text(name).toUpperCase().replace("|", " "),
      summary: text(summary),
      group: text(group),
      syntax: list(args).map(syntaxOf).join(" "),
      leading: leadingOf(list(args)),
      secretsFrom: Number(secrets_from ?? 1),
      plainNames: list(plain_names).map(text),
    };
  });
}

let cached: CommandDoc[] | undefined;

export async function commandDocs(): Promise<CommandDoc[]> {
  return (cached ??= flatten(await call("COMMAND", "DOCS")).sort((a, b) => a.name.localeCompare(b.name)));
}

export function docOfLine(docs: CommandDoc[], line: string): CommandDoc | undefined {
  const start = line.trim().split(/\s+/, 2).join(" ").toUpperCase() + " ";
  return docs.find(({ name }) => start.startsWith(name + " "));
}

/** Returns how many leading words are known to hold no secret. For an unknown command, only the name may be shown. */
export function plainWords(doc: CommandDoc | undefined, words: string[]): number {
  if (!doc) return 1;
  let at = doc.secretsFrom || words.length;
  while (doc.plainNames.includes(words[at]?.toLowerCase() ?? "")) at += 2;
  return at;
}
