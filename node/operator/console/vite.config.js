import { env } from "node:process";
import { defineConfig } from "vite";

export default defineConfig({
  base: "/ui/",
  build: { target: "es2022", modulePreload: { polyfill: false }, reportCompressedSize: false },
  // The admin port refuses a request whose Origin is not its Host, so the proxy changes neither.
  server: { proxy: { "/api": { target: env.MOON_ADMIN_URL ?? "http://127.0.0.1:9100", ws: true, changeOrigin: false } } },
});
