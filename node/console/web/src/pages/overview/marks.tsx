export type MarkTone = "good" | "warn" | "bad" | "none";

/** Outlines in a square of 10 units. Each tone has its own shape, so that color is not needed. */
const shapes: Record<MarkTone, string> = {
  good: "m1 1h8v8h-8z",
  warn: "m5 .6l4.6 8.4h-9.2z",
  bad: "m2.3 .5l2.7 2.7 2.7-2.7 1.8 1.8-2.7 2.7 2.7 2.7-1.8 1.8-2.7-2.7-2.7 2.7-1.8-1.8 2.7-2.7-2.7-2.7z",
  none: "m1 1h8v8h-8zm1.4 1.4v5.2h5.2v-5.2z",
};

export const markAt = (tone: MarkTone, column: number, row: number) => `M${column * 10} ${row * 10}${shapes[tone]}`;

export const Mark = ({ tone }: { tone: MarkTone }) => (
  <svg class={`mark ${tone}`} viewBox="0 0 10 10" aria-hidden="true">
    <path d={markAt(tone, 0, 0)} />
  </svg>
);
