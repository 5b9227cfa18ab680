// Points and links in three dimensions, projected onto a 2D canvas.
import { clip } from "../lib/format";
import { COLORS } from "../lib/theme";

/** Each coordinate is roughly between −1 and 1. */
export type Position = [number, number, number];

export interface ScenePoint {
  position: Position;
  name: string;
  category: number;
}

/** A link between two points, given by their indexes. Both may be the same point. */
export interface Link {
  from: number;
  to: number;
  label?: string;
}

/** The selected or hovered point and link, as indexes; −1 means none. */
export interface Focus {
  point: number;
  link: number;
}

export interface Camera {
  yaw: number;
  pitch: number;
  zoom: number;
  x: number;
  y: number;
}

interface Spot {
  x: number;
  y: number;
}

/** A point's position on the canvas. `near` is above 1 if the point is in front of the centre. */
export interface Dot extends Spot {
  near: number;
  point: ScenePoint;
}

/** A link on the canvas, as the four points of a cubic Bézier curve. */
export interface Curve {
  link: Link;
  points: [Spot, Spot, Spot, Spot];
}

const NAMED_POINTS_MAX = 300;
const NAMED_LINKS_MAX = 150;
const BEND = 24;

export function project(points: ScenePoint[], camera: Camera, flat: boolean, width: number, height: number): Dot[] {
  const [yaw, pitch] = flat ? [0, 0] : [camera.yaw, camera.pitch];
  const [sinYaw, cosYaw, sinPitch, cosPitch] = [Math.sin(yaw), Math.cos(yaw), Math.sin(pitch), Math.cos(pitch)];
  const scale = Math.min(width / 1.5, height) * 0.44 * camera.zoom;
  return points.map((point) => {
    const [x, y, z] = point.position;
    const depth = z * cosYaw - x * sinYaw;
    const near = flat ? 1 : 6 / Math.max(1, 6 - y * sinPitch - depth * cosPitch);
    return {
      x: width / 2 + camera.x + (x * cosYaw + z * sinYaw) * scale * near,
      y: height / 2 + camera.y - (y * cosPitch - depth * sinPitch) * scale * near,
      near,
      point,
    };
  });
}

/**
 * Computes the curves of links. Links between the same two points fan out, whatever their direction. Self-loops are nested below their
 * point.
 */
export function route(dots: Dot[], links: Link[]): (Curve | undefined)[] {
  const pairOf = ({ from, to }: Link) => `${Math.min(from, to)} ${Math.max(from, to)}`;
  const totals = new Map<string, number>();
  const ranks = links.map((link) => (totals.set(pairOf(link), (totals.get(pairOf(link)) ?? 0) + 1).get(pairOf(link)) ?? 1) - 1);
  return links.map((link, i) => {
    const [from, to, rank = 0] = [dots[link.from], dots[link.to], ranks[i]];
    if (!from || !to) return undefined;
    const reach = 32 + 18 * rank;
    if (from === to)
      return { link, points: [from, { x: from.x - reach, y: from.y + reach }, { x: from.x + reach, y: from.y + reach }, to] };
    const [dx, dy] = [to.x - from.x, to.y - from.y];
    const aside = ((rank - ((totals.get(pairOf(link)) ?? 1) - 1) / 2) * BEND * Math.sign(link.to - link.from)) / (Math.hypot(dx, dy) || 1);
    const along = (share: number) => ({ x: from.x + dx * share - dy * aside, y: from.y + dy * share + dx * aside });
    return { link, points: [from, along(0.3), along(0.7), to] };
  });
}

function spotOn({ points: [a, b, c, d] }: Curve, t: number): Spot {
  const at = (axis: keyof Spot) => (1 - t) ** 3 * a[axis] + 3 * t * (1 - t) * ((1 - t) * b[axis] + t * c[axis]) + t ** 3 * d[axis];
  return { x: at("x"), y: at("y") };
}

/** Finds what is under the pointer. A point wins over a link, and a link without a label cannot be selected. */
export function pick(dots: Dot[], curves: (Curve | undefined)[], x: number, y: number): Focus {
  function nearest<T>(items: T[], within: number, apart: (item: T) => number) {
    let [best, least] = [-1, within];
    items.forEach((item, i) => {
      const distance = apart(item);
      if (distance < least) [best, least] = [i, distance];
    });
    return best;
  }
  const toSpot = (spot: Spot) => Math.hypot(spot.x - x, spot.y - y);
  const toCurve = (curve?: Curve) =>
    curve?.link.label === undefined ? Infinity : Math.min(...Array.from({ length: 24 }, (_, i) => toSpot(spotOn(curve, (i + 0.5) / 24))));
  const point = nearest(dots, 12, toSpot);
  return { point, link: point < 0 ? nearest(curves, 9, toCurve) : -1 };
}

