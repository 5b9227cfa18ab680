// A short tour: each stop opens a view and says what to try there. The page stays usable meanwhile.
import { go, href } from "../lib/route";
import { Store, useStore } from "../lib/store";

const STOPS: [address: string, title: string, text: string][] = [
  [
    href("overview"),
    "The overview",
    "Load, latency and errors of the last hours. The word at the top right tells the health on every page.",
  ],
  [href("browser"), "Your keys", "Keys of all nodes, in folders by their prefix. Click one to read and edit it."],
  [
    href("search"),
    "Search and vectors",
    "Type a word to compare text, vector and hybrid search. The map is below. Choose the vector set at the top right to see a path through HNSW layers.",
  ],
  [
    href("graph"),
    "Graphs",
    "Click a node to bring in its neighbours, or an edge to inspect it. The editor completes Cypher from the schema.",
  ],
  [href("queues"), "Queues", "Ready, leased and dead messages. Looking at them leases none."],
  [href("console"), "Any command", "Tab completes commands, keys and indexes. Ctrl K finds anything, from every page."],
];

const stop = new Store(-1);

function visit(index: number) {
  stop.set(index);
  if (STOPS[index]) go(STOPS[index][0]);
}

export const startTour = () => visit(0);

export function Tour() {
  const at = useStore(stop);
  if (!STOPS[at]) return null;
  const [, title, text] = STOPS[at];
  const isLast = at === STOPS.length - 1;
  return (
    <aside className="card tour" aria-label="Tour" aria-live="polite">
      <div className="heading">
        <h2>{title}</h2>
        <small>
          {at + 1} of {STOPS.length}
        </small>
      </div>
      <p>{text}</p>
      <div className="actions">
        {!isLast && <button onClick={() => visit(-1)}>End the tour</button>}
        {at > 0 && <button onClick={() => visit(at - 1)}>Back</button>}
        <button className="primary" onClick={() => visit(at + 1)}>
          {isLast ? "Done" : "Next"}
        </button>
      </div>
    </aside>
  );
}
