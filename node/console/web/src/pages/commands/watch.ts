import { useEffect, useState } from "preact/hooks";
import type { CommandSnapshot } from "../../../api.gen";
import { openStream } from "../../api/client";
import type { Query } from "../../api/hooks";
import type { Problem } from "../../api/problem";

const transient = ["disconnected", "no quorum", "unavailable", "unknown outcome"];
const retryAfter = 2000;

/** Follows a command. If the stream is lost, it keeps the last snapshot and reconnects. */
export function useWatch(id: string | undefined, page: number): Query<CommandSnapshot> {
  const [state, setState] = useState<{ data?: CommandSnapshot; problem?: Problem }>({});
  const [attempt, setAttempt] = useState(0);
  const reload = () => setAttempt((n) => n + 1);
  useEffect(() => {
    if (!id) return;
    let timer: ReturnType<typeof setTimeout> | undefined;
    const stream = openStream(
      "commands.watch",
      { ID: id, Page: page },
      {
        event: (data) => setState({ data }),
        end(problem) {
          setState(({ data }) => ({ data, problem }));
          if (problem && transient.includes(problem.kind)) timer = setTimeout(() => setAttempt(attempt + 1), retryAfter);
        },
      },
    );
    return () => {
      stream.close();
      clearTimeout(timer);
    };
  }, [id, page, attempt]);
  return { ...state, loading: !!id && !state.data && !state.problem, reload };
}
