import { persisted } from "./store";

export const theme = persisted<"light" | "dark">("theme", matchMedia("(prefers-color-scheme: light)").matches ? "light" : "dark");

const apply = () => (document.documentElement.dataset.theme = theme.get());
theme.subscribe(apply);
apply();

/** Colours for categories: --c0 … --c7 of style.css. */
export const COLORS = 8;
export const color = (category: number) => `var(--c${category % COLORS})`;
