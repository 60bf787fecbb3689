import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { count } from "../../ui/text";
import { href } from "../../ui/url";
import { Mark, type MarkTone, markAt } from "./marks";

export interface Look {
  tone: MarkTone;
  title: string;
}

export interface Cell {
  id: string;
  name: string;
  look: Look;
}

const describe = (cell: Cell) => `${cell.name}: ${cell.look.title}`;

/** Shows a few hosts with their names. */
export const Tiles = ({ cells }: { cells: Cell[] }) => (
  <div class="tiles">
    {cells.map((cell) => (
      <a key={cell.id} class={cell.look.tone} href={href(["hosts", cell.id])} aria-label={describe(cell)}>
        <Mark tone={cell.look.tone} />
        <span class="name">{cell.name}</span>
        <span class="tip">{describe(cell)}</span>
      </a>
    ))}
  </div>
);

/** The map is about this many pixels high, until its cells reach their smallest size. */
const mapHeight = 240;
const minCellSize = 6;
const maxCellSize = 28;

function cellSize(mapWidth: number, total: number): number {
  const areaPerCell = (mapWidth * mapHeight) / total;
  const side = Math.floor(Math.sqrt(areaPerCell));
  return Math.max(minCellSize, Math.min(maxCellSize, side));
}

function pathsOf(cells: Cell[], columns: number) {
  const outlines: Record<MarkTone, string> = { good: "", warn: "", bad: "", none: "" };
  for (const [i, { look }] of cells.entries()) {
    outlines[look.tone] += markAt(look.tone, i % columns, Math.floor(i / columns));
  }
  return Object.entries(outlines).map(([tone, outline]) => outline && <path key={tone} class={tone} d={outline} />);
}

/** Returns the index to which a key moves the cursor. It can be outside the map. */
function destination(key: string, from: number, cells: Cell[], columns: number): number | undefined {
  switch (key) {
    case "ArrowLeft":
      return from - 1;
    case "ArrowRight":
      return from + 1;
    case "ArrowUp":
      return from - columns;
    case "ArrowDown":
      return from + columns;
    case "Home":
      return 0;
    case "End":
      return cells.length - 1;
    case "n":
      return cells.findIndex((cell, i) => i > from && cell.look.tone !== "good");
    default:
      return undefined;
  }
}

/** Draws many hosts with one path per tone. It is one link, to the host at the pointer or cursor. */
export function Cells({ cells, total }: { cells: Cell[]; total: number }) {
  const ref = useRef<HTMLAnchorElement>(null);
  const [width, setWidth] = useState(300);
  const [cursor, setCursor] = useState(0);

  useLayoutEffect(() => {
    const link = ref.current as HTMLElement;
    const observer = new ResizeObserver(() => setWidth(link.clientWidth));
    observer.observe(link);
    return () => observer.disconnect();
  }, []);

  const size = cellSize(width, total);
  const columns = Math.max(1, Math.floor(width / size));
  const rows = Math.ceil(cells.length / columns);
  const paths = useMemo(() => pathsOf(cells, columns), [cells, columns]);

  const at = Math.min(cursor, cells.length - 1);
  const cell = cells[at] as Cell;
  const x = (at % columns) * size;
  const y = Math.floor(at / columns) * size;

  const point = (e: PointerEvent) => {
    const box = (e.currentTarget as HTMLElement).getBoundingClientRect();
    const column = Math.min(columns - 1, Math.floor((e.clientX - box.left) / size));
    const row = Math.floor((e.clientY - box.top) / size);
    setCursor(Math.max(0, row * columns + column));
  };

  const move = (e: KeyboardEvent) => {
    if (e.ctrlKey || e.metaKey || e.altKey) return;
    const to = destination(e.key, at, cells, columns);
    if (to === undefined) return;

    e.preventDefault();
    if (cells[to]) setCursor(to);
  };

  return (
    <a
      ref={ref}
      class="cells"
      href={href(["hosts", cell.id])}
      aria-label={`${describe(cell)}. The arrow keys choose among ${count(cells.length, "host")}; n finds the next problem.`}
      onPointerMove={point}
      onPointerDown={point}
      onKeyDown={move}
    >
      <svg width={columns * size} height={rows * size} viewBox={`0 0 ${columns * 10} ${rows * 10}`} aria-hidden="true">
        {paths}
      </svg>
      <span class="cursor" style={{ left: `${x}px`, top: `${y}px`, width: `${size}px`, height: `${size}px` }}>
        <span class={x > width / 2 ? "tip left" : "tip"} role="status">
          {describe(cell)}
        </span>
      </span>
    </a>
  );
}
