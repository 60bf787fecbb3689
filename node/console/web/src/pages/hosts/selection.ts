import { useLayoutEffect, useState } from "preact/hooks";
import type { HostPage, ListedHost } from "../../../api.gen";

/** The rows that the user has selected. */
export interface Selected {
  count: number;
  /** The hosts as a node set. It is empty if they are too many to name. */
  set: string;
  has(host: ListedHost): boolean;
  change(hosts: readonly ListedHost[], selected: boolean): void;
  /** Selects the matches of all pages. */
  selectAll(): void;
  clear(): void;
}

interface State {
  /** The word for each host, by its ID. */
  words: ReadonlyMap<string, string>;
  /** The matches at the time that the user selected them all. Hosts that match later are not added. */
  all?: { count: number; set: string };
}

const nothing: State = { words: new Map() };

/**
 * Keeps the selection while the user turns pages or sorts. A change to the filters of the shown rows clears it, so that no action
 * reaches a host that the list no longer shows.
 */
export function useSelected(found: HostPage | undefined, filters: string): Selected {
  const [{ words, all }, setState] = useState(nothing);
  useLayoutEffect(() => setState(nothing), [filters]);

  // A host also leaves the list when it stops matching, for example once it is repaired. With several pages, it may
  // only have moved to another one.
  const isOnlyPage = !!found && found.Paging.Total <= found.Paging.Size;
  useLayoutEffect(() => {
    if (!isOnlyPage) return;
    const listed = new Set(found.Hosts?.map((host) => host.InstanceId));
    setState((old) => ({ ...old, words: new Map([...old.words].filter(([id]) => listed.has(id))) }));
  }, [found]);

  const change = (hosts: readonly ListedHost[], selected: boolean) => {
    // Only this page's rows are known one by one, so the others drop out when the user excepts a host from all.
    const next = new Map(all ? found?.Hosts?.map((host) => [host.InstanceId, host.Word]) : words);
    for (const host of hosts) {
      if (selected) {
        next.set(host.InstanceId, host.Word);
      } else {
        next.delete(host.InstanceId);
      }
    }
    setState({ words: next });
  };

  const selectAll = () => {
    if (isOnlyPage) {
      change(found.Hosts ?? [], true);
    } else if (found) {
      setState({ ...nothing, all: { count: found.Paging.Total, set: found.Set } });
    }
  };

  return {
    count: all?.count ?? words.size,
    set: all?.set ?? [...words.values()].join(),
    has: (host) => !!all || words.has(host.InstanceId),
    change,
    selectAll,
    clear: () => setState(nothing),
  };
}
