// What the node says about its commands: for completion, the palette and the help.
import { call } from "./api";
import { list, pairs, record, type Reply, text } from "./reply";

export interface CommandDoc {
  name: string;
  summary: string;
  group: string;
  syntax: string;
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

function flatten(docs: Reply): CommandDoc[] {
  return pairs(docs).flatMap(([name, doc]) => {
    const { summary, group, subcommands, arguments: args } = record(doc);
    if (subcommands) return flatten(subcommands);
    return {
      name: text(name).toUpperCase().replace("|", " "),
      summary: text(summary),
      group: text(group),
      syntax: list(args).map(syntaxOf).join(" "),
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
