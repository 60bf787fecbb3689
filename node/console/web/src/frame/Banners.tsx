import { useLocation } from "preact-iso";
import type { Status } from "../../api.gen";
import { type Query, useNow } from "../api/hooks";
import { expiry } from "../api/login";
import { Problem } from "../api/problem";
import { useStore } from "../store";
import { Failure, Notice } from "../ui/states";
import { date } from "../ui/text";

const takesTimes = ["/audit", "/commands", "/sessions"];
const countsHosts = ["/", "/hosts", "/patching", "/compliance", "/query"];

/** Shows what affects every view. */
export function Banners({ status: { data, problem, reload } }: { status: Query<Status> }) {
  const { path } = useLocation();
  const failure =
    problem ?? (data?.Problem && !data.NoQuorum && data.Problem.Kind !== "denied" ? Problem.of(data.Problem) : undefined);
  return (
    <div class="banners">
      <Failure problem={failure} retry={reload} />
      {data?.NoQuorum && !problem && (
        <Notice tone="bad">
          <strong>No quorum{data.Status && `: ${data.Status.Reachable} of ${data.Status.Voters} voters respond`}</strong>
          <p>
            Pages show one voter's copy, which may be outdated, as <code>--stale</code> does. Commands, new shells and changes
            fail until a majority of the voters is back. Find the missing ones with <code>fleet quorum ls</code>. For an emergency
            shell, use <code>fleet shell HOST --root-key FILE</code>.
          </p>
        </Notice>
      )}
      <IdleWarning />
      {data?.Until && <ExpiryWarning until={data.Until} />}
      {data && takesTimes.includes(path) && data.Zone !== -60 * new Date().getTimezoneOffset() && (
        <p class="muted">
          Times that you type are in the time zone of the console's machine, not of this browser. To be exact, add the zone:{" "}
          <code>{date(3600 * Math.floor(Date.now() / 3_600_000))}</code>
        </p>
      )}
      {data?.Scope && countsHosts.includes(path) && <p class="muted">You see only hosts {data.Scope}.</p>}
    </div>
  );
}

function ExpiryWarning({ until }: { until: number }) {
  if (until * 1000 - useNow(5) > 300_000) return null;
  return <Notice>Your login expires at {date(until)}, which closes your terminals. You can then log in again.</Notice>;
}

function IdleWarning() {
  const left = useStore(expiry) - useNow(1);
  if (left > 60_000) return null;
  return <Notice>You will be logged out within a minute, which closes your terminals. Press a key or click to stay.</Notice>;
}
