import type { CommandGroup, CommandSnapshot, CommandText } from "../../../api.gen";
import { Output } from "../../ui/Page";
import { Notes, Notice } from "../../ui/states";
import { ServerPager } from "../../ui/Table";
import { count, number } from "../../ui/text";
import { useParams } from "../../ui/url";
import { Meter, Status, sentence, type Tone, toneOf } from "../../ui/values";

const states: Record<string, [title: string, tone: Tone]> = {
  InProgress: ["Running", "info"],
  Released: ["Starting", "info"],
  Staged: ["Queued", "none"],
  Pending: ["Waiting", "none"],
  Offline: ["Offline", "warn"],
  Interrupted: ["Interrupted", "bad"],
  InvalidPlatform: ["Invalid platform", "bad"],
};
const look = (state: string) => states[state] ?? [sentence(state), toneOf(state)];

export function Progress({ snapshot: s }: { snapshot: CommandSnapshot }) {
  return (
    <>
      <div
        class="commands-bar"
        role="progressbar"
        aria-label="Finished hosts"
        aria-valuemax={s.Counts.TargetCount}
        aria-valuenow={s.Counts.CompletedCount}
        aria-valuetext={s.Totals}
      >
        <Meter shares={(s.States ?? []).map(({ State, Count }) => [look(State)[1], Count])} />
      </div>
      <ul class="commands-states" aria-label="Hosts by state">
        {s.States?.map((state) => {
          const [title, tone] = look(state.State);
          return (
            <li key={state.State}>
              <Status value={state.State} tone={tone}>
                {number(state.Count)} {title.toLowerCase()}
              </Status>{" "}
              <code>{state.Set}</code>
            </li>
          );
        })}
      </ul>
    </>
  );
}

export function Results({ snapshot: s }: { snapshot: CommandSnapshot }) {
  const [, setParams] = useParams();
  const open = (g: CommandGroup) => (stream: string) => setParams({ host: g.Example, stream: stream === "stderr" && stream });
  const omitted = s.FailureCount - (s.Failures?.length ?? 0);
  return (
    <>
      {s.Failures && (
        <section aria-label="Failures">
          <Notice tone="bad">
            {s.Failures.map((f) => (
              <div key={f.Outcome + f.Reason} class="commands-failure">
                <p>
                  <strong>{f.Set}</strong> {[f.Outcome, f.Reason].filter(Boolean).join(": ")}
                </p>
                {/* The CLI prints failures after the output. */}
                <p class="muted">{f.Remedy.replace("output above", "output below")}</p>
              </div>
            ))}
            {omitted > 0 && <p>{count(omitted, "more reason")} not shown; the CLI lists all.</p>}
          </Notice>
        </section>
      )}
      <Notes notes={s.Warnings?.map((w) => `${w.Set} succeeded with a warning: ${w.Reason}`)} />
      {s.LiveProblem && <Notice>The output of running hosts cannot be read now: {s.LiveProblem.Message}</Notice>}
      {s.Live && (
        <section class="stack" aria-label="Live output">
          {s.Live.map((g) => (
            <Group key={g.Example} group={g} live onOpen={open(g)} />
          ))}
          {s.Unshown > 0 && (
            <p class="muted">
              No live output is shown for {count(s.Unshown, "other unfinished host")}. To watch one, enter its name above.
            </p>
          )}
        </section>
      )}
      {s.Groups?.map((g) => (
        <Group key={g.Set} group={g} onOpen={open(g)} />
      ))}
      <ServerPager paging={s.Paging} />
    </>
  );
}

/** Shows the end of truncated output. */
export const End = ({ of }: { of: Pick<CommandText, "End"> }) =>
  of.End ? (
    <>
      <small class="muted">It ends with:</small>
      <Output text={of.End} follow />
    </>
  ) : null;

function Group({ group: g, live, onOpen }: { group: CommandGroup; live?: boolean; onOpen(stream: string): void }) {
  const stream = (name: string, { Text, Cut, Total, End: end }: CommandText) =>
    Total > 0 && (
      <div class={`commands-${name}`}>
        {name === "stderr" && <small class="muted">stderr</small>}
        <Output text={Text} follow={live} />
        <End of={{ End: end }} />
        {Cut && (
          <button type="button" class="link" onClick={() => onOpen(name)}>
            {live ? `Show more of ${name}` : `Truncated: show the start and the end of ${name}, or download it`} (
            {count(Total, "byte")})
          </button>
        )}
      </div>
    );
  return (
    <section class="card commands-group">
      <header>
        <div class="row">
          <h2 class="mono">{g.Set}</h2>
          <span class="muted">{count(g.Count, "host")}</span>
        </div>
        <Status value={g.State} tone={look(g.State)[1]}>
          {g.Outcome === g.State ? look(g.State)[0] : g.Outcome}
        </Status>
      </header>
      {g.OutputError ? (
        <Notice>{g.OutputError}</Notice>
      ) : (
        g.Stdout.Total + g.Stderr.Total === 0 && <p class="muted">No output{live && " yet"}</p>
      )}
      {stream("stdout", g.Stdout)}
      {stream("stderr", g.Stderr)}
    </section>
  );
}
