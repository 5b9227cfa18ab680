// The vectors of an index as points, and the nearest neighbours of one of them.
import { useMemo, useState } from "react";
import { type Bytes, display, toRaw } from "../../lib/bytes";
import { count, percent } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { text } from "../../lib/reply";
import { Card, Empty, Loaded, Segments, Select } from "../../ui/basics";
import { categorize, Legend, Scene } from "../../ui/Scene";
import { KeyLink, Table } from "../../ui/Table";
import { findNearest, type Hit, type Index, type IndexField, type Projection, projectVectors, readableFields } from "./indexes";

interface Origin {
  origin?: Bytes;
  onOrigin: (key?: Bytes) => void;
}

const LIMITS = ["5 k points", "20 k points", "50 k points"] as const;

export function Vectors({
  index,
  first,
  query,
  runs,
  origin,
  onOrigin,
}: Origin & { index: Index; first: IndexField; query: string; runs: number }) {
  const namesOf = (wanted: string) => index.fields.filter(({ type }) => type === wanted).map(({ name }) => name);
  const [fieldName, setFieldName] = useState(first.name);
  const [label, setLabel] = useState(namesOf("TAG")[0] ?? "");
  const [limit, setLimit] = useState<string>(LIMITS[0]);
  const [space, setSpace] = useState("3D");
  const [k, setK] = useState("10");
  const field = index.fields.find(({ name }) => name === fieldName) ?? first;
  const map = useQuery(
    () => projectVectors(index.name, fieldName, query, label, parseInt(limit) * 1000),
    [fieldName, query, label, limit, runs],
  );
  const nearest = useQuery(
    async () => (origin === undefined ? [] : findNearest(index, field, query, origin, Number(k))),
    [fieldName, query, origin, k, runs],
  );
  const explained = map.data?.variance.slice(0, parseInt(space)).reduce((a, b) => a + b, 0) ?? NaN;
  const [title = ""] = readableFields(index);
  const controls = (
    <>
      {namesOf("VECTOR").length > 1 && (
        <Select label="Vector field" options={namesOf("VECTOR")} value={fieldName} onChange={setFieldName} />
      )}
      {index.documents > 5000 && <Select label="Points" options={LIMITS} value={limit} onChange={setLimit} />}
      <Select label="Colour by" none="One colour" options={namesOf("TAG")} value={label} onChange={setLabel} />
      <Segments label="Dimensions" options={["2D", "3D"]} value={space} onChange={setSpace} />
    </>
  );
  return (
    <>
      <Card
        title="Vector map"
        span={8}
        actions={controls}
        hint={map.data && `${count(map.data.keys.length)} of ${count(map.data.total)} · shows ${percent(explained)} of the variance`}
      >
        <Loaded query={map}>
          {(data) => <Cloud projection={data} flat={space === "2D"} nearest={nearest.data ?? []} origin={origin} onOrigin={onOrigin} />}
        </Loaded>
      </Card>
      <Card
        title="Nearest neighbours"
        span={4}
        actions={<Segments label="How many" options={["10", "25", "100"]} value={k} onChange={setK} />}
      >
        {origin === undefined ? (
          <Empty title="Click a point">Or choose Similar beside a document.</Empty>
        ) : (
          <Loaded query={nearest}>{(hits) => <Neighbours hits={hits} title={title} />}</Loaded>
        )}
      </Card>
    </>
  );
}

function Cloud({ projection, flat, nearest, origin, onOrigin }: Origin & { projection: Projection; flat: boolean; nearest: Hit[] }) {
  const { points, names, places } = useMemo(() => {
    const labels = projection.keys.map((_, i) => text(projection.labels?.[i]));
    const categories = categorize(labels);
    return {
      names: categories.names,
      places: new Map(projection.keys.map((key, i) => [toRaw(key), i])),
      points: projection.points.map((position, i) => ({
        position,
        name: display(projection.keys[i] ?? ""),
        category: categories.of(labels[i]),
      })),
    };
  }, [projection]);
  if (!points.length) return <Empty title="No matching document has a vector" />;
  const placeOf = (key?: Bytes) => (key === undefined ? -1 : (places.get(toRaw(key)) ?? -1));
  const selected = placeOf(origin);
  return (
    <>
      <Scene
        label="Principal components of the vectors"
        points={points}
        links={nearest.map(({ key }) => [selected, placeOf(key)])}
        selected={selected}
        flat={flat}
        onSelect={(i) => onOrigin(projection.keys[i])}
      />
      <Legend names={names} />
    </>
  );
}

function Neighbours({ hits, title }: { hits: Hit[]; title: string }) {
  return (
    <Table
      rows={hits}
      height={460}
      columns={[
        ["Key", (hit) => <KeyLink name={hit.key} />, "mono"],
        [title, (hit) => text(hit.fields[title]), "wide"],
        ["Distance", (hit) => hit.score.toFixed(3), "right"],
      ]}
    />
  );
}
