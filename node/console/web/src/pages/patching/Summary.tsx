import "./patching.css";
import { useState } from "preact/hooks";
import type { PatchGroup, PatchOverview } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Message } from "../../ui/Message";
import { Cut, Load } from "../../ui/states";
import { number } from "../../ui/text";
import { Meter, Status, type Tone } from "../../ui/values";
import { capitalized } from "../../ui/words";
import { useSlowPoll } from "../overview/sources";
import { HostSetLink } from "./shared";

/** The summary of "fleet patch status": how many hosts are patched, and why the others are not. */
export function Summary({ maxAgeDays }: { maxAgeDays: number }) {
  const query = useQuery("patch.overview", { MaxAgeDays: maxAgeDays }, { every: useSlowPoll() / 4, keep: true });
  return <Load query={query}>{(overview) => overview.Hosts > 0 && <Overview overview={overview} />}</Load>;
}

const shownAtFirst = 6;

function Overview({ overview }: { overview: PatchOverview }) {
  const { Headline, NotCovered, Hosts, Patched, Unknown, Total } = overview;
  const [showAll, setShowAll] = useState(false);
  const groups = overview.Groups ?? [];
  const shown = showAll ? groups : groups.slice(0, shownAtFirst);

  return (
    <section class="card patch-summary" aria-label="Summary">
      <header>
        <h2>{Headline}</h2>
        {groups.length > shownAtFirst && (
          <button type="button" class="link" onClick={() => setShowAll(!showAll)}>
            {showAll ? "Show fewer" : `Show all ${number(Total)} reasons`}
          </button>
        )}
      </header>
      <Meter
        shares={[
          ["good", Patched],
          ["bad", Hosts - Patched - Unknown],
          ["none", Unknown],
        ]}
      />
      {shown.length > 0 && (
        <ul>
          {shown.map((group) => (
            <Group key={group.State + group.Why} group={group} />
          ))}
        </ul>
      )}
      {showAll && <Cut shown={groups} total={Total} noun="reasons" />}
      {NotCovered && <p class="muted">{capitalized(NotCovered)}.</p>}
    </section>
  );
}

function toneOf({ Severe, Unknown }: PatchGroup): Tone {
  if (Unknown) return "none";
  return Severe ? "bad" : "warn";
}

const Group = ({ group }: { group: PatchGroup }) => (
  <li>
    <span>
      <HostSetLink hosts={group.Hosts} maxLength={40} />
    </span>
    <span>
      <Status value={group.State} tone={toneOf(group)} />
    </span>
    <span>
      <Message text={group.Why} />
    </span>
    <span class="muted">{group.Age && `for ${group.Age}`}</span>
  </li>
);
