import { useLayoutEffect, useState } from "preact/hooks";
import { useLocation } from "preact-iso";

export type Params = Record<string, string | number | readonly string[] | undefined | false>;

function withParams(path: string, search: URLSearchParams, params: Params): string {
  for (const [name, value] of Object.entries(params)) {
    search.delete(name);
    for (const item of [value].flat()) {
      if (item) search.append(name, String(item));
    }
  }
  return search.size ? `${path}?${search}` : path;
}

/** Builds a URL from path segments, which it escapes, and a query without its empty values. */
export function href(segments: readonly string[], params: Params = {}): string {
  const path = `/${segments.map(encodeURIComponent).join("/")}`;
  return withParams(path, new URLSearchParams(), params);
}

/**
 * Returns the URL's query, and a function that changes some of it without a history entry.
 * Anyone can make a browser open a URL, so a parameter may fill in a form but never submit it.
 */
export function useParams(): [URLSearchParams, (changes: Params) => void] {
  const { url, route } = useLocation();
  const change = (changes: Params) => {
    const current = new URLSearchParams(location.search);
    route(withParams(location.pathname, current, changes), true);
  };
  return [new URL(url, location.origin).searchParams, change];
}

/** Returns a function that binds a Field to a parameter of the URL. */
export function useParamField() {
  const [params, setParams] = useParams();
  return (name: string) => ({
    value: params.get(name) ?? "",
    onChange: (text: string) => setParams({ [name]: text }),
  });
}

/**
 * Like useParamField, for filters that apply only when their form is submitted. Looking up
 * part of a host's name could add a denial to the audit trail.
 */
export function useFilters() {
  const [params, setParams] = useParams();
  const [draft, setDraft] = useState<Record<string, string>>({});

  const applied = params.toString();
  useLayoutEffect(() => setDraft({}), [applied]);

  const apply = (more?: Params) => setParams({ ...draft, ...more });
  return {
    apply,
    field: (name: string) => ({
      value: draft[name] ?? params.get(name) ?? "",
      onChange: (text: string) => setDraft((old) => ({ ...old, [name]: text })),
    }),
    submit(e: Event) {
      e.preventDefault();
      apply();
    },
  };
}

/** Returns the page in the URL, from 0. */
export function usePage(): number {
  const [params] = useParams();
  const fromOne = Number.parseInt(params.get("page") ?? "", 10) || 1;
  return fromOne - 1;
}

/** Returns the search for exactly the hosts of a node set. A single name would also match longer ones. */
export function searchFor(set: string): string {
  const isSingleName = /^[^,[]+$/.test(set);
  return isSingleName ? `${set},` : set;
}

/** Returns the order in the URL: "sort=name", or "sort=-name" for its reverse. */
export function useSort(): { by: string; reverse: boolean } {
  const [params] = useParams();
  const text = params.get("sort") ?? "";
  return { by: text.replace(/^-/, ""), reverse: text.startsWith("-") };
}
