// A cloud of points that can be turned, moved, zoomed and clicked: vectors, or the nodes of a graph.
import { type KeyboardEvent, type PointerEvent, useEffect, useMemo, useRef, useState } from "react";
import { clip } from "../lib/format";
import { useSize } from "../lib/hooks";
import { useStore } from "../lib/store";
import { color, COLORS, theme } from "../lib/theme";
import { Swatch } from "./basics";
import { type Camera, drawScene, type Focus, type Link, pick, project, route, type ScenePoint } from "./drawScene";

interface Props {
  points: ScenePoint[];
  links: Link[];
  selected: number;
  selectedLink?: number;
  label: string;
  flat: boolean;
  /** Called with the indexes of the clicked point and link; each is −1 if there is none. */
  onSelect: (point: number, link: number) => void;
}

const HOME: Camera = { yaw: 0.35, pitch: 0.25, zoom: 1, x: 0, y: 0 };
const ARROWS: Record<string, [number, number]> = { ArrowLeft: [-20, 0], ArrowRight: [20, 0], ArrowUp: [0, -20], ArrowDown: [0, 20] };

const dragged = (camera: Camera, pan: boolean, dx: number, dy: number): Camera =>
  pan ? { ...camera, x: camera.x + dx, y: camera.y + dy } : { ...camera, yaw: camera.yaw + dx / 160, pitch: camera.pitch + dy / 160 };

const zoomed =
  (factor: number) =>
  (camera: Camera): Camera => {
    const zoom = camera.zoom * factor;
    return zoom < 0.3 || zoom > 60 ? camera : { ...camera, zoom, x: camera.x * factor, y: camera.y * factor };
  };

function zoomByWheel(canvas: HTMLElement | null, change: (update: (camera: Camera) => Camera) => void) {
  const onWheel = (event: WheelEvent) => {
    event.preventDefault();
    change(zoomed(Math.exp(-event.deltaY / 600)));
  };
  // React's own wheel listeners are passive and cannot prevent the page from scrolling, so add a native one.
  canvas?.addEventListener("wheel", onWheel, { passive: false });
  return () => canvas?.removeEventListener("wheel", onWheel);
}

export function Scene({ points, links, selected, selectedLink = -1, label, flat, onSelect }: Props) {
  const { ref, width, height } = useSize<HTMLCanvasElement>();
  const [camera, setCamera] = useState(HOME);
  const [hovered, setHovered] = useState<Focus>({ point: -1, link: -1 });
  const travelled = useRef(0);
  const colors = useStore(theme);
  const dots = useMemo(() => project(points, camera, flat, width, height), [points, camera, flat, width, height]);
  const curves = useMemo(() => route(dots, links), [dots, links]);
  useEffect(() => zoomByWheel(ref.current, setCamera), [ref]);
  useEffect(() => {
    const pen = ref.current?.getContext("2d");
    if (!pen) return;
    pen.canvas.width = width * devicePixelRatio;
    pen.canvas.height = height * devicePixelRatio;
    pen.scale(devicePixelRatio, devicePixelRatio);
    drawScene(pen, dots, curves, { point: selected, link: selectedLink }, hovered);
  }, [ref, dots, curves, selected, selectedLink, hovered, width, height, colors]);

  function onMove({ buttons, shiftKey, movementX, movementY, nativeEvent }: PointerEvent) {
    if (!buttons) {
      const under = pick(dots, curves, nativeEvent.offsetX, nativeEvent.offsetY);
      return setHovered(under.point === hovered.point && under.link === hovered.link ? hovered : under);
    }
    travelled.current += Math.hypot(movementX, movementY);
    setCamera((now) => dragged(now, flat || shiftKey, movementX, movementY));
  }
  function onKey(event: KeyboardEvent) {
    const arrow = ARROWS[event.key];
    if (!arrow) return;
    event.preventDefault();
    setCamera(dragged(camera, flat || event.shiftKey, ...arrow));
  }
  return (
    <div className="scene">
      <canvas
        ref={ref}
        role="img"
        aria-label={label}
        tabIndex={0}
        style={{ cursor: hovered.point < 0 && hovered.link < 0 ? "grab" : "pointer" }}
        onKeyDown={onKey}
        onPointerMove={onMove}
        onPointerDown={() => (travelled.current = 0)}
        onClick={({ nativeEvent }) => {
          const { point, link } = pick(dots, curves, nativeEvent.offsetX, nativeEvent.offsetY);
          if (travelled.current < 5) onSelect(point, link);
        }}
      />
      <div className="segments">
        <button aria-label="Zoom out" onClick={() => setCamera(zoomed(0.75))}>
          −
        </button>
        <button onClick={() => setCamera(HOME)}>Reset</button>
        <button aria-label="Zoom in" onClick={() => setCamera(zoomed(1.33))}>
          +
        </button>
      </div>
    </div>
  );
}

/** Gives the most frequent labels a colour each; the others share the last one. */
export function categorize(labels: string[]) {
  const counts = new Map<string, number>();
  for (const label of labels) counts.set(label, (counts.get(label) ?? 0) + 1);
  const named = [...counts]
    .sort((a, b) => b[1] - a[1])
    .slice(0, COLORS - 1)
    .map(([label]) => label);
  return {
    names: counts.size > named.length ? [...named, "others"] : named,
    of: (label = "") => (named.includes(label) ? named.indexOf(label) : COLORS - 1),
  };
}

export function Legend({ names }: { names: string[] }) {
  return (
    <div className="legend">
      {names.map(
        (name, i) =>
          name && (
            <span key={i}>
              <Swatch color={color(i)} />
              {clip(name, 30)}
            </span>
          ),
      )}
    </div>
  );
}
