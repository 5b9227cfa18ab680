// All slots, column by column, in the colour of the group that owns them.
import { type PointerEvent, useState } from "react";
import { type Member, SLOTS } from "../../lib/cluster";
import { color } from "../../lib/theme";
import { Swatch } from "../../ui/basics";

const ROWS = 32;
const COLUMNS = SLOTS / ROWS;

function outline([first, last]: [number, number]): string {
  let path = "";
  for (let slot = first; slot <= last;) {
    const length = Math.min(ROWS - (slot % ROWS), last - slot + 1);
    path += `M${Math.floor(slot / ROWS)} ${slot % ROWS}h1v${length}h-1z`;
    slot += length;
  }
  return path;
}

export function SlotMap({ primaries }: { primaries: Member[] }) {
  const [slot, setSlot] = useState(-1);
  const owner = primaries.find(({ ranges }) => ranges.some(([first, last]) => first <= slot && slot <= last));
  function point({ currentTarget, clientX, clientY }: PointerEvent) {
    const { left, top, width, height } = currentTarget.getBoundingClientRect();
    setSlot(Math.min(SLOTS - 1, Math.floor(((clientX - left) / width) * COLUMNS) * ROWS + Math.floor(((clientY - top) / height) * ROWS)));
  }
  return (
    <>
      <svg
        className="slots"
        viewBox={`0 0 ${COLUMNS} ${ROWS}`}
        preserveAspectRatio="none"
        role="img"
        aria-label="Owners of the slots, as in the table Nodes"
        onPointerMove={point}
        onPointerLeave={() => setSlot(-1)}
      >
        {primaries.map(({ ranges, silent }, i) => (
          <path key={i} d={ranges.map(outline).join("")} fill={color(i)} opacity={silent ? 0.15 : 0.8} />
        ))}
        <pattern id="slot-grid" width={8} height={4} patternUnits="userSpaceOnUse">
          <path d="M0 0h8v.4H.8V4H0z" fill="var(--panel)" />
        </pattern>
        <rect width={COLUMNS} height={ROWS} fill="url(#slot-grid)" />
      </svg>
      <div className="legend">
        {primaries.map(({ address }, i) => (
          <span key={i}>
            <Swatch color={color(i)} />
            {address}
          </span>
        ))}
        {slot >= 0 && (
          <b>
            Slot {slot}: {owner?.address ?? "unassigned"}
          </b>
        )}
      </div>
    </>
  );
}
