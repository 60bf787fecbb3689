import { CircleCheck, CircleHelp, Info, OctagonX, TriangleAlert } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useMay } from "../../api/access";
import { contact } from "../../api/contact";
import { useStore } from "../../store";
import { Message } from "../../ui/Message";
import { Card } from "../../ui/Page";
import { Loading, Notice } from "../../ui/states";
import { number } from "../../ui/text";
import { useParams } from "../../ui/url";
import { type Concern, concernOf } from "./concerns";
import type { Sources } from "./sources";

const shownAtFirst = 5;

const icons: Record<string, ComponentChildren> = {
  outage: <OctagonX role="img" aria-label="Outage" class="bad" />,
  severe: <OctagonX role="img" aria-label="Severe" class="bad" />,
  warning: <TriangleAlert role="img" aria-label="Warning" class="warn" />,
  unknown: <CircleHelp role="img" aria-label="Unknown" class="none" />,
  notice: <Info role="img" aria-label="Notice" class="none" />,
};

/** Returns the names of the parts that could not be read, by cause. */
function unread({ data, problem }: Sources["attention"]): [string, string[]][] {
  // The data of an earlier call is still shown, but is no longer current.
  if (problem) return [[problem.message, ["the fleet"]]];

  const names = new Map<string, string[]>();
  for (const { Part, Reason } of data?.Unchecked ?? []) {
    const others = names.get(Reason) ?? [];
    names.set(Reason, [...others, Part]);
  }
  return [...names];
}

export function Attention({ sources: { attention, hosts } }: { sources: Sources }) {
  const [params, setParams] = useParams();
  const showAll = params.has("all");
  const { data, loading } = attention;
  const items = (data?.Items ?? []).map((item) => concernOf(item, hosts.data?.Names ?? []));
  const shown = showAll ? items : items.slice(0, shownAtFirst);
  const failures = unread(attention);
  const hidden = data?.Hidden?.join(", ");
  const isCurrent = useStore(contact) === "live";
  const allClear = isCurrent && !loading && !items.length && !failures.length;

  return (
    <Card
      title="Needs attention"
      actions={
        items.length > shownAtFirst && (
          <button type="button" class="link" onClick={() => setParams({ all: showAll ? "" : 1 })}>
            {showAll ? "Show fewer" : `Show all ${number(items.length)}`}
          </button>
        )
      }
    >
      <div class="stack attention" aria-busy={loading}>
        {failures.map(([cause, names]) => (
          <Notice key={cause}>
            <strong>Not checked: {names.join(", ")}</strong>
            <p>
              <Message text={cause} />
            </p>
          </Notice>
        ))}
        {items.length > 0 && (
          <ul>
            {shown.map((concern) => (
              <Item key={concern.key} concern={concern} />
            ))}
          </ul>
        )}
        {loading && <Loading />}
        {allClear && (
          <div class="all-clear good">
            <CircleCheck />
            <strong>{hidden ? "All clear within your roles" : "All clear"}</strong>
            <span class="muted">Hosts, patches, rules, associations, windows, runbooks and commands report no problem.</span>
          </div>
        )}
        {hidden && <small class="muted">Outside your roles: {hidden}.</small>}
        {data?.Silenced ? <small class="muted">{number(data.Silenced)} silenced.</small> : null}
      </div>
    </Card>
  );
}

/** Shows a title, a cause and one action. */
function Item({ concern: { level, title, href, detail, remedy, fix, needs } }: { concern: Concern }) {
  const may = useMay();
  const mayFix = !needs || may(needs);

  return (
    <li>
      {icons[level]}
      <div>
        <a class="title" href={href}>
          {title}
        </a>{" "}
        <div class="muted detail">{detail}</div>{" "}
        <small>{fix ? mayFix && <a href={fix.href}>{fix.text}</a> : <Message text={remedy} />}</small>
      </div>
    </li>
  );
}
