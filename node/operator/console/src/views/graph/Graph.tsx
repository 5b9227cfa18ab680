import { call } from "../../lib/api";
import { useQuery } from "../../lib/hooks";
import { list, text } from "../../lib/reply";
import { go, href, useParam } from "../../lib/route";
import { Empty, Loaded, Page, Select, Try } from "../../ui/basics";
import { confirmCommand } from "../../ui/dialogs";
import { Explorer } from "./Explorer";

const EXAMPLE = `GRAPH.QUERY sky "CREATE (:Moon {name: 'Io'})-[:ORBITS]->(:Planet {name: 'Jupiter'})"`;

const listGraphs = async () =>
  list(await call("GRAPH.LIST"))
    .map(text)
    .sort();

export default function Graph() {
  const names = useQuery(listGraphs);
  const wanted = useParam("name");
  const name = names.data?.find((other) => other === wanted) ?? names.data?.[0];
  const actions = name !== undefined && (
    <>
      <Select label="Graph" options={names.data ?? []} value={name} onChange={(name) => go(href("graph", { name }))} />
      <button
        onClick={() => confirmCommand("Delete this graph", "All its nodes and edges are lost.", ["GRAPH.DELETE", name], names.reload)}
      >
        Delete
      </button>
    </>
  );
  return (
    <Page title="Graph" actions={actions}>
      <Loaded query={names}>
        {() => {
          return name === undefined ? (
            <Empty title="This database has no graph yet">
              The first write creates one.
              <Try command={EXAMPLE} />
            </Empty>
          ) : (
            <Explorer key={name} name={name} />
          );
        }}
      </Loaded>
    </Page>
  );
}
