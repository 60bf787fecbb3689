import { Fragment } from "preact";
import { escapeSequence } from "./text";

// Everything that is invisible or looks like a space, except spaces, tabs and line feeds.
const unseen = /([^\P{C}\n\t]|[^\P{Z} ]|[\p{Default_Ignorable_Code_Point}\u2800])/u;

/** Reports whether a one-line input would drop part of a text, or could push it out of view with blanks. */
export const hidesInInput = (text: string) => unseen.test(text) || /[\n\t]| {3}/.test(text);

/** Limits the number of elements. Later escape sequences are shown without a mark. */
const maxMarks = 500;

/**
 * Shows text that someone must judge: completely, and in the order in which a program reads it.
 * Escape sequences are marked, so that they differ from text that spells one.
 */
export function Exact({ text }: { text: string }) {
  // The pattern has one group, so split puts its matches at the odd indexes.
  const isMatch = (index: number) => index % 2 === 1;
  const parts = text.split(unseen).map((part, i) => (isMatch(i) ? escapeSequence(part) : part));
  const marked = parts.slice(0, 2 * maxMarks);
  const rest = parts.slice(2 * maxMarks).join("");

  return (
    <code class={text ? "exact" : "exact blank"}>
      {marked.map((part, i) => (isMatch(i) ? <mark key={i}>{part}</mark> : part))}
      {rest}
    </code>
  );
}

/** Lists named values. Each item of a list has its own box. */
export function Values({ values }: { values?: Record<string, string[] | null> | null }) {
  const all = Object.entries(values ?? {});
  if (!all.length) return null;

  return (
    <dl class="values">
      {all.map(([name, list]) => (
        <Fragment key={name}>
          <dt>{name}</dt>
          <dd>{list?.length ? list.map((text, i) => <Exact key={i} text={text} />) : <span class="muted">No items</span>}</dd>
        </Fragment>
      ))}
    </dl>
  );
}
