import type { Outcome } from "../../api.gen";
import { useLimit } from "../api/access";
import type { Call, Request } from "../api/client";
import { type Query, useQuery } from "../api/hooks";
import { Store } from "../store";
import { Load, Notes, Warnings } from "./states";

/** The result of the last change, which is shown until the user leaves the path. */
export const announcement = new Store<{ text: string; outcome?: Outcome; path: string } | undefined>(undefined);

/** Shows the result of a change on the page at url. */
export function announce(text: string, outcome?: Outcome, url = location.pathname): void {
  const path = new URL(url, location.origin).pathname;
  announcement.set({ text, outcome, path });
}

/** The routes whose side effects can be previewed. */
export type Previewed = { [N in Call]: `${N}.preview` extends Call ? N : never }[Call];

/** Previews the side effects of a call. */
export function useConsequences<N extends Call>(route: N, request: Request<N> | null) {
  // A computed name has no route type, so one preview route stands in for all.
  const previewRoute = `${route}.preview` as "people.remove.preview";
  return useQuery(previewRoute, request as object | null, { delay: 100 });
}

export function Consequences({ query }: { query: Query<Outcome> }) {
  const harmless = <p class="muted">This stops no scheduled work{useLimit()}.</p>;
  return (
    <Load query={query}>
      {({ Warnings: all, Ends }) => (
        <>
          {Ends && (
            <details>
              <summary>This ends {Ends.Summary}</summary>
              <Notes notes={Ends.Details} />
            </details>
          )}
          {all?.length ? <Warnings warnings={all} /> : harmless}
        </>
      )}
    </Load>
  );
}
