import "./table.css";
import { ArrowDown, ArrowUp, ChevronLeft, ChevronRight } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import type { Paging } from "../../api.gen";
import { type List, withLaterRows, withOtherPages } from "../api/lists";
import type { Value } from "./formats";
import { TableDownload } from "./TableDownload";
import { number } from "./text";
import { useParams, useSort } from "./url";

export interface Column<Row> {
  title: string;
  cell(row: Row): ComponentChildren;
  /** "wide" hides the column in narrow windows; "wrap" lets long text break. */
  class?: string;
  /** The order that a click on the title puts into the URL. The server sorts the rows. */
  sort?: string;
  /** Adds controls to the title. */
  head?(title: ComponentChildren): ComponentChildren;
  /** What a download holds. The default is the text of the cell. */
  value?(row: Row): Value | undefined;
}

interface TableProps<Row> {
  label: string;
  rows: readonly Row[] | null | undefined;
  columns: readonly Column<Row>[];
  /** The default is the index. */
  rowKey?(row: Row): string | number;
  empty: ComponentChildren;
  pageSize?: number;
  /** The rows are one page, which the server chose by the URL. */
  paging?: Paging;
  /** The rows come from a truncated list. Needed only for lists that api/lists.ts does not know. */
  cut?: boolean;
  /** Loads the rows of a download. Needed only for lists that api/lists.ts does not know. */
  allRows?(): Promise<List<Row>>;
  /** The columns of a download, if they differ from those on the page. */
  downloadColumns?: readonly Column<Row>[];
}

async function rowsToDownload<Row>({ rows, paging, cut, allRows }: TableProps<Row>): Promise<List<Row>> {
  if (allRows) return allRows();

  const shown = rows ?? [];
  if (paging) return withOtherPages(shown, paging);
  if (cut) return { rows: shown, cut };
  return withLaterRows(shown);
}

/** Shows rows a page at a time, and offers all of them as a download. Classes: "wide", "wrap", "mono", "number", "actions". */
export function Table<Row>(props: TableProps<Row>) {
  const { label, rows, columns, rowKey, empty, paging, pageSize = paging?.Size ?? 50, downloadColumns = columns } = props;
  const [wanted, setPage] = useState(0);
  if (!rows?.length) return <>{empty}</>;

  // The list may have become shorter since the user chose the page.
  const lastPage = Math.ceil(rows.length / pageSize) - 1;
  const page = Math.min(wanted, lastPage);
  const first = page * pageSize;

  return (
    <>
      <section class="table" aria-label={label} tabIndex={0}>
        <table onKeyDown={moveBetweenRows}>
          <thead>
            <tr>
              {columns.map((column, i) => (
                <Heading key={i} column={column} first={i === 0} />
              ))}
            </tr>
          </thead>
          <tbody>
            {rows.slice(first, first + pageSize).map((row, index) => (
              <tr key={rowKey?.(row) ?? first + index}>
                {columns.map((column, i) => (
                  <td key={i} class={column.class}>
                    {column.cell(row)}
                  </td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </section>
      <div class="row table-foot">
        <TableDownload label={label} columns={downloadColumns} allRows={() => rowsToDownload(props)} />
        {paging ? (
          <ServerPager paging={paging} />
        ) : (
          <Pager paging={{ Page: page, Size: pageSize, Total: rows.length }} onPage={setPage} />
        )}
      </div>
    </>
  );
}

/** Without an order in the URL, the rows are sorted by the first column. */
function Heading<Row>({ column, first }: { column: Column<Row>; first: boolean }) {
  const [, setParams] = useParams();
  const { by, reverse } = useSort();
  const sorted = !!column.sort && (by ? by === column.sort : first);

  let title: ComponentChildren = column.title;
  if (column.class?.includes("actions")) {
    title = <span class="sr-only">{column.title}</span>;
  } else if (column.sort) {
    const next = sorted && !reverse ? `-${column.sort}` : column.sort;
    title = (
      <button type="button" class="sort" onClick={() => setParams({ sort: next, page: "" })}>
        {column.title}
        {sorted && (reverse ? <ArrowUp /> : <ArrowDown />)}
      </button>
    );
  }

  const direction = reverse ? "descending" : "ascending";
  return (
    <th scope="col" class={column.class} aria-sort={sorted ? direction : undefined}>
      {column.head?.(title) ?? title}
    </th>
  );
}

const rowSteps: Record<string, number> = { ArrowDown: 1, j: 1, ArrowUp: -1, k: -1 };
const focusable = "a, button";

/** The arrow keys, j and k move the focus to the same cell of another row. */
function moveBetweenRows(e: KeyboardEvent) {
  const step = rowSteps[e.key];
  const hasModifier = e.ctrlKey || e.metaKey || e.altKey;
  if (!step || hasModifier) return;

  const cell = (e.target as HTMLElement).closest(focusable)?.closest("td");
  if (!cell) return;

  const row = cell.parentElement;
  const nextRow = step > 0 ? row?.nextElementSibling : row?.previousElementSibling;
  const sameColumn = nextRow?.children[cell.cellIndex];
  const next = sameColumn?.querySelector(focusable) ?? nextRow?.querySelector(focusable);
  if (!next) return;

  e.preventDefault();
  (next as HTMLElement).focus();
}

/** Turns the pages of a list by changing the URL. */
export function ServerPager({ paging }: { paging: Paging }) {
  const [, setParams] = useParams();

  // The URL counts pages from 1, and omits the first.
  const turnTo = (page: number) => setParams({ page: page === 0 ? "" : page + 1 });
  return <Pager paging={paging} onPage={turnTo} />;
}

function Pager({ paging: { Page: page, Size: size, Total: total }, onPage }: { paging: Paging; onPage(page: number): void }) {
  if (total <= size) return null;

  const last = Math.min(total, (page + 1) * size);
  return (
    <div class="pager">
      <span role="status">
        {number(page * size + 1)}–{number(last)} of {number(total)}
      </span>
      <button type="button" aria-label="Previous page" disabled={page === 0} onClick={() => onPage(page - 1)}>
        <ChevronLeft />
      </button>
      <button type="button" aria-label="Next page" disabled={last === total} onClick={() => onPage(page + 1)}>
        <ChevronRight />
      </button>
    </div>
  );
}
