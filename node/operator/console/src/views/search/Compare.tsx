// Compares search methods side by side. Only a vector search shows a recall, because only it has an exact answer to compare with.
import { type Bytes, display, toRaw } from "../../lib/bytes";
import { clip, percent } from "../../lib/format";
import { useKept, useQuery } from "../../lib/hooks";
import { Card, Empty, LinkButton, Loaded, Problem } from "../../ui/basics";
import { KeyLink, Table } from "../../ui/Table";
import type { Effort, Hit, Probe, Space } from "./space";

export interface Way {
  title: string;
  score: "Score" | "Distance";
  /** Undefined if the query lacks the input that this search method needs. */
  find?: () => Promise<Hit[]>;
}

interface Props {
  space: Space;
  probe?: Probe;
  effort: Effort;
  /** What the search methods depend on, apart from the vector and the effort. */
  inputs: unknown[];
  ways: Way[];
  onLike: (key: Bytes) => void;
}

const TIE = 1e-6;

export function Compare({ space, probe, effort, inputs, ways, onLike }: Props) {
  const all = [...inputs, probe && [...probe.vector], effort];
  const { data: exact, error } = useQuery(async () => (probe ? space.nearest(probe.vector, { ...effort, exact: true }) : []), all);
  return (
    <>
      {error && <Problem>There is no exact answer to compare with. {error}</Problem>}
      {ways.map((way) => (
        <Column key={way.title} {...{ way, exact, onLike }} inputs={all} span={12 / ways.length} areKeys={space.id.startsWith("index")} />
      ))}
    </>
  );
}

interface ColumnProps extends Pick<Props, "inputs" | "onLike"> {
  way: Way;
  exact?: Hit[];
  span: number;
  areKeys: boolean;
}

function Column({ way: { title, score, find }, exact = [], inputs, span, areKeys, onLike }: ColumnProps) {
  const query = useKept(useQuery(async () => find?.() ?? null, [...inputs, !find]));
  const wanted = new Set(exact.map(({ key }) => toRaw(key)));
  // Ties count as correct: a document as near as the last exact result is an equally good answer.
  const isByVector = score === "Distance";
  const isTrue = (hit: Hit) => isByVector && (wanted.has(toRaw(hit.key)) || hit.score <= (exact.at(-1)?.score ?? -Infinity) + TIE);
  const recall = exact.length && !query.loading ? (query.data?.filter(isTrue).length ?? NaN) / exact.length : NaN;
  const describe = (hit: Hit) => (
    <span className="hit">
      <span className="name">{(areKeys && clip(hit.title, 200)) || display(hit.key)}</span>
      <small className="name mono">{areKeys ? <KeyLink name={hit.key} /> : clip(hit.title, 200)}</small>
    </span>
  );
  return (
    <Card title={title} span={span} actions={isByVector && query.data && <b>Recall {percent(recall)}</b>}>
      <Loaded query={query}>
        {(found) =>
          found ? (
            <Table
              rows={found}
              height={540}
              empty="Nothing matches"
              columns={[
                [
                  "",
                  (hit) =>
                    isTrue(hit) && (
                      <span className="ok" title="Among the exact nearest">
                        ✓
                      </span>
                    ),
                ],
                ["Result", describe, "wide"],
                [score, (hit) => hit.score.toFixed(3), "right dim"],
                ["", (hit) => <LinkButton onClick={() => onLike(hit.key)}>Similar</LinkButton>],
              ]}
            />
          ) : (
            <Empty title={title === "Vector" ? "No document to take a vector from" : "This needs words that match"} />
          )
        }
      </Loaded>
    </Card>
  );
}
