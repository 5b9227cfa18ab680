// The small parts that every view is made of.
import type { ComponentProps, ReactNode } from "react";
import { clip } from "../lib/format";
import type { Query } from "../lib/hooks";
import { href } from "../lib/route";

interface Titled {
  title: string;
  hint?: ReactNode;
  actions?: ReactNode;
  children: ReactNode;
}

export function Page({ title, hint, actions, children }: Titled) {
  return (
    <div className="page">
      <div className="heading">
        <h1>{title}</h1>
        <span className="dim">{hint}</span>
        <div className="actions">{actions}</div>
      </div>
      {children}
    </div>
  );
}

/** `span`: how many of the page's twelve columns it takes. */
export function Card({ title, hint, actions, span = 12, children }: Titled & { span?: number }) {
  return (
    <section className="card" aria-label={title} style={{ gridColumn: `span ${span}` }}>
      <div className="heading">
        <h2>{title}</h2>
        <small>{hint}</small>
        <div className="actions">{actions}</div>
      </div>
      {children}
    </section>
  );
}

export function Tile({ label, value, detail, children }: { label: string; value: string; detail: string; children?: ReactNode }) {
  return (
    <section className="card tile" aria-label={label}>
      <div className="dim">{label}</div>
      <strong>{value}</strong>
      {children}
      <small>{detail}</small>
    </section>
  );
}

/** A command that opens in the console, ready to run. */
export function Try({ command }: { command: string }) {
  return (
    <a className="try" href={href("console", { command })}>
      {command}
    </a>
  );
}

export const LinkButton = (props: ComponentProps<"button">) => <button type="button" className="link" {...props} />;

export function Empty({ title, children }: { title: string; children?: ReactNode }) {
  return (
    <div className="empty">
      <b>{title}</b>
      {children}
    </div>
  );
}

export const Spinner = ({ children = "Loading…" }: { children?: ReactNode }) => (
  <div className="empty loading" role="status">
    {children}
  </div>
);

export const Problem = ({ children }: { children: ReactNode }) => (
  <div className="note problem" role="alert">
    {children}
  </div>
);

export function Loaded<T>({ query, children }: { query: Query<T>; children: (data: T) => ReactNode }) {
  if (query.error)
    return (
      <Problem>
        {query.error}
        <button type="button" onClick={query.reload}>
          Try again
        </button>
      </Problem>
    );
  return query.data === undefined ? <Spinner /> : children(query.data);
}

interface Choice<T> {
  label: string;
  options: readonly T[];
  value: T;
  onChange: (value: NoInfer<T>) => void;
}

export function Segments<T extends string>({ label, options, value, onChange }: Choice<T>) {
  return (
    <div className="segments" role="group" aria-label={label}>
      {options.map((option) => (
        <button type="button" key={option} aria-pressed={option === value} onClick={() => onChange(option)}>
          {option}
        </button>
      ))}
    </div>
  );
}

/** `none` names an extra option for the empty string. */
export function Select({ label, options, value, onChange, none }: Choice<string> & { none?: string }) {
  return (
    <select aria-label={label} value={value} onChange={(event) => onChange(event.target.value)}>
      {none && <option value="">{none}</option>}
      {options.map((option) => (
        <option key={option} value={option}>
          {option}
        </option>
      ))}
    </select>
  );
}

export function Field({ label, ...input }: { label: string } & ComponentProps<"input">) {
  return (
    <label className="field">
      {label}
      <input spellCheck={false} autoComplete="off" {...input} />
    </label>
  );
}

export function Filter({ label, value, onChange }: Omit<Choice<string>, "options">) {
  return <input type="search" aria-label={label} placeholder={label} value={value} onChange={(event) => onChange(event.target.value)} />;
}

/** A line of input that takes effect with Enter or its button. */
export function QueryBar({
  label,
  initial,
  action,
  onSubmit,
}: {
  label: string;
  initial: string;
  action: string;
  onSubmit: (value: string) => void;
}) {
  return (
    <form
      className="toolbar"
      onSubmit={(event) => {
        event.preventDefault();
        onSubmit(String(new FormData(event.currentTarget).get("query")));
      }}
    >
      <input
        key={initial}
        name="query"
        className="mono grow"
        aria-label={label}
        placeholder={label}
        defaultValue={initial}
        spellCheck={false}
        autoComplete="off"
      />
      <button>{action}</button>
    </form>
  );
}

export const Bar = ({ share }: { share: number }) => (
  <div className="bar">
    <i style={{ width: `${Math.min(1, share || 0) * 100}%` }} />
  </div>
);

export const Swatch = ({ color }: { color: string }) => <i className="swatch" style={{ background: color }} />;

export const Status = ({ tone, children }: { tone: "ok" | "warn" | "bad"; children: ReactNode }) => (
  <span className="status">
    <i className={tone} />
    {children}
  </span>
);

export function Facts({ items }: { items: [name: string, value: string | undefined][] }) {
  return (
    <dl className="facts">
      {items.map(
        ([name, value], i) =>
          value !== undefined && (
            <div key={i}>
              <dt>{name}</dt>
              <dd>{clip(value)}</dd>
            </div>
          ),
      )}
    </dl>
  );
}

export const Icon = ({ path }: { path: string }) => (
  <svg className="icon" viewBox="0 0 16 16" aria-hidden>
    <path d={path} />
  </svg>
);
