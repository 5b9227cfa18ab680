// A slider over a span of time. Its right end means that no time is chosen.
import { useEffect, useState } from "react";
import { timestamp } from "../lib/format";
import { useLatest } from "../lib/hooks";

interface Props {
  label: string;
  from: number;
  to: number;
  /** The label of the slider's right end, where no time is chosen. */
  open: string;
  onChange: (time?: number) => void;
}

const STEPS = 1000;
const REST_MS = 200;

export function TimeSlider({ label, from, to, open, onChange }: Props) {
  const [{ step, time }, setChosen] = useState<{ step: number; time?: number }>({ step: STEPS });
  const report = useLatest(onChange);
  // A query for a past time is costly, so report the time only once the slider stops moving.
  useEffect(() => {
    const timer = setTimeout(() => report.current(time), REST_MS);
    return () => clearTimeout(timer);
  }, [time, report]);
  const move = (next: number) => setChosen({ step: next, time: next < STEPS ? Math.ceil(from + ((to - from) * next) / STEPS) : undefined });
  const shown = time === undefined ? open : timestamp(time).replace(/\.[^.]*$/, "");
  return (
    <div className="slider">
      <span className="dim">{label}</span>
      <input
        type="range"
        aria-label={label}
        aria-valuetext={shown}
        max={STEPS}
        value={step}
        onChange={(e) => move(Number(e.target.value))}
      />
      <b>{shown}</b>
    </div>
  );
}
