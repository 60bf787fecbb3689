import { Search as SearchIcon } from "lucide-preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { useQuery } from "../api/hooks";
import { Problem } from "../api/problem";
import { Store, useStore } from "../store";
import { Dialog, verbatim } from "../ui/forms";
import { Failure } from "../ui/states";
import { number } from "../ui/text";
import { type Group, groupOf, pageGroup } from "./results";
import { useAreas } from "./views";

export const showSearch = new Store(false);

/** Opens the search. It looks like a search box. */
export const SearchButton = () => (
  <button type="button" class="search-button" aria-haspopup="dialog" onClick={() => showSearch.set(true)}>
    <SearchIcon />
    <span>Search</span>
    <kbd>Ctrl K</kbd>
  </button>
);

/** Finds hosts, commands, people, definitions and pages. */
export function Search() {
  const close = () => showSearch.set(false);
  if (!useStore(showSearch)) return null;
  return (
    <Dialog title="Search" onClose={close}>
      <Finder onOpen={close} />
    </Dialog>
  );
}

const steps: Record<string, number> = { ArrowDown: 1, ArrowUp: -1 };

function Finder({ onOpen }: { onOpen(): void }) {
  const [typed, setTyped] = useState("");
  const text = typed.trim();
  const query = useQuery("search", text ? { Text: text } : null, { delay: 100, keep: true });
  const root = useRef<HTMLDivElement>(null);

  const found = (query.data ?? []).map((group) => groupOf(group, text));
  const groups = [pageGroup(useAreas(), text), ...found].filter((group) => group.results.length > 0 || group.problem);

  // Enter opens the first result. While those of an earlier text are shown, it waits for the new ones.
  const [entered, setEntered] = useState(false);
  useEffect(() => {
    if (!entered || query.loading) return;
    setEntered(false);
    root.current?.querySelector("a")?.click();
  }, [entered, query.loading]);

  const moveFocus = (e: KeyboardEvent) => {
    const step = steps[e.key];
    if (!step) return;

    e.preventDefault();
    const stops = [...(root.current?.querySelectorAll<HTMLElement>("input, a") ?? [])];
    stops[stops.indexOf(e.target as HTMLElement) + step]?.focus();
  };

  return (
    // biome-ignore lint/a11y/noStaticElementInteractions: it receives the keys of the controls inside
    <div class="stack finder" ref={root} onKeyDown={moveFocus}>
      <label class="search">
        <SearchIcon />
        <input
          {...verbatim}
          type="search"
          aria-label="Search everything"
          placeholder="Hosts, commands, people, definitions and pages"
          value={typed}
          onInput={(e) => setTyped(e.currentTarget.value)}
          onKeyDown={(e) => setEntered(e.key === "Enter")}
        />
      </label>
      <div class="stack finder-results" aria-busy={query.loading}>
        <Failure problem={query.problem} retry={query.reload} />
        {groups.map((group) => (
          <Results key={group.title} group={group} onOpen={onOpen} />
        ))}
        {groups.length === 0 && !query.loading && !query.problem && (
          <p class="muted" role="status">
            Nothing matches.
          </p>
        )}
      </div>
    </div>
  );
}

function Results({ group: { title, results, total, all, problem }, onOpen }: { group: Group; onOpen(): void }) {
  const more = total - results.length;
  return (
    <section aria-label={title}>
      <h3>{title}</h3>
      {problem && <Failure problem={Problem.of(problem)} />}
      {results.map(({ name, detail, href }) => (
        <a key={href + name} href={href} onClick={onOpen} data-verbatim>
          <span>{name}</span> <small class="muted">{detail}</small>
        </a>
      ))}
      {more > 0 &&
        (all ? (
          <a href={all} onClick={onOpen}>
            <small>Show all {number(total)}</small>
          </a>
        ) : (
          <small class="muted">{number(more)} more match. Type more to find them.</small>
        ))}
    </section>
  );
}
