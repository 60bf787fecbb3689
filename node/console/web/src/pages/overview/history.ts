import { useEffect, useState } from "preact/hooks";
import type { OverviewTally } from "../../../api.gen";
import { call } from "../../api/client";
import type { Query } from "../../api/hooks";
import { Problem } from "../../api/problem";

export const trendDays = 14;

export interface Day {
  day: string;
  /** null: the history does not have the day. undefined: it has not been read. */
  tally?: OverviewTally | null;
}

/** Past days do not change, so each is read once for as long as the tab is open. */
const known = new Map<string, OverviewTally | null>();

const dayMs = 86_400_000;

/** Returns the date some days before another, both as 2006-01-02. */
function daysBefore(day: string, days: number): string {
  const earlier = new Date(Date.parse(day) - days * dayMs);
  return earlier.toJSON().slice(0, 10);
}

/**
 * Returns the days before today, oldest first. It reads them one at a time, newest first, and makes no more calls
 * after the first day that the history lacks.
 * version is part of the cache key. It names whatever else the results depend on, such as the versions of the rules.
 */
export function usePastDays(route: "overview.patchesOn" | "overview.complianceOn", today: string, version: string): Query<Day[]> {
  const [attempt, setAttempt] = useState(0);
  const [state, setState] = useState<{ problem?: Problem }>({});
  const days = Array.from({ length: trendDays - 1 }, (_, i) => daysBefore(today, i + 1));
  const key = (day: string) => `${route} ${day} ${version}`;

  useEffect(() => {
    const abort = new AbortController();
    const read = async () => {
      let beforeHistory = false;
      for (const day of days) {
        if (!known.has(key(day))) {
          const tally = beforeHistory ? null : await call(route, { Day: day }, abort.signal);
          known.set(key(day), tally);
        }
        if (abort.signal.aborted) return;

        beforeHistory = known.get(key(day)) === null;
        setState({}); // the cache is not state, so a new object is needed to render the day
      }
    };

    setState({});
    read().catch((e) => {
      if (!abort.signal.aborted) setState({ problem: Problem.from(e) });
    });
    return () => abort.abort();
  }, [route, today, version, attempt]);

  const data = days.map((day) => ({ day, tally: known.get(key(day)) })).reverse();
  const loading = !state.problem && data.some((d) => d.tally === undefined);
  return { data, loading, problem: state.problem, reload: () => setAttempt(attempt + 1) };
}
