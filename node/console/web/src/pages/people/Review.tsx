import "./people.css";
import type { FleetListPastAccessResult, HostSet, ReviewRow } from "../../../api.gen";
import { call } from "../../api/client";
import { useQuery } from "../../api/hooks";
import { allPages } from "../../api/lists";
import { Field } from "../../ui/forms";
import { Empty, Load, Notes, Warnings } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { count, flag, operand } from "../../ui/text";
import { href, searchFor, useFilters, usePage, useParams } from "../../ui/url";
import { Time } from "../../ui/values";
import { PeoplePage } from "./frame";
import { pastDownloadColumns, pastWayColumns, wayColumns, whoColumn } from "./ways";

function hostsCell(hosts: HostSet) {
  if (hosts.Cut) return `${hosts.Set} (${count(hosts.Count, "host")})`;
  return <a href={href(["hosts"], { q: searchFor(hosts.Set) })}>{hosts.Set}</a>;
}

const hostsColumn: Column<ReviewRow> = { title: "Hosts", class: "wrap tight", cell: (row) => hostsCell(row.Hosts) };

const presentColumns: Column<ReviewRow>[] = [whoColumn, hostsColumn, ...wayColumns];
const pastColumns: Column<ReviewRow>[] = [whoColumn, hostsColumn, ...pastWayColumns];

/** Says what a review of the past covers, with the times as the server understood them. */
function PastExtent({ past, searched }: { past: FleetListPastAccessResult; searched: boolean }) {
  const time = (at = "") => <Time at={Date.parse(at) / 1000} absolute />;
  return (
    <>
      This covers {count(past.Hosts, "host")} from {time(past.Period.Since)} to {time(past.Period.Until)}, without access through
      windows, associations and runbooks. {searched && "The search for hosts uses their current names and labels."}
    </>
  );
}

/** Shows every way to run something on the fleet's hosts. That is costly in a large fleet, so it loads only on request. */
export function Review() {
  const [params] = useParams();
  const value = (name: string) => params.get(name)?.trim() ?? "";
  const search = {
    Text: value("q"),
    HostSearch: value("hosts"),
    Account: value("account"),
    Since: value("since"),
    Until: value("until"),
  };
  const query = useQuery("people.review", { ...search, Page: usePage() });

  const { field, apply } = useFilters();
  const submit = (e: Event) => {
    e.preventDefault();
    apply({ page: "" });
    query.reload(); // in case the filters are unchanged
  };

  // Even a single page is loaded again, because its lists of hosts are shortened.
  const allRows = async () => {
    const whole = await call("people.review", { ...search, Page: allPages });
    const rows = whole.Rows ?? [];
    return { rows, cut: rows.length < whole.Paging.Total || !!whole.Past?.Gaps?.length };
  };

  const reviewed = query.data?.Reviewed;
  const namesHosts = search.HostSearch !== "" && reviewed && !reviewed.Cut;
  const hostsWord = namesHosts ? operand(reviewed.Set || search.HostSearch) : "--all";
  const periodFlags =
    search.Since === search.Until ? flag("--at", search.Since) : [flag("--since", search.Since), flag("--until", search.Until)];

  return (
    <PeoplePage tab="review" command={["access", "who", hostsWord, flag("--account", search.Account), periodFlags]}>
      <form class="row review-filters" onSubmit={submit}>
        <Field label="Person, group or role" {...field("q")} />
        <Field label="Hosts" {...field("hosts")} placeholder="Name or label" />
        <Field label="Account" {...field("account")} placeholder="Such as root" />
        <Field label="Since" {...field("since")} placeholder="7d, 2026-11-01" />
        <Field label="Until" {...field("until")} placeholder="Now" />
        <button type="submit">Search</button>
      </form>
      <Load query={query}>
        {(page) => (
          <>
            <Warnings warnings={page.Past?.Gaps} />
            <Notes notes={[...(page.Notes ?? []), ...(page.Past?.Notes ?? [])]} />
            <Table
              label="Access review"
              rows={page.Rows}
              columns={page.Past ? pastColumns : presentColumns}
              downloadColumns={page.Past && [whoColumn, hostsColumn, ...pastDownloadColumns]}
              paging={page.Paging}
              allRows={allRows}
              empty={<Empty title={(page.Past?.Hosts ?? page.Reviewed.Count) ? "No access matches" : "No hosts match"} />}
            />
            <p class="muted">
              {page.Past ? (
                <PastExtent past={page.Past} searched={search.HostSearch !== ""} />
              ) : (
                `This covers ${count(page.Reviewed.Count, "host")}.`
              )}{" "}
              The members of a group are known only while they are logged in. A host's own rules, such as sudo, can allow more.
            </p>
          </>
        )}
      </Load>
    </PeoplePage>
  );
}
