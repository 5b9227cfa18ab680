// The URL has the form #view?name=value. Browsers do not send the fragment, so key names never reach a server's log.
import { Store, useStore } from "./store";

function read() {
  const [view, query] = location.hash.slice(1).split("?");
  return { view: view || "overview", params: new URLSearchParams(query) };
}

export const route = new Store(read());
addEventListener("hashchange", () => route.set(read()));

export const href = (view: string, params?: Record<string, string>) => `#${view}${params ? `?${new URLSearchParams(params)}` : ""}`;
export const go = (address: string) => location.assign(address);
export const useParam = (name: string) => useStore(route).params.get(name);
