// Turns the cells of a table into plain values.
//
// Each cell is rendered outside the document and read back. A download therefore holds what the table would show,
// and never a field of a row that the table hides.
import { render } from "preact";
import type { Sheet, Value } from "./formats";
import type { Column } from "./Table";
import { visible } from "./text";

/** Selects icons and action buttons, which a download leaves out. */
const notData = "svg, [aria-hidden=true], .button, button:not(.link)";
/** Selects the elements whose text gets a line of its own. */
const ownLine = "div, p, li, dt, dd, small, pre, br";
/** The style sheet puts gaps between the children of these. */
const spacedOut = ".row, .labels";

const shortID = /^[0-9a-f]{8}$/;
const formattedInteger = /^\d{1,3}(,\d{3})*$/;
const noValue = "–";

/** Returns the whole ID from a link's URL, if the link's text is only the first 8 characters of that ID. */
function wholeID(link: HTMLAnchorElement): string | undefined {
  const shown = link.textContent;
  if (!shortID.test(shown)) return undefined;

  return link.pathname.split("/").find((segment) => segment.startsWith(shown));
}

const isOwnLine = (node: Node) => node instanceof Element && node.matches(ownLine);

/**
 * Joins the text of an element's children as the page lays them out:
 *
 *   web1<div>offline</div>since noon             ->  "web1\noffline\nsince noon"
 *   <span class="row"><b>a</b><b>b</b></span>    ->  "a b"
 */
function textOfChildren(parent: Element): string {
  const gap = parent.matches(spacedOut) ? " " : "";
  let text = "";

  // A line break is written only when more text follows, so empty elements add no blank lines.
  let breakPending = false;

  for (const child of parent.childNodes) {
    if (isOwnLine(child)) breakPending = true;

    const part = gap ? textOf(child).trim() : textOf(child);
    if (part === "") continue;

    if (text !== "") text += breakPending ? "\n" : gap;
    text += part;
    breakPending = isOwnLine(child); // such an element also ends its line
  }
  return text;
}

/** Returns a node's text, with the exact values of relative times ("3h ago") and shortened IDs. */
function textOf(node: Node): string {
  if (!(node instanceof Element)) return node.textContent ?? "";
  if (node.matches(notData)) return "";
  if (node instanceof HTMLTimeElement) return node.dateTime.replace(".000", "");
  if (node instanceof HTMLAnchorElement) return wholeID(node) ?? textOfChildren(node);
  return textOfChildren(node);
}

/** Returns the value that a column defines for downloads, or else the text of its cell. */
function cellValue<Row>(column: Column<Row>, row: Row): Value {
  if (column.value) {
    const value = column.value(row) ?? null;
    // Rendering escapes control characters. This value is not rendered, so visible does that here.
    return typeof value === "string" ? visible(value) : value;
  }

  const cell = document.createElement("div");
  render(column.cell(row), cell);
  const text = textOfChildren(cell);
  render(null, cell); // stops the timers of its components

  if (text === noValue) return "";

  const isCount = column.class?.includes("number") && formattedInteger.test(text);
  return isCount ? Number(text.replaceAll(",", "")) : text;
}

function rowValues<Row>(columns: readonly Column<Row>[], row: Row): Value[] {
  return columns.map((column) => cellValue(column, row));
}

/** Returns the values of all columns except those with buttons. Times are in RFC 3339 format, in UTC. */
export function sheetOf<Row>(columns: readonly Column<Row>[], rows: readonly Row[]): Sheet {
  const dataColumns = columns.filter((column) => !column.class?.includes("actions"));
  return {
    titles: dataColumns.map((column) => visible(column.title)),
    rows: rows.map((row) => rowValues(dataColumns, row)),
  };
}
