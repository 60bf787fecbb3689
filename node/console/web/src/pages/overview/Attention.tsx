import { CircleCheck, CircleHelp, OctagonX, TriangleAlert } from "lucide-preact";
import { useMay } from "../../api/access";
import { Card } from "../../ui/Page";
import { Loading, Notice } from "../../ui/states";
import { number } from "../../ui/text";
import { useParams } from "../../ui/url";
import { concerns } from "./concerns";
import type { Sources } from "./sources";

const shownAtFirst = 5;

const icons = {
  outage: <OctagonX role="img" aria-label="Outage" class="bad" />,
  bad: <OctagonX role="img" aria-label="Severe" class="bad" />,
  warn: <TriangleAlert role="img" aria-label="Warning" class="warn" />,
  none: <CircleHelp role="img" aria-label="Unknown" class="none" />,
};

/** Returns the names of the sources that could not be read, by cause. */
function unread({ status, hosts, patches, compliance, associations, runs, runbooks, commands }: Sources): [string, string[]][] {
  const causes = Object.entries({
    "the fleet's status": status?.Status ? undefined : status?.Problem?.Message,
    hosts: hosts.problem?.message,
    patches: patches.problem?.message,
    rules: compliance.problem?.message,
    associations: associations.problem?.message,
    "window runs": runs.problem?.message,
    runbooks: runbooks.problem?.message,
    commands:
      commands.problem?.message ??
      (commands.data?.More && !commands.data.Failed?.length ? "too many sessions failed; run fleet command ls" : undefined),
  });
  const names = new Map<string, string[]>();
  for (const [name, cause] of causes) if (cause) names.set(cause, [...(names.get(cause) ?? []), name]);
  return [...names];
}

export function Attention({ sources }: { sources: Sources }) {
  const [params, setParams] = useParams();
  const { status, upcoming: _, ...queries } = sources;
  const [items, failures, all] = [concerns(sources), unread(sources), params.has("all")];
  const may = useMay();
  const failed = Object.values(queries).some((q) => q.problem);
  const loading = (!status && !failed) || Object.values(queries).some((q) => q.loading);
  return (
    <Card
      title="Needs attention"
      actions={
        items.length > shownAtFirst && (
          <button type="button" class="link" onClick={() => setParams({ all: !all && 1 })}>
            {all ? "Show fewer" : `Show all ${number(items.length)}`}
          </button>
        )
      }
    >
      <div class="stack attention" aria-busy={loading}>
        {failures.map(([cause, names]) => (
          <Notice key={cause}>
            <strong>Not checked: {names.join(", ")}</strong>
            <p>{cause}</p>
          </Notice>
        ))}
        {items.length > 0 && (
          <ul>
            {items.slice(0, all ? undefined : shownAtFirst).map((c) => (
              <li key={c.title}>
                {icons[c.level]}
                <div>
                  <div>
                    <a class="title" href={c.href}>
                      {c.title}
                    </a>{" "}
                    <span class="muted detail">{c.detail}</span>
                  </div>
                  <small class="muted">
                    {c.remedy} {c.fix && (!c.needs || may(c.needs)) && <a href={c.fix[1]}>{c.fix[0]}</a>}
                  </small>
                </div>
              </li>
            ))}
          </ul>
        )}
        {loading && (items.length ? <small class="muted">Still checking…</small> : <Loading />)}
        {!loading && !items.length && !failures.length && (
          <div class="all-clear good">
            <CircleCheck />
            <strong>{sources.hosts.data?.ReadsAll ? "All clear" : "All clear within your roles"}</strong>
            <span class="muted">Hosts, patches, rules, associations, windows, runbooks and commands report no problem.</span>
          </div>
        )}
      </div>
    </Card>
  );
}
