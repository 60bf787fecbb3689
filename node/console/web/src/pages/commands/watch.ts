import { useEffect, useState } from "preact/hooks";
import type { CommandSnapshot } from "../../../api.gen";
import type { Query } from "../../api/hooks";
import { disconnected, type Problem } from "../../api/problem";
import { openStream } from "../../api/stream";

const transient = ["disconnected", "no quorum", "unavailable", "unknown outcome"];
const retryAfter = 2000;

/** Follows a command. If the stream is lost, it keeps the last snapshot and reconnects. */
export function useWatch(id: string | undefined, page: number, host: string): Query<CommandSnapshot> {
  const [state, setState] = useState<{ data?: CommandSnapshot; problem?: Problem }>({});
  const [attempt, setAttempt] = useState(0);
  const reload = () => setAttempt((n) => n + 1);

  useEffect(() => {
    if (!id) return;

    let timer: ReturnType<typeof setTimeout> | undefined;
    const stream = openStream(
      "commands.watch",
      { ID: id, Page: page, Host: host },
      {
        event: (data) => setState({ data }),
        interrupted: (lost) => setState(({ data }) => ({ data, problem: lost ? disconnected() : undefined })),
        end(problem) {
          setState(({ data }) => ({ data, problem }));
          const shouldRetry = problem && transient.includes(problem.kind);
          if (shouldRetry) timer = setTimeout(() => setAttempt(attempt + 1), retryAfter);
        },
      },
    );

    return () => {
      stream.close();
      clearTimeout(timer);
    };
  }, [id, page, host, attempt]);

  const loading = !!id && !state.data && !state.problem;
  return { ...state, loading, reload };
}
