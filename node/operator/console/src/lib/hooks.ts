import { useCallback, useEffect, useLayoutEffect, useRef, useState } from "react";
import { messageOf } from "./format";

export interface Query<T> {
  data?: T;
  error?: string;
  loading: boolean;
  reload: () => void;
}

/** Keeps the latest value in a ref, for callbacks that outlive a render. */
export function useLatest<T>(value: T) {
  const ref = useRef(value);
  useLayoutEffect(() => {
    ref.current = value;
  });
  return ref;
}

/** Loads when `inputs` change, and every `everyMs` while the page is visible. It never returns data that was loaded for earlier inputs. */
export function useQuery<T>(load: (signal: AbortSignal) => Promise<T>, inputs: unknown[] = [], everyMs = 0): Query<T> {
  const id = JSON.stringify(inputs);
  const latest = useLatest(load);
  const [round, setRound] = useState(0);
  const [result, setResult] = useState<{ id: string; round: number; data?: T; error?: string }>();
  useEffect(() => {
    const abort = new AbortController();
    let timer: number | undefined;
    const schedule = () => {
      timer = setTimeout(() => (document.hidden ? schedule() : run()), everyMs);
    };
    const run = async () => {
      const outcome = await latest.current(abort.signal).then(
        (data) => ({ data }),
        (error) => ({ error: messageOf(error) }),
      );
      if (abort.signal.aborted) return;
      setResult({ id, round, ...outcome });
      // Stop polling after NOPERM: retrying would only fill ACL LOG.
      if (everyMs && !("error" in outcome && outcome.error.startsWith("NOPERM"))) schedule();
    };
    void run();
    return () => {
      abort.abort();
      clearTimeout(timer);
    };
  }, [id, round, everyMs, latest]);
  const reload = useCallback(() => setRound((n) => n + 1), []);
  const current = result?.id === id ? result : undefined;
  return { data: current?.data, error: current?.error, loading: current?.round !== round, reload };
}

/** Keeps showing a query's last data while it reloads, so that a view does not flicker when its inputs change. */
export function useKept<T>(query: Query<T>): Query<T> {
  const [kept, setKept] = useState(query.data);
  if (query.data !== undefined && query.data !== kept) setKept(query.data);
  return { ...query, data: query.data ?? kept };
}

/** Returns a ref, and the current size of the element to which it is attached. */
export function useSize<E extends Element>() {
  const ref = useRef<E>(null);
  const [box, setBox] = useState({ width: 0, height: 0 });
  useLayoutEffect(() => {
    const observer = new ResizeObserver(([entry]) => entry && setBox(entry.contentRect));
    if (ref.current) observer.observe(ref.current);
    return () => observer.disconnect();
  }, []);
  return { ref, width: box.width, height: box.height };
}
