// Ctrl K: jump to a view, a key, a command or a setting.
import { type KeyboardEvent, useState } from "react";
import { call } from "../lib/api";
import { commandDocs } from "../lib/commandDocs";
import { useQuery } from "../lib/hooks";
import { record } from "../lib/reply";
import { go, href } from "../lib/route";
import { closeDialog, openDialog } from "../ui/dialogs";
import { VIEWS } from "./views";

interface Target {
  name: string;
  kind: string;
  address: string;
}

export const openPalette = () => openDialog("Find", <Palette />);

export function listenForPalette() {
  const onKey = (event: globalThis.KeyboardEvent) => {
    if (event.key !== "k" || !(event.ctrlKey || event.metaKey)) return;
    event.preventDefault();
    openPalette();
  };
  addEventListener("keydown", onKey);
  return () => removeEventListener("keydown", onKey);
}

function useTargets(typed: string): Target[] {
  const { data: docs = [] } = useQuery(commandDocs);
  const { data: settings = [] } = useQuery(async () => Object.keys(record(await call("CONFIG", "GET", "*"))));
  const views = VIEWS.map(({ id, title }) => ({ name: title, kind: "View", address: href(id) }));
  if (!typed) return views;
  const position = ({ name }: Target) => name.toLowerCase().indexOf(typed.toLowerCase());
  const all = [
    ...views,
    ...docs.map(({ name }) => ({ name, kind: "Command", address: href("console", { command: `${name} ` }) })),
    ...settings.map((name) => ({ name, kind: "Setting", address: href("settings", { filter: name }) })),
  ];
  const found = all.filter((target) => position(target) >= 0).sort((a, b) => position(a) - position(b) || a.name.length - b.name.length);
  return [...found.slice(0, 9), { name: typed, kind: "Find keys", address: href("browser", { match: typed }) }];
}

function Palette() {
  const [typed, setTyped] = useState("");
  const [active, setActive] = useState(0);
  const targets = useTargets(typed.trim());
  function open(target?: Target) {
    closeDialog();
    if (target) go(target.address);
  }
  function onKey(event: KeyboardEvent) {
    if (event.key === "Enter") open(targets[active]);
    else if (event.key === "ArrowDown") setActive((active + 1) % targets.length);
    else if (event.key === "ArrowUp") setActive((active || targets.length) - 1);
    else return;
    event.preventDefault();
  }
  return (
    <div className="form">
      <input
        role="combobox"
        aria-expanded
        aria-controls="targets"
        aria-activedescendant={`target-${active}`}
        aria-label="Key, command or setting"
        placeholder="Key, command or setting"
        onKeyDown={onKey}
        onChange={(event) => {
          setTyped(event.target.value);
          setActive(0);
        }}
      />
      <div id="targets" role="listbox" aria-label="Matches">
        {targets.map((target, i) => (
          <div key={i} id={`target-${i}`} className="row" role="option" aria-selected={i === active} onClick={() => open(target)}>
            <span className="name">{target.name}</span>
            <small>{target.kind}</small>
          </div>
        ))}
      </div>
    </div>
  );
}
