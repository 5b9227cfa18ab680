// A time series: a chart of all of it, its samples, and its properties.
import { useState } from "react";
import { call } from "../../lib/api";
import type { Bytes } from "../../lib/bytes";
import { duration } from "../../lib/format";
import { useKept, useQuery } from "../../lib/hooks";
import { list, num } from "../../lib/reply";
import { Card, Facts, Loaded } from "../../ui/basics";
import { ChartCard } from "../../ui/charts";
import { CollectionEditor } from "./CollectionEditor";
import type { Collection } from "./collections";
import { infoOf } from "./Sketch";

const POINTS_MAX = 300;
const figure = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 4 });

async function read(name: Bytes) {
  const facts = await infoOf("TS.INFO", name);
  const { totalSamples, firstTimestamp, lastTimestamp } = Object.fromEntries(facts);
  const bucket = Number(totalSamples) > POINTS_MAX ? Math.ceil((Number(lastTimestamp) - Number(firstTimestamp)) / POINTS_MAX) : 0;
  const samples = list(await call("TS.RANGE", name, "-", "+", ...(bucket ? ["AGGREGATION", "avg", bucket] : []))).map((sample) =>
    list(sample).map(num),
  );
  return { facts, bucket, times: samples.map(([time = 0]) => time), values: samples.map(([, value = NaN]) => value) };
}

export function Series({ name, kind, onEdit }: { name: Bytes; kind: Collection; onEdit: () => void }) {
  const [edits, setEdits] = useState(0);
  const query = useKept(useQuery(() => read(name), [name, edits]));
  function edited() {
    setEdits((n) => n + 1);
    onEdit();
  }
  return (
    <Loaded query={query}>
      {({ facts, bucket, times, values }) => (
        <>
          <ChartCard
            title="Samples"
            hint={bucket ? `averages of ${bucket < 1000 ? `${bucket} ms` : duration(bucket / 1000)}` : "all of them"}
            span={12}
            times={times}
            series={[{ name: "Value", values }]}
            format={(value) => (Number.isFinite(value) ? figure.format(value) : "–")}
            fine
          />
          <CollectionEditor name={name} kind={kind} onEdit={edited} />
          <Card title="Properties">
            <Facts items={facts} />
          </Card>
        </>
      )}
    </Loaded>
  );
}
