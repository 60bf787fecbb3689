import type { Outcome } from "../../api.gen";
import type { Call, Request } from "../api/client";
import { type Query, useQuery } from "../api/hooks";
import { Store } from "../store";
import { Load, Warnings } from "./states";

/** The result of the last change, which is shown until the user leaves the path. */
export const announcement = new Store<{ text: string; outcome?: Outcome; path: string } | undefined>(undefined);

export const announce = (text: string, outcome?: Outcome, url = location.pathname) =>
  announcement.set({ text, outcome, path: new URL(url, location.origin).pathname });

/** The routes whose side effects can be previewed. */
export type Previewed = { [N in Call]: `${N}.preview` extends Call ? N : never }[Call];

export const useConsequences = <N extends Call>(route: N, request: Request<N> | null) =>
  useQuery(`${route}.preview` as "people.remove.preview", request as object | null, { delay: 100 });

export const Consequences = ({ query }: { query: Query<Outcome> }) => (
  <Load query={query}>
    {({ Warnings: all }) =>
      all?.length ? <Warnings warnings={all} /> : <p class="muted">This stops no scheduled work that you can read.</p>
    }
  </Load>
);
