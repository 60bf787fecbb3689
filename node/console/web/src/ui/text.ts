import { options } from "preact";
import { zone } from "../api/zone";

// Control characters, and invisible ones that reorder or hide text.
const hostile = /[^\P{Cc}\n\t]|[\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff\u{e0000}-\u{e007f}]/gu;

/** Writes a character as Go and the CLI escape it. */
export function escapeSequence(character: string): string {
  const code = character.codePointAt(0) ?? 0;
  const [letter, digits] = code < 0x80 ? ["x", 2] : code < 0x10000 ? ["u", 4] : ["U", 8];
  return `\\${letter}${code.toString(16).padStart(digits, "0")}`;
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

/** Formats a duration in one unit, such as "1.5s" or "3h". */
export function duration(seconds: number): string {
  if (seconds < 10) return `${Number(seconds.toFixed(1))}s`;
  if (seconds < 120) return `${Math.round(seconds)}s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)}m`;
  return seconds < 172800 ? `${Math.round(seconds / 3600)}h` : `${Math.round(seconds / 86400)}d`;
}

/** Formats seconds since the epoch in the user's time zone. A day starts with the weekday, and has no seconds. */
export function date(instant: number, day = false): string {
  const [at, timeZone] = [new Date(instant * 1000), zone.value];
  const parts = new Intl.DateTimeFormat("en", { timeZone, timeZoneName: "shortOffset", weekday: "short" }).formatToParts(at);
  const time = at.toLocaleString("sv", { timeZone });
  return `${day ? `${parts[0]?.value} ${time.slice(0, -3)}` : time} ${parts.at(-1)?.value.replace(/^GMT(\+0)?$/, "UTC")}`;
}

export function size(bytes: number): string {
  const power = Math.min(5, Math.floor(Math.log2(bytes || 1) / 10));
  return `${Number((bytes / 1024 ** power).toFixed(1))} ${["bytes", "KiB", "MiB", "GiB", "TiB", "PiB"][power]}`;
}

/** A word of a command line. Words that are false or undefined are left out. */
export type Word = string | Operand | false | undefined | readonly Word[];

interface Operand {
  operand: string;
}

/** Marks an argument that must never be read as a flag, such as a name from the URL. */
export const operand = (text: string): Operand => ({ operand: text });

/** Returns the flag and its value for each value that is not empty. */
export const flag = (name: string, values: string | undefined | null | readonly string[]): Word =>
  [values ?? []].flat().map((v) => v !== "" && [name, v]);

const flatten = (words: Word): (string | Operand)[] =>
  typeof words === "string" ? [words] : !words ? [] : "operand" in words ? [words] : words.flatMap(flatten);

function quote(word: string): string {
  if (/^[\w@%+:,./-][\w@%+=:,./-]*$/.test(word)) return word;
  return word.includes("'") && !/["$`\\!]/.test(word) ? `"${word}"` : `'${word.replaceAll("'", `'\\''`)}'`;
}

/**
 * Writes words as a POSIX shell command line. It has no control characters, because a
 * terminal obeys those even inside quotes when they are pasted.
 */
export function commandLine(words: Word): string {
  const all = flatten(words);
  const operands = all.flatMap((w) => (typeof w === "string" ? [] : w.operand));
  const ordered = operands.some((w) => w.startsWith("-"))
    ? [...all.filter((w) => typeof w === "string"), "--", ...operands]
    : all.map((w) => (typeof w === "string" ? w : w.operand));
  return ordered.map((w) => quote(visible(w))).join(" ");
}

/** Names an operator, followed by the person behind it if that is someone else. */
export const withPerson = ({ Operator = "", Person }: { Operator?: string; Person?: string }) =>
  Person && Person !== Operator ? `${Operator} (${Person})` : Operator;

/** Names who started a run, as withPerson does. It is empty if nobody did. */
export const starterOf = ({ StartedBy, Person }: { StartedBy?: string; Person?: string }) =>
  StartedBy ? withPerson({ Operator: StartedBy, Person }) : "";
