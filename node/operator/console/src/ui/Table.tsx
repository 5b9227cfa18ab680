import { type ReactNode, useState } from "react";
import { type Bytes, display } from "../lib/bytes";
import { clip, count } from "../lib/format";
import { keyHref } from "../lib/keys";
import { Empty } from "./basics";

/** Column styles: `right` for numbers, `mono` for monospace, `wide` to take the spare width and cut long text, `wrap` to wrap it. */
export type Column<T> = [title: string, cell: (row: T, index: number) => ReactNode, style?: string];

interface Props<T> {
  rows: T[];
  columns: Column<T>[];
  empty?: string;
  height?: number;
}

const ROWS_AT_ONCE = 300;

export function Table<T>({ rows, columns, empty = "Nothing to show", height }: Props<T>) {
  const [shown, setShown] = useState(ROWS_AT_ONCE);
  if (!rows.length) return <Empty title={empty} />;
  return (
    <div className="table" style={{ maxHeight: height }} tabIndex={0}>
      <table>
        <thead>
          <tr>
            {columns.map(([title, , style], i) =>
              title ? (
                <th key={i} className={style}>
                  {title}
                </th>
              ) : (
                <td key={i} />
              ),
            )}
          </tr>
        </thead>
        <tbody>
          {rows.slice(0, shown).map((row, index) => (
            <tr key={index}>
              {columns.map(([, cell, style], i) => (
                <Cell key={i} style={style} content={cell(row, index)} />
              ))}
            </tr>
          ))}
        </tbody>
      </table>
      {rows.length > shown && (
        <button className="link more" onClick={() => setShown(shown * 2)}>
          Show more of {count(rows.length)} rows
        </button>
      )}
    </div>
  );
}

function Cell({ content, style }: { content: ReactNode; style?: string }) {
  const text = typeof content === "string" ? clip(content, 1000) : undefined;
  return (
    <td className={style} title={text && text.length > 30 ? text : undefined}>
      {text ?? content}
    </td>
  );
}

export const KeyLink = ({ name }: { name: Bytes }) => <a href={keyHref(name)}>{clip(display(name)) || '""'}</a>;
