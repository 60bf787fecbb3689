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

/**
 * Returns the days before today, oldest first. It reads one at a time, back to the start of the history.
 * version names whatever else the results depend on.
 */
export function usePastDays(route: "overview.patchesOn" | "overview.complianceOn", today: string, version: string): Query<Day[]> {
  const [attempt, setAttempt] = useState(0);
  const [state, setState] = useState<{ problem?: Problem }>({});
  const days = Array.from({ length: trendDays - 1 }, (_, i) =>
    new Date(Date.parse(today) - (i + 1) * 864e5).toJSON().slice(0, 10),
  );
  const key = (day: string) => `${route} ${day} ${version}`;

  useEffect(() => {
    const abort = new AbortController();
    const read = async () => {
      let tally: OverviewTally | null | undefined;
      for (const day of days) {
        if (!known.has(key(day))) known.set(key(day), tally === null ? null : await call(route, { Day: day }, abort.signal));
        if (abort.signal.aborted) return;
        tally = known.get(key(day));
        setState({});
      }
    };
    setState({});
    read().catch((e) => abort.signal.aborted || setState({ problem: Problem.from(e) }));
    return () => abort.abort();
  }, [route, today, version, attempt]);

  const data = days.map((day) => ({ day, tally: known.get(key(day)) })).reverse();
  const loading = !state.problem && data.some((d) => d.tally === undefined);
  return { data, loading, problem: state.problem, reload: () => setAttempt(attempt + 1) };
}
