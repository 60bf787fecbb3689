import { ScanSearch } from "lucide-preact";
import type { HardeningSummary } from "../../../api.gen";
import { useMay } from "../../api/access";
import { useQuery } from "../../api/hooks";
import { useSearch } from "../../ui/forms";
import { Page, Tabs } from "../../ui/Page";
import { Empty, Load } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { counts, flag, number } from "../../ui/text";
import { href, useParams } from "../../ui/url";
import { HostLink, Status, sentence, Time } from "../../ui/values";
import { HardeningScan } from "./HardeningScan";

const tabs = [
  { id: "", title: "Hosts", href: "/hardening" },
  { id: "rules", title: "Rules that did not pass", href: "/hardening/rules" },
];

export function Hardening({ path: [tab = ""] }: { path: string[] }) {
  const [params] = useParams();
  const profile = params.get("profile") ?? "";
  const host = params.get("host") ?? "";
  const may = useMay();
  if (tab === "scan") return <HardeningScan />;

  return (
    <Page
      title="Hardening"
      command={["hardening", tab ? "rules" : "ls", flag("--profile", profile), flag("--node", host)]}
      actions={
        may("ScanHardening") && (
          <a class="button" href="/hardening/scan">
            <ScanSearch />
            Scan
          </a>
        )
      }
    >
      <Tabs label="Hardening" current={tab} tabs={tabs} />
      {tab ? <Rules profile={profile} host={host} /> : <Scans />}
    </Page>
  );
}

const scanned = (s: HardeningSummary, n: number) => (s.Scanned ? number(n) : "–");

function failedRules(scan: HardeningSummary) {
  if (!scan.Failed) return scanned(scan, 0);

  const link = href(["hardening", "rules"], { profile: scan.Profile, host: scan.InstanceId });
  return (
    <a aria-label={`${scan.Failed} failed rules of ${scan.Name}`} href={link}>
      {number(scan.Failed)}
    </a>
  );
}

const scanColumns: Column<HardeningSummary>[] = [
  { title: "Host", cell: (s) => <HostLink name={s.Name} id={s.InstanceId} /> },
  { title: "Status", cell: (s) => <Status value={s.Status} /> },
  { title: "Profile", class: "wide", cell: (s) => s.Profile },
  { title: "Passed", class: "wide number", cell: (s) => scanned(s, s.Passed) },
  { title: "Failed", class: "number", cell: failedRules },
  { title: "Accepted", class: "wide number", cell: (s) => scanned(s, s.Accepted) },
  { title: "Manual", class: "wide number", cell: (s) => scanned(s, s.Manual) },
  { title: "Scanned", class: "wide", cell: (s) => <Time at={Date.parse(s.Scanned ?? "") / 1000} /> },
  { title: "Details", class: "wide wrap", cell: (s) => s.Reason ?? (s.LaterFailure && `a later scan failed ${s.LaterFailure}`) },
];

function statusCounts(statuses: Record<string, number>): string {
  const inWords = Object.entries(statuses).map(([status, n]) => [sentence(status).toLowerCase(), n]);
  return counts(Object.fromEntries(inWords)) || "No results";
}

function Scans() {
  const { request, box } = useSearch("Search by host or profile");
  const query = useQuery("hardening.hosts", request, { every: 60, delay: 200, keep: true });

  return (
    <>
      {box}
      <Load query={query}>
        {({ Scans, Statuses, Ungrouped, Paging }) => (
          <>
            <p class="muted">{statusCounts(Statuses ?? {})}. A scan checks hosts against a benchmark such as CIS.</p>
            {Ungrouped > 0 && <p class="muted">Hosts in no hardening group, which are not listed: {number(Ungrouped)}.</p>}
            <Table label="Scans" rows={Scans} columns={scanColumns} paging={Paging} empty={<Empty title="No hosts match" />} />
          </>
        )}
      </Load>
    </>
  );
}

/** Names the cells of a row of hardening.rules. */
function ruleOf(row: string[] | null) {
  const [id, result = "", severity = "", hosts, profile, title, accepted, , detail] = row ?? [];
  return { id, result, severity, hosts, profile, title, accepted, detail };
}

const RuleResult = ({ result }: { result: string }) => <Status value={result} tone={result === "fail" ? "bad" : "warn"} />;

const ruleColumns: Column<string[] | null>[] = [
  { title: "Rule", class: "wrap", cell: (r) => ruleOf(r).title || ruleOf(r).id },
  { title: "Result", cell: (r) => <RuleResult result={ruleOf(r).result} /> },
  { title: "Severity", class: "wide", cell: (r) => sentence(ruleOf(r).severity) },
  { title: "Hosts", class: "number", cell: (r) => ruleOf(r).hosts },
  { title: "Accepted", class: "wide number", cell: (r) => ruleOf(r).accepted },
  { title: "Why", class: "wide wrap", cell: (r) => ruleOf(r).detail },
  { title: "Profile", class: "wide", cell: (r) => ruleOf(r).profile },
  { title: "ID", class: "wide wrap mono", cell: (r) => ruleOf(r).id },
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
        {({ Rows, Paging }) => (
          <Table
            label="Rules"
            rows={Rows}
            columns={ruleColumns}
            paging={Paging}
            empty={<Empty title="No stored scan has such a rule" />}
          />
        )}
      </Load>
    </>
  );
}
