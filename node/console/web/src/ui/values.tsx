import type { ComponentChildren } from "preact";
import { useNow } from "../api/hooks";
import { date, duration } from "./text";
import { href } from "./url";

export type Tone = "good" | "warn" | "bad" | "info" | "none";

const words: Record<Exclude<Tone, "none">, string> = {
  good: "online success succeeded compliant installed insync active ok",
  warn: "delayed cancelling cancelled canceled incomplete skipped corrected pendingreboot installedpendingreboot medium",
  bad: `connectionlost offline failed noncompliant timedout deliverytimedout executiontimedout undeliverable terminated
    accessdenied denied missed missing drifted critical high`,
  info: "pending inprogress running open waiting",
};
const tones = new Map(Object.entries(words).flatMap(([tone, list]) => list.split(/\s+/).map((w) => [w, tone as Tone])));

/** Returns the tone of a status. One that is not known is never good. */
export const toneOf = (status: string): Tone => tones.get(status.toLowerCase().replace(/[^a-z]/g, "")) ?? "none";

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

/** Shows seconds since the epoch relative to now, or as a date. */
export function Time({ at, absolute }: { at?: number; absolute?: boolean }) {
  const ago = useNow(15) / 1000 - (at ?? 0);
  if (!at) return <span class="muted">–</span>;
  const relative = Math.abs(ago) < 10 ? "just now" : ago > 0 ? `${duration(ago)} ago` : `in ${duration(-ago)}`;
  const title = (e: Event) => {
    (e.currentTarget as HTMLElement).title = absolute ? relative : date(at); // formatting a date is slow
  };
  return (
    <time dateTime={new Date(at * 1000).toJSON()} onPointerEnter={title}>
      {absolute ? date(at) : relative}
    </time>
  );
}

/** Links each label to the hosts that have it. */
export function Labels({ labels }: { labels?: Record<string, string> }) {
  return (
    <span class="labels">
      {Object.entries(labels ?? {}).map(([key, value]) => (
        <a key={key} href={href(["hosts"], { q: value.includes(" ") ? `${key}="${value}"` : `${key}=${value}` })}>
          {key}=<b>{value.includes(" ") ? `"${value}"` : value}</b>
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
export const quorumRole = ({ Leader, Role = "agent" }: { Leader?: boolean; Role?: string }) =>
  Leader ? "Leader" : Role === "agent" ? "" : sentence(Role);
