import type { CommandGroup, CommandSnapshot, CommandText } from "../../../api.gen";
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

export function Progress({ snapshot: s }: { snapshot: CommandSnapshot }) {
  const shares = (s.States ?? []).map(({ State, Count }) => [appearanceOf(State).tone, Count] as const);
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
        <Meter shares={shares} />
      </div>
      <ul class="commands-states" aria-label="Hosts by state">
        {s.States?.map((state) => {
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

function Failures({ snapshot: s }: { snapshot: CommandSnapshot }) {
  const omitted = s.FailureCount - (s.Failures?.length ?? 0);
  return (
    <section aria-label="Failures">
      <Notice tone="bad">
        {s.Failures?.map((f) => (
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
  );
}

export function Results({ snapshot: s }: { snapshot: CommandSnapshot }) {
  const [, setParams] = useParams();
  const open = (group: CommandGroup, stream: string) => {
    setParams({ host: group.Example, stream: stream === "stderr" && stream });
  };

  return (
    <>
      {s.Failures && <Failures snapshot={s} />}
      <Notes notes={s.Warnings?.map((w) => `${w.Set} succeeded with a warning: ${w.Reason}`)} />
      {s.LiveProblem && <Notice>The output of running hosts cannot be read now: {s.LiveProblem.Message}</Notice>}
      {s.Live && (
        <section class="stack" aria-label="Live output">
          {s.Live.map((g) => (
            <Group key={g.Example} group={g} live onOpen={(stream) => open(g, stream)} />
          ))}
          {s.Unshown > 0 && (
            <p class="muted">
              No live output is shown for {count(s.Unshown, "other unfinished host")}. To watch one, enter its name above.
            </p>
          )}
        </section>
      )}
      {s.Groups?.map((g) => (
        <Group key={g.Set} group={g} onOpen={(stream) => open(g, stream)} />
      ))}
      <ServerPager paging={s.Paging} />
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

function Group({ group: g, live, onOpen }: { group: CommandGroup; live?: boolean; onOpen(stream: string): void }) {
  const { title, tone } = appearanceOf(g.State);
  const silent = !g.OutputError && g.Stdout.Total + g.Stderr.Total === 0;

  return (
    <section class="card commands-group">
      <header>
        <div class="row">
          <h2 class="mono">{g.Set}</h2>
          <span class="muted">{count(g.Count, "host")}</span>
        </div>
        <Status value={g.State} tone={tone}>
          {g.Outcome === g.State ? title : g.Outcome}
        </Status>
      </header>
      {g.OutputError && <Notice>{g.OutputError}</Notice>}
      {silent && <p class="muted">No output{live && " yet"}</p>}
      {g.Stdout.Total > 0 && <StreamOutput name="stdout" output={g.Stdout} live={live} onOpen={onOpen} />}
      {g.Stderr.Total > 0 && <StreamOutput name="stderr" output={g.Stderr} live={live} onOpen={onOpen} />}
    </section>
  );
}
