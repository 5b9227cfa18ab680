// Lines over time, as SVG.
import { useId, useState } from "react";
import { clip, clock, timestamp } from "../lib/format";
import { useSize } from "../lib/hooks";
import { color } from "../lib/theme";
import { Card, Segments, Swatch } from "./basics";
import { type Column, Table } from "./Table";

/** An event, drawn as a dashed line at its time. */
export interface Mark {
  time: number;
  label: string;
}

interface Chart {
  marks?: Mark[];
  times: number[];
  series: { name: string; values: number[] }[];
  format: (value: number) => string;
  /** Allows grid lines that are less than 1 apart. */
  fine?: boolean;
}

const DAY_MS = 86_400_000;
const HEIGHT = 176;
const AXIS = { left: 62, top: 8, bottom: HEIGHT - 22 };

export const peak = (values: number[]) => values.reduce((most, value) => (value > most ? value : most), 0);

function Area({ points, floor, stroke }: { points: [number, number][]; floor: number; stroke: string }) {
  const id = useId();
  // A missing value breaks the line: joining its neighbours would show figures that nobody measured.
  const runs: [number, number][][] = [[]];
  for (const point of points)
    if (Number.isFinite(point[0] + point[1])) runs.at(-1)?.push(point);
    else runs.push([]);
  const lines = runs.flatMap((run) =>
    run[0] ? { start: run[0][0], path: `M${run.map(([x, y]) => `${x.toFixed(1)},${y.toFixed(1)}`).join("L")}h.1` } : [],
  );
  return (
    <>
      <linearGradient id={id} x2="0" y2="1">
        <stop stopColor={stroke} stopOpacity=".3" />
        <stop offset="1" stopColor={stroke} stopOpacity=".02" />
      </linearGradient>
      <path d={lines.map(({ start, path }) => `${path}V${floor}H${start}Z`).join("")} fill={`url(#${id})`} />
      <path className="line" d={lines.map(({ path }) => path).join("")} stroke={stroke} />
    </>
  );
}

export function Sparkline({ values }: { values: number[] }) {
  const top = peak(values) || 1;
  return (
    <svg className="sparkline" viewBox="0 0 300 36" preserveAspectRatio="none" aria-hidden>
      <Area points={values.map((value, i) => [(i * 300) / (values.length - 1), 35 - (value / top) * 30])} floor={36} stroke={color(0)} />
    </svg>
  );
}

/** Returns a round step size with which four grid lines reach `top`. */
function gridStep(top: number, fine = false): number {
  const least = Math.max(fine && top ? 0 : 1, top / 4);
  const power = 10 ** Math.floor(Math.log10(least));
  return power * ([1, 1.5, 2, 3, 5, 8].find((factor) => factor * power >= least) ?? 10);
}

function Plot({ marks = [], times, series, format, title, fine }: Chart & { title: string }) {
  const { ref, width } = useSize<HTMLDivElement>();
  const [pointer, setPointer] = useState<number>();
  const [first = 0, last = 0] = [times[0], times.at(-1)];
  const values = series.flatMap((line) => line.values).filter(Number.isFinite);
  const least = Math.min(0, ...values);
  // Below zero the grid needs one line more, so that zero stays on a line.
  const step = gridStep((peak(values) - least) * (least < 0 ? 4 / 3 : 1), fine);
  const base = Math.floor(least / step) * step;
  const x = (time = 0) => AXIS.left + ((time - first) / (last - first || 1)) * (width - AXIS.left);
  const y = (value: number) => AXIS.bottom - ((value - base) / (4 * step)) * (AXIS.bottom - AXIS.top);
  const at = pointer === undefined ? -1 : times.findIndex((time) => x(time) >= pointer);
  const timeOf = (time = 0) => (last - first > DAY_MS ? timestamp(time).slice(0, 16) : clock(time));
  const inRange = marks.filter(({ time }) => time >= first && time <= last);
  const pointed = inRange.find(({ time }) => Math.abs(x(time) - (pointer ?? -99)) < 6);
  return (
    <div ref={ref}>
      <svg
        className="plot"
        height={HEIGHT}
        role="img"
        aria-label={`${title} over time`}
        onPointerMove={(event) => setPointer(event.nativeEvent.offsetX)}
        onPointerLeave={() => setPointer(undefined)}
      >
        {[0, 1, 2, 3, 4].map((i) => (
          <g key={i} transform={`translate(0 ${y(base + i * step)})`}>
            <line x1={AXIS.left} x2={width} />
            <text x={AXIS.left - 10} y={4} textAnchor="end">
              {format(base + i * step)}
            </text>
          </g>
        ))}
        {last > first &&
          (["start", "middle", "end"] as const).map((anchor, i) => {
            const time = first + ((last - first) * i) / 2;
            return (
              <text key={anchor} x={x(time)} y={HEIGHT - 4} textAnchor={anchor}>
                {timeOf(time)}
              </text>
            );
          })}
        <path className="marks" d={inRange.map(({ time }) => `M${x(time)},0V${AXIS.bottom}`).join("")} />
        {series.map(({ name, values }, i) => (
          <Area key={name} points={values.map((value, n) => [x(times[n]), y(value)])} floor={AXIS.bottom} stroke={color(i)} />
        ))}
        {at >= 0 && <path d={`M${x(times[at])},0V${AXIS.bottom}`} stroke="var(--dim)" />}
      </svg>
      <div className="legend">
        {series.map(({ name, values }, i) => (
          <span key={name}>
            <Swatch color={color(i)} />
            {name} <b>{format((at < 0 ? values.findLast(Number.isFinite) : values[at]) ?? NaN)}</b>
          </span>
        ))}
        {at >= 0 && <span>at {timeOf(times[at])}</span>}
        {pointed && <span className="name">{clip(pointed.label, 80)}</span>}
      </div>
    </div>
  );
}

export function ChartCard({ title, hint, span, ...chart }: Chart & { title: string; hint: string; span: number }) {
  const [form, setForm] = useState("Chart");
  const columns: Column<number>[] = [
    ["Time", (i) => clock(chart.times[i] ?? 0)],
    ...chart.series.map(({ name, values }): Column<number> => [name, (i) => chart.format(values[i] ?? NaN), "right"]),
  ];
  return (
    <Card
      title={title}
      hint={hint}
      span={span}
      actions={<Segments label="Show as" options={["Chart", "Table"]} value={form} onChange={setForm} />}
    >
      {form === "Chart" ? (
        <Plot title={title} {...chart} />
      ) : (
        <Table rows={[...chart.times.keys()].reverse()} columns={columns} height={HEIGHT + 26} />
      )}
    </Card>
  );
}
