// A parameter's value is stored byte for byte, but a browser's text area turns every line ending into LF. Saving its
// text would silently convert a Windows file. So the editor keeps the exact value, and applies each edit to that.
import { count } from "../../ui/text";

/** Returns text as a text area holds it. */
export const withLF = (text: string) => text.replace(/\r\n?/g, "\n");

/** Returns the distinct line endings of a text, in the order in which they first occur. */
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
 * Returns the exact value after one edit. edited is the text area's new text, caret is the position of its cursor, and
 * pasted is the original text that the user pasted or dropped, if any.
 *
 * It compares the old and the new text to split them into an unchanged head, a changed middle and an unchanged tail.
 * The head and the tail are copied from the exact value. In the middle, pasted text keeps its own line endings, and a
 * typed line break becomes the value's first line ending. For example, pressing Enter after b:
 *
 *   exact "a\r\nbc", edited "a\nb\nc"  ->  head "a\r\nb", middle "\r\n", tail "c"
 */
export function applyEdit(exact: string, edited: string, caret: number, pasted = ""): string {
  const before = withLF(exact);
  const insertion = withLF(pasted);
  const isPaste = insertion !== "" && edited.slice(0, caret).endsWith(insertion);

  // An edit ends at the caret, so only the text after it can be the unchanged tail.
  const maxTail = Math.min(before.length, edited.length - caret);
  const tailLength = commonSuffixLength(before, edited, maxTail);
  const tailStart = edited.length - tailLength;

  // The unchanged head must not reach into pasted text, whose line endings may differ.
  const latestStart = isPaste ? caret - insertion.length : tailStart;
  const maxHead = Math.min(before.length - tailLength, latestStart);
  const headLength = commonPrefixLength(before, edited, maxHead);

  const changed = edited.slice(headLength, tailStart);
  const [lineEnding = "\n"] = endingsOf(exact);
  const onlyPasted = isPaste && changed === insertion;
  const middle = onlyPasted ? pasted : changed.replaceAll("\n", lineEnding);

  // The lengths count characters of the text area, so a CRLF in the exact value must count as one.
  const units = exact.match(/\r\n|[\s\S]/g) ?? [];
  const exactHead = units.slice(0, headLength).join("");
  const exactTail = units.slice(units.length - tailLength).join("");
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
