import { useSyncExternalStore } from "react";

/** A value that lives outside of components, and re-renders the components that use it when it changes. */
export class Store<T> {
  private listeners = new Set<() => void>();
  constructor(private value: T) {}

  get = (): T => this.value;

  set = (value: T): void => {
    this.value = value;
    this.listeners.forEach((listener) => listener());
  };

  subscribe = (listener: () => void): (() => void) => {
    this.listeners.add(listener);
    return () => this.listeners.delete(listener);
  };
}

/**
 * Subscribes to a store. With the selector `part`, which must return a primitive, the component re-renders only when that result changes.
 */
export function useStore<T, P = T>(store: Store<T>, part?: (value: T) => P): P {
  return useSyncExternalStore(store.subscribe, () => (part ? part(store.get()) : (store.get() as unknown as P)));
}

/** A store that survives a reload, where the browser allows local storage. */
export function persisted<T>(name: string, initial: T): Store<T> {
  const store = new Store(initial);
  const key = `moon.${name}`;
  tryStorage(() => store.set((JSON.parse(localStorage.getItem(key) ?? "null") as T | null) ?? initial));
  store.subscribe(() => tryStorage(() => localStorage.setItem(key, JSON.stringify(store.get()))));
  return store;
}

function tryStorage(access: () => void) {
  try {
    access();
  } catch {
    // Storage is blocked or full: the value lasts until the page closes.
  }
}
