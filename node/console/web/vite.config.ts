import { defineConfig, type Plugin } from "vite";

const maxBytes = 1_500_000;

/** Fails the build if the page would add too much to the binary. */
const sizeLimit: Plugin = {
  name: "size-limit",
  writeBundle(_, bundle) {
    const sizes = Object.values(bundle).map((f) => Buffer.byteLength(f.type === "chunk" ? f.code : f.source));
    const total = sizes.reduce((a, b) => a + b, 0);
    if (total > maxBytes) this.error(`the page has ${total} bytes; the limit is ${maxBytes}`);
    console.log(`web console: ${total} bytes`);
  },
};

export default defineConfig({
  plugins: [sizeLimit],
  logLevel: "warn",
  build: {
    outDir: "../assets/page",
    emptyOutDir: true,
    assetsDir: "static",
    license: { fileName: "static/licenses.txt" },
    modulePreload: { polyfill: false },
    reportCompressedSize: false,
    target: ["chrome123", "firefox128", "safari17.5"], // for light-dark()
  },
});
