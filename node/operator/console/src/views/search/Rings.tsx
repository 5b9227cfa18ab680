// Draws the neighbours of a query, each at its true distance from the centre. Unlike the UMAP map, this does not distort distances.
import { type Bytes, display } from "../../lib/bytes";
import { clip } from "../../lib/format";
import { color } from "../../lib/theme";
import { Swatch } from "../../ui/basics";
import type { Hit } from "./space";

interface Props {
  hits: Hit[];
  /** The first k neighbours are the result; the others are drawn dimmer. */
  k: number;
  metric: string;
  /** The angle of a neighbour on the UMAP map, if that is known. */
  direction: (index: number) => number | undefined;
  onLike: (key: Bytes) => void;
}

const [INNER, OUTER] = [34, 142];
export const GOLDEN_ANGLE = 2.39996;
const SAME = 1e-4;

/** Returns up to six round distances that enclose the values. Embedding distances fall in a narrow band, so the first ring is not at 0. */
function ringsFor(least: number, most: number): number[] {
  const span = most - least || Math.abs(most) || 1;
  const power = 10 ** Math.floor(Math.log10(span / 4));
  const step = power * ([1, 2, 2.5, 5].find((factor) => factor * power >= span / 4) ?? 10);
  const first = Math.floor(least / step);
  return Array.from({ length: Math.max(2, Math.ceil(most / step) - first + 1) }, (_, i) => Number(((first + i) * step).toPrecision(6)));
}

export function Rings({ hits, k, metric, direction, onLike }: Props) {
  const isQuery = ({ score }: Hit) => metric !== "IP" && score < SAME;
  const scores = hits.filter((hit) => !isQuery(hit)).map(({ score }) => score);
  const rings = scores.length ? ringsFor(Math.min(...scores), Math.max(...scores)) : [];
  const [first = 0, last = 1] = [rings[0], rings.at(-1)];
  const radius = (value: number) => INNER + ((value - first) / (last - first)) * (OUTER - INNER);
  return (
    <>
      <svg className="plot rings" viewBox="-150 -156 300 306" role="img" aria-label={`The ${hits.length} nearest, by their distance`}>
        {rings.map((value) => (
          <circle key={value} className="ring" r={radius(value)} />
        ))}
        {hits.map((hit, i) => {
          const [angle, r] = [direction(i) ?? i * GOLDEN_ANGLE, isQuery(hit) ? 0 : radius(hit.score)];
          return (
            <circle
              key={i}
              className="dot"
              cx={r * Math.cos(angle)}
              cy={r * Math.sin(angle)}
              r={i < k ? 4.5 : 3}
              fill={color(i < k ? 0 : 7)}
              onClick={() => onLike(hit.key)}
            >
              <title>{`${clip(hit.title || display(hit.key), 80)}: ${hit.score.toFixed(3)}`}</title>
            </circle>
          );
        })}
        {rings.map((value) => (
          <text key={value} y={-radius(value) - 2} textAnchor="middle">
            {value}
          </text>
        ))}
        <path d="M-5 0H5M0-5V5" stroke="var(--text)" />
      </svg>
      <div className="legend">
        <span>
          <Swatch color={color(0)} />
          The nearest {Math.min(k, hits.length)}
        </span>
        {hits.length > k && (
          <span>
            <Swatch color={color(7)} />
            The next {hits.length - k}
          </span>
        )}
        <span>{metric} distance; directions as on the map</span>
      </div>
    </>
  );
}
