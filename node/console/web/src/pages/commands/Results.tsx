import type { CommandGroup, CommandSnapshot, CommandText } from "../../../api.gen";
import { Message } from "../../ui/Message";
import { Output } from "../../ui/Page";
import { Notes, Notice } from "../../ui/states";
import { ServerPager } from "../../ui/Table";
import { count, number } from "../../ui/text";
import { useParams } from "../../ui/url";
import { Meter, Status, sentence, type Tone, toneOf } from "../../ui/values";

const states: Record<string, { title: string; tone: Tone }> = {
  InProgress: { title: "Running", tone: "info" },
  Released: { title: "Starting", tone: "info" },
  Staged: { title: "Queued", tone: "none" },
  Pending: { title: "Waiting", tone: "none" },
  Offline: { title: "Offline", tone: "warn" },
  Interrupted: { title: "Interrupted", tone: "bad" },
  InvalidPlatform: { title: "Invalid platform", tone: "bad" },
};

const appearanceOf = (state: string) => states[state] ?? { title: sentence(state), tone: toneOf(state) };

export function Progress({ snapshot }: { snapshot: CommandSnapshot }) {
  const shares = (snapshot.States ?? []).map(({ State, Count }) => [appearanceOf(State).tone, Count] as const);
  return (
    <>
      <div
        class="commands-bar"
        role="progressbar"
        aria-label="Finished hosts"
        aria-valuemax={snapshot.Counts.TargetCount}
        aria-valuenow={snapshot.Counts.CompletedCount}
        aria-valuetext={snapshot.Totals}
      >
        <Meter shares={shares} />
      </div>
      <ul class="commands-states" aria-label="Hosts by state">
        {snapshot.States?.map((state) => {
          const { title, tone } = appearanceOf(state.State);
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

function Failures({ snapshot }: { snapshot: CommandSnapshot }) {
  const omitted = snapshot.FailureCount - (snapshot.Failures?.length ?? 0);
  return (
    <section aria-label="Failures">
      <Notice tone="bad">
        {snapshot.Failures?.map((failure) => (
          <div key={failure.Outcome + failure.Reason} class="commands-failure">
            <p>
              <strong>{failure.Set}</strong> {[failure.Outcome, failure.Reason].filter(Boolean).join(": ")}
            </p>
            {/* The CLI prints failures after the output. */}
            <p class="muted">
              <Message text={failure.Remedy.replace("output above", "output below")} />
            </p>
          </div>
        ))}
        {omitted > 0 && <p>{count(omitted, "more reason")} not shown; the CLI lists all.</p>}
      </Notice>
    </section>
  );
}

export function Results({ snapshot }: { snapshot: CommandSnapshot }) {
  const [, setParams] = useParams();
  const open = (group: CommandGroup, stream: string) => {
    setParams({ host: group.Example, stream: stream === "stderr" && stream });
  };

  return (
    <>
      {snapshot.Failures && <Failures snapshot={snapshot} />}
      <Notes notes={snapshot.Warnings?.map((w) => `${w.Set} succeeded with a warning: ${w.Reason}`)} />
      {snapshot.LiveProblem && (
        <Notice>
          The output of running hosts cannot be read now: <Message text={snapshot.LiveProblem.Message} />
        </Notice>
      )}
      {snapshot.Live && (
        <section class="stack" aria-label="Live output">
          {snapshot.Live.map((g) => (
            <Group key={g.Example} group={g} live onOpen={(stream) => open(g, stream)} />
          ))}
          {snapshot.Unshown > 0 && (
            <p class="muted">
              No live output is shown for {count(snapshot.Unshown, "other unfinished host")}. To watch one, enter its name above.
            </p>
          )}
        </section>
      )}
      {snapshot.Groups?.map((g) => (
        <Group key={g.Set} group={g} onOpen={(stream) => open(g, stream)} />
      ))}
      <ServerPager paging={snapshot.Paging} />
    </>
  );
}

/** Shows the end of truncated output. */
export function End({ of }: { of: Pick<CommandText, "End"> }) {
  if (!of.End) return null;
  return (
    <>
      <small class="muted">It ends with:</small>
      <Output text={of.End} follow />
    </>
  );
}

interface StreamProps {
  name: string;
  output: CommandText;
  live?: boolean;
  onOpen(stream: string): void;
}

function StreamOutput({ name, output, live, onOpen }: StreamProps) {
  const more = live ? `Show more of ${name}` : `Truncated: show the start and the end of ${name}, or download it`;
  return (
    <div class={`commands-${name}`}>
      {name === "stderr" && <small class="muted">stderr</small>}
      <Output text={output.Text} follow={live} />
      <End of={output} />
      {output.Cut && (
        <button type="button" class="link" onClick={() => onOpen(name)}>
          {more} ({count(output.Total, "byte")})
        </button>
      )}
    </div>
  );
}

function Group({ group, live, onOpen }: { group: CommandGroup; live?: boolean; onOpen(stream: string): void }) {
  const { title, tone } = appearanceOf(group.State);
  const silent = !group.OutputError && group.Stdout.Total + group.Stderr.Total === 0;

  return (
    <section class="card commands-group">
      <header>
        <div class="row">
          <h2 class="mono">{group.Set}</h2>
          <span class="muted">{count(group.Count, "host")}</span>
        </div>
        <Status value={group.State} tone={tone}>
          {group.Outcome === group.State ? title : group.Outcome}
        </Status>
      </header>
      {group.OutputError && <Notice>{group.OutputError}</Notice>}
      {group.Masked && <p class="muted">Secrets in this output were replaced with ***.</p>}
      {silent && <p class="muted">No output{live && " yet"}</p>}
      {group.Stdout.Total > 0 && <StreamOutput name="stdout" output={group.Stdout} live={live} onOpen={onOpen} />}
      {group.Stderr.Total > 0 && <StreamOutput name="stderr" output={group.Stderr} live={live} onOpen={onOpen} />}
    </section>
  );
}
