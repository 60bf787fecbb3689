import { useMay } from "../../api/access";
import { useQuery } from "../../api/hooks";
import { Choice, Field } from "../../ui/forms";
import { Command, Page } from "../../ui/Page";
import { Empty, Load } from "../../ui/states";
import { flag, number } from "../../ui/text";
import { href, useFilters, useParams } from "../../ui/url";
import { SessionTable } from "./SessionTable";

export const defaultLimit = 50;
const maxLimit = 1000;
export const noFilter = { Host: "", User: "", Operator: "", Since: "", Until: "", Emergency: false };

// Each URL parameter has the name of its flag.
const fields = [
  { name: "host", key: "Host", label: "Host", placeholder: "Name or ID" },
  { name: "user", key: "User", label: "Account", placeholder: "Such as root" },
  { name: "operator", key: "Operator", label: "Person", placeholder: "" },
  { name: "since", key: "Since", label: "Since", placeholder: "2h, 7d, yesterday" },
  { name: "until", key: "Until", label: "Until", placeholder: "YYYY-MM-DD" },
] as const;

/** Links to the audit trail, whose filters have the same names. */
function auditHref(filter: typeof noFilter): string {
  const values = fields.map(({ name, key }) => [name, filter[key]]);
  return href(["audit"], Object.fromEntries(values));
}

export function SessionList() {
  const may = useMay();
  const [params, setParams] = useParams();
  const limit = Number.parseInt(params.get("limit") ?? "", 10) || defaultLimit;
  const loadMore = () => setParams({ limit: Math.min(limit * 5, maxLimit) });

  const filter = { ...noFilter, Emergency: params.has("emergency") };
  for (const { key, name } of fields) {
    filter[key] = params.get(name)?.trim() ?? "";
  }
  const filtered = Object.values(filter).some(Boolean);
  const { field, apply, submit } = useFilters();

  const every = limit > defaultLimit ? 30 : 5;
  const query = useQuery("sessions.list", { Filter: filter, Limit: limit }, { every });

  const flags = fields.map(({ key, name }) => flag(`--${name}`, filter[key]));
  if (filter.Emergency) flags.push("--emergency");
  if (limit !== defaultLimit) flags.push("--limit", String(limit));

  return (
    <Page
      title="Sessions"
      command={["session", "ls", flags]}
      actions={
        <Choice
          label="Kind"
          value={filter.Emergency ? "1" : ""}
          options={[
            ["", "All"],
            ["1", "Emergency"],
          ]}
          onChange={(emergency) => apply({ emergency })}
        />
      }
    >
      <form class="filters" onSubmit={submit}>
        {fields.map((f) => (
          <Field key={f.name} label={f.label} placeholder={f.placeholder} {...field(f.name)} />
        ))}
        <button type="submit">Filter</button>
      </form>
      {may("ReadFleet") && (
        <p class="muted">
          People can also run commands without a session, or become root from their own account.{" "}
          <a href={auditHref(filter)}>Search the audit trail</a>
        </p>
      )}
      <Load query={query}>
        {(list) => (
          <>
            <SessionTable list={list} empty={filtered ? <NoMatches /> : <NoSessions />} />
            {list.More && (
              <p class="row muted">
                These are the newest {number(limit)}. To find older sessions, set Until.
                {limit < maxLimit && (
                  <button type="button" onClick={loadMore}>
                    Load more
                  </button>
                )}
              </p>
            )}
          </>
        )}
      </Load>
    </Page>
  );
}

const NoMatches = () => (
  <Empty title="No sessions match">
    <a href="/sessions">Show all sessions</a>
  </Empty>
);

const NoSessions = () => (
  <Empty title="No sessions" limited>
    Shells, commands and file transfers are listed here.
    <Command words={["shell", "HOST"]} />
  </Empty>
);
