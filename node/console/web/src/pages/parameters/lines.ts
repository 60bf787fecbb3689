import { count } from "../../ui/text";

/** Returns text as a text area holds it. */
export const withLF = (text: string) => text.replace(/\r\n?/g, "\n");

const endingsOf = (text: string) => [...new Set(text.match(/\r\n?|\n/g))];

/**
 * Applies an edit in a text area, which knows only LF, to the exact value. Line endings outside
 * the edit and in pasted text are kept, and a typed one is like the value's first.
 */
export function applyEdit(exact: string, edited: string, caret: number, pasted = ""): string {
  const units = exact.match(/\r\n|[\s\S]/g) ?? []; // one for each character of the text area
  const before = withLF(exact);
  const insertion = withLF(pasted);
  const isPaste = insertion !== "" && edited.slice(0, caret).endsWith(insertion);
  let tail = 0;
  while (tail < Math.min(before.length, edited.length - caret) && before.at(-1 - tail) === edited.at(-1 - tail)) tail++;
  const end = edited.length - tail;
  const latest = Math.min(before.length - tail, isPaste ? caret - insertion.length : end);
  let head = 0;
  while (head < latest && before[head] === edited[head]) head++;
  const changed = edited.slice(head, end);
  const middle = isPaste && changed === insertion ? pasted : changed.replaceAll("\n", endingsOf(exact)[0] ?? "\n");
  return units.slice(0, head).join("") + middle + units.slice(units.length - tail).join("");
}

/** Describes what cannot be seen in a value. */
export function describeValue(value: string): string {
  const endings = endingsOf(value).map((e) => e.replace("\r", "CR").replace("\n", "LF"));
  const size = count(new TextEncoder().encode(value).length, "byte");
  return [
    size,
    endings.length > 0 && `${endings.join(" and ")} line endings`,
    /^[ \t]/.test(value) && "starts with a space",
    /[ \t]$/.test(value) && "ends with a space",
    /[\r\n]$/.test(value) && "ends with a line break",
  ]
    .filter(Boolean)
    .join(", ");
}
