// Points and links in three dimensions, projected onto a 2D canvas.
import { clip } from "../lib/format";
import { COLORS } from "../lib/theme";

/** Each coordinate lies in −1 … 1. */
export type Position = [number, number, number];

export interface ScenePoint {
  position: Position;
  name: string;
  category: number;
}

export interface SceneData {
  points: ScenePoint[];
  /** From one point to another, by index. Those of the selected point are emphasised. */
  links: [number, number][];
  selected: number;
}

export interface Camera {
  yaw: number;
  pitch: number;
  zoom: number;
  x: number;
  y: number;
}

/** Where a point is on the canvas; `near` is above 1 in front of the centre. */
export interface Dot {
  x: number;
  y: number;
  near: number;
  point: ScenePoint;
}

const NAMED_POINTS_MAX = 60;

export function project(points: ScenePoint[], camera: Camera, flat: boolean, width: number, height: number): Dot[] {
  const [yaw, pitch] = flat ? [0, 0] : [camera.yaw, camera.pitch];
  const [sinYaw, cosYaw, sinPitch, cosPitch] = [Math.sin(yaw), Math.cos(yaw), Math.sin(pitch), Math.cos(pitch)];
  const scale = Math.min(width, height) * 0.44 * camera.zoom;
  return points.map((point) => {
    const [x, y, z] = point.position;
    const depth = z * cosYaw - x * sinYaw;
    const near = flat ? 1 : 6 / (6 - y * sinPitch - depth * cosPitch);
    return {
      x: width / 2 + camera.x + (x * cosYaw + z * sinYaw) * scale * near,
      y: height / 2 + camera.y - (y * cosPitch - depth * sinPitch) * scale * near,
      near,
      point,
    };
  });
}

/** The index of the dot under the pointer, or −1. */
export function pick(dots: Dot[], x: number, y: number): number {
  let [best, least] = [-1, 14 ** 2];
  dots.forEach((dot, i) => {
    const distance = (dot.x - x) ** 2 + (dot.y - y) ** 2;
    if (distance < least) [best, least] = [i, distance];
  });
  return best;
}

function drawLinks(pen: CanvasRenderingContext2D, dots: Dot[], links: SceneData["links"], radius: number) {
  pen.beginPath();
  for (const link of links) {
    const [from, to] = [dots[link[0]], dots[link[1]]];
    if (!from || !to) continue;
    const angle = Math.atan2(from.y - to.y, from.x - to.x);
    const [x, y] = [to.x + Math.cos(angle) * (radius + 2), to.y + Math.sin(angle) * (radius + 2)];
    pen.moveTo(from.x, from.y);
    pen.lineTo(x, y);
    for (const barb of radius > 4 ? [-0.45, 0.45] : []) {
      pen.moveTo(x, y);
      pen.lineTo(x + Math.cos(angle + barb) * 6, y + Math.sin(angle + barb) * 6);
    }
  }
  pen.stroke();
}

export function drawScene(pen: CanvasRenderingContext2D, dots: Dot[], { links, selected }: Omit<SceneData, "points">, hovered: number) {
  const style = getComputedStyle(pen.canvas);
  const palette = Array.from({ length: COLORS }, (_, i) => style.getPropertyValue(`--c${i}`));
  const radius = Math.max(1.6, Math.min(7, 90 / Math.sqrt(dots.length)));
  const own = links.filter((link) => link.includes(selected));
  const emphasised = new Set([selected, hovered, ...own.flat()]);
  pen.strokeStyle = style.color;
  pen.globalAlpha = 0.2;
  drawLinks(pen, dots, links, radius);
  pen.globalAlpha = 0.7;
  drawLinks(pen, dots, own, radius);
  dots.forEach(({ x, y, near, point }, i) => {
    pen.globalAlpha = emphasised.has(i) ? 1 : Math.min(1, (selected < 0 ? 0.85 : 0.5) * near ** 2);
    pen.fillStyle = palette[point.category % COLORS] ?? style.color;
    pen.beginPath();
    pen.arc(x, y, radius * near + (emphasised.has(i) ? 1.5 : 0), 0, 2 * Math.PI);
    pen.fill();
    if (emphasised.has(i)) pen.stroke();
  });
  Object.assign(pen, {
    globalAlpha: 1,
    font: `11.5px ${style.fontFamily}`,
    textAlign: "center",
    lineWidth: 4,
    lineJoin: "round",
    fillStyle: style.color,
    strokeStyle: style.backgroundColor,
  });
  for (const dot of dots.length <= NAMED_POINTS_MAX ? dots : [dots[selected], dots[hovered]]) {
    if (!dot) continue;
    const label = [clip(dot.point.name, 32), dot.x, dot.y - radius - 7] as const;
    pen.strokeText(...label);
    pen.fillText(...label);
  }
}
