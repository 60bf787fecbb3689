import { options } from "preact";
import { zone } from "../api/zone";

// Control characters, and invisible ones that reorder or hide text.
const hostile = /[^\P{Cc}\n\t]|[\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff\u{e0000}-\u{e007f}]/gu;

/** Writes a character as Go and the CLI escape it. */
export function escapeSequence(character: string): string {
  const code = character.codePointAt(0) ?? 0;
  const hex = code.toString(16);

  if (code < 0x80) return `\\x${hex.padStart(2, "0")}`;
  if (code < 0x10000) return `\\u${hex.padStart(4, "0")}`;
  return `\\U${hex.padStart(8, "0")}`;
}

/** Shows characters that could disguise text as escape sequences. */
export const visible = (text: string) => text.replaceAll("\r\n", "\n").replace(hostile, escapeSequence);

/** Applies visible to all rendered text, so that no view can forget it. */
export function escapeAllText(): void {
  const next = options.vnode;
  options.vnode = (vnode) => {
    // Preact makes a node of each string, whether it comes from an element, a fragment or a
    // component. Its props are the string.
    const node = vnode as { props: unknown };
    if (typeof node.props === "string") node.props = visible(node.props);
    next?.(vnode);
  };
}

export const number = (n: number) => n.toLocaleString("en");

export const count = (n: number, noun: string, plural = `${noun}s`) => `${number(n)} ${n === 1 ? noun : plural}`;

/** Lists the counts that are not zero, such as "3 succeeded, 1 failed". */
export const counts = (all: Record<string, number | undefined>) =>
  Object.entries(all)
    .flatMap(([what, n]) => (n ? `${number(n)} ${what}` : []))
    .join(", ");

/** Separates the items of a pasted list with commas. */
export const commaList = (text: string) => text.trim().replace(/\s*,\s*|\s+/g, ",");

const minute = 60;
const hour = 60 * minute;
const day = 24 * hour;

/** Formats a duration in one unit, such as "1.5s" or "3h". */
export function duration(seconds: number): string {
  if (seconds < 10) return `${Number(seconds.toFixed(1))}s`;
  if (seconds < 2 * minute) return `${Math.round(seconds)}s`;
  if (seconds < 2 * hour) return `${Math.round(seconds / minute)}m`;
  if (seconds < 2 * day) return `${Math.round(seconds / hour)}h`;
  return `${Math.round(seconds / day)}d`;
}

/** Formats seconds since the epoch in the user's time zone. With the weekday, it omits the seconds. */
export function date(instant: number, withWeekday = false): string {
  const at = new Date(instant * 1000);
  const timeZone = zone.value;

  const format = new Intl.DateTimeFormat("en", { timeZone, timeZoneName: "shortOffset", weekday: "short" });
  const parts = format.formatToParts(at);
  const weekday = parts[0]?.value;
  const offset = parts.at(-1)?.value.replace(/^GMT(\+0)?$/, "UTC");

  // The Swedish locale writes "2006-01-02 15:04:05".
  const time = at.toLocaleString("sv", { timeZone });
  if (withWeekday) return `${weekday} ${time.slice(0, -3)} ${offset}`;
  return `${time} ${offset}`;
}

const sizeUnits = ["bytes", "KiB", "MiB", "GiB", "TiB", "PiB"];

/** Formats a number of bytes, such as "1.5 MiB". */
export function size(bytes: number): string {
  const magnitude = Math.floor(Math.log2(bytes || 1) / 10);
  const power = Math.min(sizeUnits.length - 1, magnitude);
  const scaled = bytes / 1024 ** power;
  return `${Number(scaled.toFixed(1))} ${sizeUnits[power]}`;
}

/** A word of a command line. Words that are false or undefined are left out. */
export type Word = string | Operand | false | undefined | readonly Word[];

interface Operand {
  operand: string;
}

/** Marks an argument that must never be read as a flag, such as a name from the URL. */
export const operand = (text: string): Operand => ({ operand: text });

/** Returns the flag and its value for each value that is not empty. */
export function flag(name: string, values: string | undefined | null | readonly string[]): Word {
  const list = [values ?? []].flat();
  return list.filter((value) => value !== "").map((value) => [name, value]);
}

function flatten(words: Word): (string | Operand)[] {
  if (typeof words === "string") return [words];
  if (!words) return [];
  if ("operand" in words) return [words];
  return words.flatMap(flatten);
}

const needsNoQuotes = /^[\w@%+:,./-][\w@%+=:,./-]*$/;
const specialInDoubleQuotes = /["$`\\!]/;

function quote(word: string): string {
  if (needsNoQuotes.test(word)) return word;
  if (word.includes("'") && !specialInDoubleQuotes.test(word)) return `"${word}"`;

  const escaped = word.replaceAll("'", `'\\''`);
  return `'${escaped}'`;
}

/**
 * Writes words as a POSIX shell command line. It has no control characters, because a
 * terminal obeys those even inside quotes when they are pasted.
 */
export function commandLine(words: Word): string {
  const all = flatten(words);
  const operands = all.filter((word) => typeof word !== "string");
  const others = all.filter((word) => typeof word === "string");

  // An operand that looks like a flag must follow "--".
  const needsSeparator = operands.some((word) => word.operand.startsWith("-"));
  const ordered = needsSeparator ? [...others, "--", ...operands] : all;

  const texts = ordered.map((word) => (typeof word === "string" ? word : word.operand));
  return texts.map((text) => quote(visible(text))).join(" ");
}

/** Names an operator, followed by the person behind it if that is someone else. */
export const withPerson = ({ Operator = "", Person }: { Operator?: string; Person?: string }) =>
  Person && Person !== Operator ? `${Operator} (${Person})` : Operator;

/** Names who started a run, as withPerson does. It is empty if nobody did. */
export const starterOf = ({ StartedBy, Person }: { StartedBy?: string; Person?: string }) =>
  StartedBy ? withPerson({ Operator: StartedBy, Person }) : "";
