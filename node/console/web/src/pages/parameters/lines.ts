import { count } from "../../ui/text";

/** Returns text as a text area holds it. */
export const withLF = (text: string) => text.replace(/\r\n?/g, "\n");

const endingsOf = (text: string) => [...new Set(text.match(/\r\n?|\n/g))];

function commonPrefixLength(a: string, b: string, limit: number): number {
  let length = 0;
  while (length < limit && a[length] === b[length]) length++;
  return length;
}

function commonSuffixLength(a: string, b: string, limit: number): number {
  let length = 0;
  while (length < limit && a.at(-1 - length) === b.at(-1 - length)) length++;
  return length;
}

/**
 * Applies an edit in a text area, which knows only LF, to the exact value. Line endings outside
 * the edit and in pasted text are kept, and a typed one is like the value's first.
 */
export function applyEdit(exact: string, edited: string, caret: number, pasted = ""): string {
  const before = withLF(exact);
  const insertion = withLF(pasted);
  const isPaste = insertion !== "" && edited.slice(0, caret).endsWith(insertion);

  // An edit ends at the caret, so only the text after it can be the unchanged tail.
  const maxTail = Math.min(before.length, edited.length - caret);
  const tail = commonSuffixLength(before, edited, maxTail);
  const end = edited.length - tail;

  // The unchanged head must not reach into pasted text, whose line endings may differ.
  const latestStart = isPaste ? caret - insertion.length : end;
  const maxHead = Math.min(before.length - tail, latestStart);
  const head = commonPrefixLength(before, edited, maxHead);

  const changed = edited.slice(head, end);
  const [lineEnding = "\n"] = endingsOf(exact);
  const onlyPasted = isPaste && changed === insertion;
  const middle = onlyPasted ? pasted : changed.replaceAll("\n", lineEnding);

  const units = exact.match(/\r\n|[\s\S]/g) ?? []; // one for each character of the text area
  const exactHead = units.slice(0, head).join("");
  const exactTail = units.slice(units.length - tail).join("");
  return exactHead + middle + exactTail;
}

/** Describes what cannot be seen in a value. */
export function describeValue(value: string): string {
  const endings = endingsOf(value).map((e) => e.replace("\r", "CR").replace("\n", "LF"));
  const bytes = new TextEncoder().encode(value).length;

  const traits = [count(bytes, "byte")];
  if (endings.length > 0) traits.push(`${endings.join(" and ")} line endings`);
  if (/^[ \t]/.test(value)) traits.push("starts with a space");
  if (/[ \t]$/.test(value)) traits.push("ends with a space");
  if (/[\r\n]$/.test(value)) traits.push("ends with a line break");
  return traits.join(", ");
}