function drawCurves(pen: CanvasRenderingContext2D, curves: Curve[], radius: number) {
  pen.beginPath();
  for (const {
    points: [from, first, second, to],
    link,
  } of curves) {
    const angle = Math.atan2(second.y - to.y, second.x - to.x);
    const [x, y] = [to.x + Math.cos(angle) * (radius + 2), to.y + Math.sin(angle) * (radius + 2)];
    pen.moveTo(from.x, from.y);
    pen.bezierCurveTo(first.x, first.y, second.x, second.y, x, y);
    for (const barb of link.label !== undefined && radius > 3 ? [-0.45, 0.45] : []) {
      pen.moveTo(x, y);
      pen.lineTo(x + Math.cos(angle + barb) * 6, y + Math.sin(angle + barb) * 6);
    }
  }
  pen.stroke();
}

function write(pen: CanvasRenderingContext2D, text: string, { x, y }: Spot, angle = 0, scale = 1) {
  pen.save();
  pen.translate(x, y);
  pen.rotate(angle);
  pen.scale(scale, scale);
  pen.strokeText(text, 0, 0);
  pen.fillText(text, 0, 0);
  pen.restore();
}

/** Draws a label along its link, in a smaller font if the link is short. Unless `forced`, it is omitted if it would be unreadable. */
function writeLabel(pen: CanvasRenderingContext2D, curve: Curve, forced: boolean) {
  const [from, , , to] = curve.points;
  const label = clip(curve.link.label ?? "", 24);
  const room = from === to ? pen.canvas.clientWidth / 12 : Math.hypot(to.x - from.x, to.y - from.y) - 16;
  const scale = forced ? 1.1 : Math.min(1, room / pen.measureText(label).width);
  if (scale >= 0.7) write(pen, label, spotOn(curve, 0.5), Math.atan((to.y - from.y) / (to.x - from.x)) || 0, scale);
}

export function drawScene(pen: CanvasRenderingContext2D, dots: Dot[], routed: (Curve | undefined)[], selected: Focus, hovered: Focus) {
  const style = getComputedStyle(pen.canvas);
  const palette = Array.from({ length: COLORS }, (_, i) => style.getPropertyValue(`--c${i}`));
  const radius = Math.max(1.5, Math.min(7, Math.min(90, pen.canvas.clientWidth / 9) / Math.sqrt(dots.length)));
  const curves = routed.filter((curve) => curve !== undefined);
  const chosen = [routed[selected.link], routed[hovered.link]].filter((curve) => curve !== undefined);
  const own = [...curves.filter(({ link }) => link.from === selected.point || link.to === selected.point), ...chosen];
  const emphasised = new Set([selected.point, hovered.point, ...own.flatMap(({ link }) => [link.from, link.to])]);
  Object.assign(pen, { strokeStyle: style.color, globalAlpha: curves.length > NAMED_LINKS_MAX ? 0.2 : 0.45 });
  drawCurves(pen, curves, radius);
  pen.globalAlpha = 0.8;
  drawCurves(pen, own, radius);
  const drawDot = (dot: Dot | undefined, stands: boolean) => {
    if (!dot) return;
    pen.globalAlpha = stands ? 1 : Math.min(1, (selected.point < 0 ? 0.85 : 0.6) * dot.near ** 2);
    pen.fillStyle = palette[dot.point.category % COLORS] ?? style.color;
    pen.beginPath();
    pen.arc(dot.x, dot.y, radius * dot.near + (stands ? 2 : 0), 0, 2 * Math.PI);
    pen.fill();
    if (stands) pen.stroke();
  };
  dots.forEach((dot) => drawDot(dot, false));
  emphasised.forEach((i) => drawDot(dots[i], true));
  Object.assign(pen, { globalAlpha: 1, textAlign: "center", textBaseline: "middle", lineWidth: 4, lineJoin: "round" });
  Object.assign(pen, { font: `9.5px ${style.fontFamily}`, fillStyle: style.getPropertyValue("--dim"), strokeStyle: style.backgroundColor });
  for (const curve of curves.length <= NAMED_LINKS_MAX ? curves : own) writeLabel(pen, curve, chosen.includes(curve));
  Object.assign(pen, { font: `11.5px ${style.fontFamily}`, fillStyle: style.color });
  const focused = [dots[hovered.point], dots[selected.point]];
  writeNames(pen, dots.length <= NAMED_POINTS_MAX ? [...focused, ...dots] : focused, radius);
}

/** A name that would cover an earlier one is left out. It shows when the pointer is on its point. */
function writeNames(pen: CanvasRenderingContext2D, dots: (Dot | undefined)[], radius: number) {
  const written: (Spot & { half: number })[] = [];
  for (const dot of dots.filter((dot) => dot !== undefined)) {
    const name = clip(dot.point.name, 32);
    const at = { x: dot.x, y: dot.y - radius - 10, half: pen.measureText(name).width / 2 + 2 };
    if (written.some(({ x, y, half }) => Math.abs(x - at.x) < half + at.half && Math.abs(y - at.y) < 13)) continue;
    written.push(at);
    write(pen, name, at);
  }
}
