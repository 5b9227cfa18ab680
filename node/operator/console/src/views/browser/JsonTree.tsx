// A JSON value as a tree, in which one member or element at a time is changed, added or removed. A large value is read as it is opened.
import { useMemo, useState } from "react";
import type { Bytes } from "../../lib/bytes";
import type { Command } from "../../lib/commandLine";
import { clip, count, indentJson, plural, size } from "../../lib/format";
import { useKept, useQuery } from "../../lib/hooks";
import { Field, LinkButton, Loaded } from "../../ui/basics";
import { Form, openDialog } from "../../ui/dialogs";
import { edit } from "./edit";
import { checkedJson, childrenOf, type JsonNode, stillOfType, unchanged } from "./json";
import { CHILDREN_AT_ONCE, EDITABLE_BYTES, readChildren, readNode, type UnreadNode } from "./readJson";
import { readValues, ValueInput } from "./ValueInput";

interface Props<Node = JsonNode> {
  name: Bytes;
  node: Node;
  /** Counts the saved edits, after each of which the open values are read again. */
  edits: number;
  isRoot?: boolean;
  startsOpen?: boolean;
  onEdit: () => void;
}

const typed = (field: (name: string) => string) => checkedJson(readValues(field, ["JSON"])[0]);

function change({ name, node, onEdit }: Props) {
  openDialog(
    clip(node.path, 60),
    <Form action="Save" onSubmit={(field) => edit(name, [["JSON.SET", name, node.path, typed(field)]], unchanged(node)).then(onEdit)}>
      <ValueInput label="JSON" initial={indentJson(node.text)} rows={8} />
    </Form>,
  );
}

function add({ name, node, onEdit }: Props<JsonNode | UnreadNode>) {
  const isArray = "text" in node ? node.text.startsWith("[") : node.type === "array";
  const expected = "text" in node ? unchanged(node) : stillOfType(node.path, node.type);
  async function save(field: (name: string) => string) {
    const member = `${node.path}[${JSON.stringify(field("name"))}]`;
    const command: Command = isArray ? ["JSON.ARRAPPEND", name, node.path, typed(field)] : ["JSON.SET", name, member, typed(field), "NX"];
    if ((await edit(name, [command], expected)) === null) throw new Error("This member exists already. Edit it instead.");
    onEdit();
  }
  openDialog(
    `Add to ${clip(node.path, 50)}`,
    <Form action="Add" onSubmit={save}>
      {!isArray && <Field label="Name" name="name" />}
      <ValueInput label="JSON" rows={4} />
    </Form>,
  );
}

function remove({ name, node, onEdit }: Props) {
  openDialog(
    `Remove ${clip(node.path, 50)}`,
    <Form danger action="Remove" onSubmit={() => edit(name, [["JSON.DEL", name, node.path]], unchanged(node)).then(onEdit)}>
      <code>{clip(node.text)}</code>
    </Form>,
  );
}

function Branch(props: Props) {
  const { node, isRoot, startsOpen } = props;
  const [isOpen, setOpen] = useState(startsOpen ?? false);
  const [shown, setShown] = useState(CHILDREN_AT_ONCE);
  const children = useMemo(() => childrenOf(node), [node]);
  const isArray = node.text.startsWith("[");
  return (
    <li>
      <div role="group" aria-label={node.path}>
        {children ? (
          <LinkButton aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
            {clip(node.label, 60)}
          </LinkButton>
        ) : (
          <span className="token-property">{clip(node.label, 60)}</span>
        )}
        <span className={`name grow ${children ? "dim" : node.text.startsWith('"') ? "token-string" : "token-number"}`}>
          {children ? plural(children.length, isArray ? "element" : "member") : clip(node.text)}
        </span>
        <span className="actions">
          {children && <LinkButton onClick={() => add(props)}>Add</LinkButton>}
          {!isRoot && <LinkButton onClick={() => change(props)}>Edit</LinkButton>}
          {!isRoot && <LinkButton onClick={() => remove(props)}>Remove</LinkButton>}
        </span>
      </div>
      {children && isOpen && (
        <ul>
          {children.slice(0, shown).map((child) => (
            <Branch key={child.path} {...props} node={child} isRoot={false} startsOpen={false} />
          ))}
          {children.length > shown && (
            <li>
              <LinkButton onClick={() => setShown(shown * 2)}>Show more of {count(children.length)}</LinkButton>
            </li>
          )}
        </ul>
      )}
    </li>
  );
}

/** A value that is read whole when it is opened. */
function ClosedBranch(props: Props<UnreadNode>) {
  const { name, node, edits } = props;
  const [isOpen, setOpen] = useState(false);
  const query = useKept(useQuery(async () => (isOpen ? readNode(name, node) : undefined), [name, node.path, isOpen, edits]));
  if (query.data) return <Branch {...props} node={query.data} startsOpen />;
  return (
    <li>
      <div role="group" aria-label={node.path}>
        <LinkButton aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
          {clip(node.label, 60)}
        </LinkButton>
        <span className="name grow dim">{query.error ?? `${node.type}, ${size(node.bytes)}`}</span>
      </div>
    </li>
  );
}

/** A value that is too large to read whole. An edit could not tell whether it has changed, so it can only be added to. */
function LargeBranch(props: Props<UnreadNode>) {
  const { node, startsOpen } = props;
  const [isOpen, setOpen] = useState(startsOpen ?? false);
  const hasChildren = node.type === "object" || node.type === "array";
  return (
    <li>
      <div role="group" aria-label={node.path}>
        {hasChildren ? (
          <LinkButton aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
            {clip(node.label, 60)}
          </LinkButton>
        ) : (
          <span className="token-property">{clip(node.label, 60)}</span>
        )}
        <span className="name grow dim">{`${node.type}, ${size(node.bytes)}`}</span>
        <span className="actions">{hasChildren && <LinkButton onClick={() => add(props)}>Add</LinkButton>}</span>
      </div>
      {hasChildren && isOpen && (
        <ul>
          <Children {...props} start={0} />
        </ul>
      )}
    </li>
  );
}

/** One page of a large value's children, followed by the later pages that were asked for. */
function Children({ start, ...props }: Props<UnreadNode> & { start: number }) {
  const { name, node, edits } = props;
  const [showsMore, setShowsMore] = useState(false);
  const query = useKept(useQuery(() => readChildren(name, node, start), [name, node.path, start, edits]));
  if (!query.data || query.error)
    return (
      <li>
        <Loaded query={query}>{() => null}</Loaded>
      </li>
    );
  const { total, children } = query.data;
  const next = start + CHILDREN_AT_ONCE;
  return (
    <>
      {children.map((child) => (
        <AnyBranch key={child.path} {...props} node={child} isRoot={false} startsOpen={false} />
      ))}
      {total > next && showsMore && <Children {...props} start={next} />}
      {total > next && !showsMore && (
        <li>
          <LinkButton onClick={() => setShowsMore(true)}>Show more of {count(total)}</LinkButton>
        </li>
      )}
    </>
  );
}

function AnyBranch({ node, ...props }: Props<JsonNode | UnreadNode>) {
  if ("text" in node) return <Branch {...props} node={node} />;
  return node.bytes > EDITABLE_BYTES ? <LargeBranch {...props} node={node} /> : <ClosedBranch {...props} node={node} />;
}

export const JsonTree = (props: Props<JsonNode | UnreadNode>) => (
  <section className="card json-tree" aria-label="Tree" tabIndex={0}>
    <ul>
      <AnyBranch {...props} isRoot startsOpen />
    </ul>
  </section>
);
