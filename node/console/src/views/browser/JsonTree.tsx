// A JSON value as a tree, in which one member or element at a time is changed, added or removed.
import { useMemo, useState } from "react";
import type { Bytes } from "../../lib/bytes";
import type { Command } from "../../lib/commandLine";
import { clip, count, indentJson, plural } from "../../lib/format";
import { Field, LinkButton } from "../../ui/basics";
import { Form, openDialog } from "../../ui/dialogs";
import { edit } from "./edit";
import { checkedJson, childrenOf, type JsonNode, unchanged } from "./json";
import { readValues, ValueInput } from "./ValueInput";

const CHILDREN_AT_ONCE = 100;

interface Props {
  name: Bytes;
  node: JsonNode;
  isRoot?: boolean;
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

function add({ name, node, onEdit }: Props) {
  const isArray = node.text.startsWith("[");
  async function save(field: (name: string) => string) {
    const member = `${node.path}[${JSON.stringify(field("name"))}]`;
    const command: Command = isArray ? ["JSON.ARRAPPEND", name, node.path, typed(field)] : ["JSON.SET", name, member, typed(field), "NX"];
    if ((await edit(name, [command], unchanged(node))) === null) throw new Error("This member exists already. Edit it instead.");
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
  const { node, isRoot } = props;
  const [isOpen, setOpen] = useState(isRoot ?? false);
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
            <Branch key={child.path} {...props} node={child} isRoot={false} />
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

export const JsonTree = (props: Props) => (
  <section className="card json-tree" aria-label="Tree" tabIndex={0}>
    <ul>
      <Branch {...props} isRoot />
    </ul>
  </section>
);
