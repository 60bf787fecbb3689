import type { HardeningSummary } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { useSearch } from "../../ui/forms";
import { Page, Tabs } from "../../ui/Page";
import { Empty, Load, Notice } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { counts, flag, number } from "../../ui/text";
import { href, useParams } from "../../ui/url";
import { HostLink, Status, sentence, Time } from "../../ui/values";

const tabs = Object.entries({ "": "Hosts", rules: "Rules that did not pass" }).map(([id, title]) => ({
  id,
  title,
  href: id ? `/hardening/${id}` : "/hardening",
}));

export function Hardening({ path: [tab = ""] }: { path: string[] }) {
  const [params] = useParams();
  const [profile, host] = [params.get("profile") ?? "", params.get("host") ?? ""];
  return (
    <Page title="Hardening" command={["hardening", tab ? "rules" : "ls", flag("--profile", profile), flag("--node", host)]}>
      <Tabs label="Hardening" current={tab} tabs={tabs} />
      {tab ? <Rules profile={profile} host={host} /> : <Scans />}
    </Page>
  );
}

const scanned = (s: HardeningSummary, n: number) => (s.Scanned ? number(n) : "–");

const scanColumns: Column<HardeningSummary>[] = [
  { title: "Host", cell: (s) => <HostLink name={s.Name} id={s.InstanceId} /> },
  { title: "Status", cell: (s) => <Status value={s.Status} /> },
  { title: "Profile", class: "wide", cell: (s) => s.Profile },
  { title: "Passed", class: "wide number", cell: (s) => scanned(s, s.Passed) },
  {
    title: "Failed",
    class: "number",
    cell: (s) =>
      s.Failed ? (
        <a
          aria-label={`${s.Failed} failed rules of ${s.Name}`}
          href={href(["hardening", "rules"], { profile: s.Profile, host: s.InstanceId })}
        >
          {number(s.Failed)}
        </a>
      ) : (
        scanned(s, 0)
      ),
  },
  { title: "Manual", class: "wide number", cell: (s) => scanned(s, s.Manual) },
  { title: "Scanned", class: "wide", cell: (s) => <Time at={Date.parse(s.Scanned ?? "") / 1000} /> },
  { title: "Details", class: "wide wrap", cell: (s) => s.Reason },
];

function Scans() {
  const { request, box } = useSearch("Search by host or profile");
  const query = useQuery("hardening.hosts", request, { every: 60, delay: 200, keep: true });
  return (
    <>
      {box}
      <Load query={query}>
        {({ Scans, Statuses, Paging }) => (
          <>
            <p class="muted">
              {counts(
                Object.fromEntries(Object.entries(Statuses ?? {}).map(([status, n]) => [sentence(status).toLowerCase(), n])),
              ) || "No results"}
              . To scan hosts against a benchmark such as CIS, use <code>fleet hardening scan</code>.
            </p>
            <Table label="Scans" rows={Scans} columns={scanColumns} paging={Paging} empty={<Empty title="No hosts match" />} />
          </>
        )}
      </Load>
    </>
  );
}

const ruleColumns: Column<string[] | null>[] = [
  { title: "Rule", class: "wrap", cell: (r) => r?.[5] || r?.[0] },
  { title: "Result", cell: (r) => <Status value={r?.[1] ?? ""} tone={r?.[1] === "fail" ? "bad" : "warn"} /> },
  { title: "Severity", class: "wide", cell: (r) => sentence(r?.[2] ?? "") },
  { title: "Hosts", class: "number", cell: (r) => r?.[3] },
  { title: "Profile", class: "wide", cell: (r) => r?.[4] },
  { title: "ID", class: "wide wrap mono", cell: (r) => r?.[0] },
];

function Rules({ profile, host }: { profile: string; host: string }) {
  const { request, box } = useSearch("Search rules");
  const query = useQuery("hardening.rules", { ...request, Profile: profile, Host: host }, { delay: 200, keep: true });
  return (
    <>
      {box}
      {host && (
        <p>
          These are the rules of <HostLink name="one host" id={host} />. <a href="/hardening/rules">Show all hosts</a>
        </p>
      )}
      <Load query={query}>
        {({ Rows, Paging, More }) => (
          <>
            {More && <Notice>The list is truncated. Choose one host to see all its rules.</Notice>}
            <Table
              label="Rules"
              rows={Rows}
              columns={ruleColumns}
              paging={Paging}
              empty={<Empty title="No stored scan has such a rule" />}
            />
          </>
        )}
      </Load>
    </>
  );
}
