import type { ComponentChildren } from "preact";
import { useNow } from "../api/hooks";
import { date, duration } from "./text";
import { href } from "./url";

export type Tone = "good" | "warn" | "bad" | "info" | "none";

/** The statuses of each tone, reduced to lowercase letters. */
const words: Record<Exclude<Tone, "none">, string> = {
  good: "online success succeeded compliant installed insync active ok",
  warn: "delayed cancelling cancelled canceled incomplete skipped corrected pendingreboot installedpendingreboot medium",
  bad: `connectionlost offline failed noncompliant timedout deliverytimedout executiontimedout undeliverable terminated
    accessdenied denied missed missing drifted critical high`,
  info: "pending inprogress running open waiting",
};

const tones = new Map<string, Tone>();
for (const [tone, list] of Object.entries(words)) {
  for (const word of list.split(/\s+/)) tones.set(word, tone as Tone);
}

/** Returns the tone of a status. One that is not known is never good. */
export function toneOf(status: string): Tone {
  const letters = status.toLowerCase().replace(/[^a-z]/g, "");
  return tones.get(letters) ?? "none";
}

/** Writes ConnectionLost or NON_COMPLIANT as "Connection lost" or "Non compliant". */
export function sentence(status: string): string {
  const text = status
    .replace(/([a-z])([A-Z])/g, "$1 $2")
    .replace("NON_", "non-")
    .replaceAll("_", " ")
    .toLowerCase();
  return text.charAt(0).toUpperCase() + text.slice(1);
}

export function Status({ value, tone, children }: { value: string; tone?: Tone; children?: ComponentChildren }) {
  return <span class={`status ${tone ?? toneOf(value)}`}>{children ?? sentence(value || "Unknown")}</span>;
}

/** Shows shares of a whole. The numbers must also be on the page as text. */
export const Meter = ({ shares }: { shares: readonly (readonly [Tone, number])[] }) => (
  <span class="meter" aria-hidden="true">
    {shares.map(([tone, n], i) => n > 0 && <i key={i} class={tone} style={{ flexGrow: n }} />)}
  </span>
);

function relativeTime(secondsAgo: number): string {
  if (Math.abs(secondsAgo) < 10) return "just now";
  return secondsAgo > 0 ? `${duration(secondsAgo)} ago` : `in ${duration(-secondsAgo)}`;
}

/** Shows seconds since the epoch relative to now, or as a date. */
export function Time({ at, absolute }: { at?: number; absolute?: boolean }) {
  const now = useNow(15) / 1000;
  if (!at) return <span class="muted">–</span>;

  const relative = relativeTime(now - at);

  // Formatting a date is slow, so the title is set only when it is needed.
  const setTitle = (e: Event) => {
    (e.currentTarget as HTMLElement).title = absolute ? relative : date(at);
  };

  return (
    <time dateTime={new Date(at * 1000).toJSON()} onPointerEnter={setTitle}>
      {absolute ? date(at) : relative}
    </time>
  );
}

const quoteIfSpaced = (value: string) => (value.includes(" ") ? `"${value}"` : value);

/** Links each label to the hosts that have it. */
export function Labels({ labels }: { labels?: Record<string, string> }) {
  return (
    <span class="labels">
      {Object.entries(labels ?? {}).map(([key, value]) => (
        <a key={key} href={href(["hosts"], { q: `${key}=${quoteIfSpaced(value)}` })}>
          {key}=<b>{quoteIfSpaced(value)}</b>
        </a>
      ))}
    </span>
  );
}

/** Links to a host. Names can be ambiguous, so pass the ID where it is known. */
export function HostLink({ name, id }: { name: string; id?: string }) {
  return <a href={href(["hosts", id || name])}>{name || id}</a>;
}

/** Says how a host takes part in the quorum. It is empty for most. */
export function quorumRole({ Leader, Role = "agent" }: { Leader?: boolean; Role?: string }): string {
  if (Leader) return "Leader";
  return Role === "agent" ? "" : sentence(Role);
}
