import type { Bytes } from "../lib/bytes";
import { decode } from "../lib/decode";
import { clip } from "../lib/format";
import { useQuery } from "../lib/hooks";

const SHOWN_MAX = 200_000;

/** Shows a value decoded, if its format is recognised. JSON that is already indented is not shown a second time. */
export function Decoded({ value }: { value: Bytes }) {
  const { data } = useQuery(() => decode(value), [value]);
  if (!data || data.text === value) return null;
  return (
    <section className="field" aria-label="Decoded">
      Decoded as {data.format}
      <pre className="printed" tabIndex={0}>
        {clip(data.text, SHOWN_MAX)}
      </pre>
    </section>
  );
}
