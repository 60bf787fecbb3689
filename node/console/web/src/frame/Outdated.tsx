import type { Status } from "../../api.gen";
import { contact } from "../api/contact";
import type { Query } from "../api/hooks";
import { useStore } from "../store";
import { Notice } from "../ui/states";
import { date } from "../ui/text";
import { EmergencyAccess } from "./EmergencyAccess";
import { lastAnswer } from "./status";

/** Says on every page that its data may be old. It stays in view while the page scrolls. */
export function Outdated({ status }: { status: Query<Status> }) {
  const state = useStore(contact);
  if (state === "live") return null;

  const voters = status.data?.Status;
  return (
    <div class="outdated">
      {state === "copy" && voters ? (
        <Notice tone="bad">
          <strong>
            No quorum: {voters.Reachable} of {voters.Voters} voters respond
          </strong>
          <p>
            Pages show one voter's copy, which may be outdated. Commands, new shells and changes fail until a majority of the
            voters is back. <a href="/hosts">Hosts</a> shows which are offline.
          </p>
          <EmergencyAccess />
        </Notice>
      ) : (
        <Lost status={status} />
      )}
    </div>
  );
}

function Lost({ status: { data, problem } }: { status: Query<Status> }) {
  const since = useStore(lastAnswer);
  const noVoter = !problem && data?.NoQuorum && !data.Status;

  return (
    <Notice tone="bad">
      <strong>Not up to date: {noVoter ? "no voter responds" : "the fleet does not answer"}</strong>
      <p>
        {since ? `What you see is from ${date(since)} or earlier. ` : ""}
        The page keeps trying, and updates when it gets an answer.
      </p>
      {noVoter && <EmergencyAccess />}
    </Notice>
  );
}
