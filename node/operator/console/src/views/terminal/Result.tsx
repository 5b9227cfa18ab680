// A reply as a table, as JSON, as redis-cli prints it, or as a query plan.
import { memo, useState } from "react";
import { type Bytes, escapeBytes, isPlainText } from "../../lib/bytes";
import { summarize } from "../../lib/decode";
import { clip, indentJson, micros } from "../../lib/format";
import { has, isNested, lines, list, pairs, record, type Reply, text } from "../../lib/reply";
import { LinkButton, Segments } from "../../ui/basics";
import { Decoded } from "../../ui/Decoded";
import { type Column, Table } from "../../ui/Table";
import type { Entry } from "./Connection";

const CHARACTERS_AT_ONCE = 100_000;
const COLUMNS_MAX = 40;

const isBytes = (reply?: Reply): reply is Bytes => typeof reply === "string" || has(reply, "base64");
const cell = (reply?: Reply) => (reply === null ? "(nil)" : isBytes(reply) ? summarize(reply) : text(reply));

function toRawText(reply: Reply): string {
  const item = (mark: string, value: Reply) => mark + toRawText(value).replaceAll("\n", "\n" + " ".repeat(Math.min(mark.length, 40)));
  if (reply === null) return "(nil)";
  if (has(reply, "map"))
    return (
      pairs(reply)
        .map(([name, value], i) => item(`${i + 1}# ${toRawText(name)} => `, value))
        .join("\n") || "(empty map)"
    );
  if (isNested(reply))
    return (
      list(reply)
        .map((value, i) => item(`${i + 1}) `, value))
        .join("\n") || "(empty array)"
    );
  if (typeof reply === "string" || has(reply, "base64")) return `"${escapeBytes(reply)}"`;
  if (typeof reply === "number" || has(reply, "integer")) return `(integer) ${text(reply)}`;
  return has(reply, "double") ? `(double) ${reply.double}` : text(reply);
}

/** Built as text, because a JavaScript number would round long integers. */
function toJson(reply: Reply): string {
  if (has(reply, "map")) return `{${pairs(reply).map(([name, value]) => `${JSON.stringify(text(name))}:${toJson(value)}`)}}`;
  if (isNested(reply)) return `[${list(reply).map(toJson)}]`;
  if (has(reply, "integer") || has(reply, "double")) return /\d/.test(text(reply)) ? text(reply) : `"${text(reply)}"`;
  return JSON.stringify(has(reply, "status") ? reply.status : reply);
}

/** Returns the fields of a row. FT.SEARCH nests them one level down, in extra_attributes. */
function fieldsOf(row: Reply): Map<string, Reply> {
  const { id, score, extra_attributes } = record(row);
  const fields = extra_attributes ? { id, score, ...record(extra_attributes) } : record(row);
  return new Map(Object.entries(fields).flatMap(([name, value]) => (value === undefined ? [] : [[name, value]])));
}

function toTable(line: string, reply: Reply): { titles: string[]; rows: Reply[][] } {
  if (has(reply, "map")) {
    const { results } = record(reply);
    return Array.isArray(results) ? toTable(line, results) : { titles: ["Name", "Value"], rows: pairs(reply) };
  }
  const items = list(reply);
  if (/^graph\.(ro_)?query /i.test(line) && items.length === 3) return { titles: list(items[0]).map(text), rows: list(items[1]).map(list) };
  if (items.every((item) => has(item, "map"))) {
    const records = items.map(fieldsOf);
    const titles = [...new Set(records.flatMap((fields) => [...fields.keys()]))];
    if (titles.length <= COLUMNS_MAX) return { titles, rows: records.map((fields) => titles.map((title) => fields.get(title) ?? null)) };
  }
  const width = list(items[0]).length;
  if (width && width <= COLUMNS_MAX && items.every((item) => list(item).length === width))
    return { titles: list(items[0]).map((_, i) => String(i + 1)), rows: items.map(list) };
  return { titles: ["#", "Value"], rows: items.map((item, i) => [i + 1, item]) };
}

/** Returns true if the text is JSON that indenting would change. */
function isJson(source: string): boolean {
  try {
    return indentJson(source) !== source;
  } catch {
    return false;
  }
}

function formsOf(line: string, reply: Reply | undefined): string[] {
  if (reply === undefined || has(reply, "error")) return [];
  if (/^(ft\.explain(cli)?|graph\.(explain|profile)) /i.test(line)) return ["Plan", "JSON", "Raw"];
  if (isNested(reply)) return list(reply).length || pairs(reply).length ? ["Table", "JSON", "Raw"] : [];
  const isEncoded =
    isBytes(reply) &&
    (isPlainText(reply) ? /^[[{].*[\]}]$/.test(String(reply)) && isJson(String(reply)) : summarize(reply) !== text(reply));
  if (isEncoded) return ["Decoded", "Raw"];
  return typeof reply === "string" && /[\n"]/.test(reply) ? ["Text", "JSON", "Raw"] : [];
}

function Plan({ reply }: { reply: Reply }) {
  const steps = (Array.isArray(reply) ? reply.flatMap(lines) : lines(reply)).filter((step) => step.trim() !== "}");
  return (
    <ol className="plan">
      {steps.map((step, i) => (
        <li key={i} style={{ marginLeft: `${step.search(/\S|$/)}ch` }}>
          {step.trim().replace(/ \{$/, "")}
        </li>
      ))}
    </ol>
  );
}

function Body({ form, line, reply }: { form?: string; line: string; reply: Reply }) {
  const [limit, setLimit] = useState(CHARACTERS_AT_ONCE);
  if (form === "Plan") return <Plan reply={reply} />;
  if (form === "Decoded" && isBytes(reply)) return <Decoded value={reply} />;
  if (form === "Table") {
    const { titles, rows } = toTable(line, reply);
    const columns = titles.map((title, i): Column<Reply[]> => [
      title,
      (row) => cell(row[i]),
      titles.length === 2 && i === 1 ? "mono wide" : "mono",
    ]);
    return <Table rows={rows} columns={columns} height={360} empty="No rows" />;
  }
  const shown = form === "JSON" ? indentJson(toJson(reply)) : form === "Text" ? String(reply) : toRawText(reply);
  return (
    <pre tabIndex={0} className={has(reply, "error") ? "bad" : ""}>
      {clip(shown, limit)}
      {shown.length > limit && <LinkButton onClick={() => setLimit(limit * 4)}>Show more</LinkButton>}
    </pre>
  );
}

export const Result = memo(function Result({ entry: { line, reply, ms } }: { entry: Entry }) {
  const forms = formsOf(line, reply);
  const [form = forms[0], setForm] = useState<string>();
  return (
    <article className="card result">
      <div className="toolbar">
        <span className="mono name token-command">{clip(line)}</span>
        {ms !== undefined && <small>{micros(ms * 1000)}</small>}
        {form && <Segments label="Show as" options={forms} value={form} onChange={setForm} />}
      </div>
      {reply === undefined ? <span className="dim">Waiting for the reply…</span> : <Body form={form} line={line} reply={reply} />}
    </article>
  );
});
