import type { ComplianceRule } from "../../../api.gen";
import { useMay } from "../../api/access";
import { useQuery } from "../../api/hooks";
import { titleOf, withDocumentTitles } from "../../ui/names";
import { Page } from "../../ui/Page";
import { Load, Notes, Notice } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { flag, number } from "../../ui/text";
import { href, useParams } from "../../ui/url";
import { Meter, Status } from "../../ui/values";
import { useSlowPoll } from "../overview/sources";
import { DayPicker, NoRules } from "./parts";
import { Rule } from "./Rule";

export const Compliance = ({ path: [rule] }: { path: string[] }) => (rule ? <Rule key={rule} name={rule} /> : <RuleList />);

function counted(rule: ComplianceRule, n: number, style?: string) {
  if (rule.Problem) return "?";
  return <span class={n ? style : "muted"}>{number(n)}</span>;
}

function hostShares(rule: ComplianceRule) {
  if (rule.Problem) return <Status value="Not evaluated" tone="warn" />;

  const shares = [
    ["good", rule.Compliant],
    ["bad", rule.NonCompliant.Count],
    ["none", rule.Unknown.Count],
  ] as const;
  return <Meter shares={shares} />;
}

function notesOf(rule: ComplianceRule): string[] {
  const texts = [rule.Problem, ...(rule.Warnings ?? [])].filter(Boolean);
  return texts.map((text) => `${rule.Rule}: ${text}`);
}

const columns = (at: string): Column<ComplianceRule>[] => [
  { title: "Rule", cell: (r) => <a href={href(["compliance", r.Rule], { at })}>{titleOf(r.Rule)}</a> },
  { title: "Title", class: "wide wrap", cell: (r) => withDocumentTitles(r.Title) },
  { title: "Severity", class: "wide", cell: (r) => <Status value={r.Severity} /> },
  { title: "Compliant", class: "number wide", cell: (r) => counted(r, r.Compliant) },
  { title: "Non-compliant", class: "number", cell: (r) => counted(r, r.NonCompliant.Count, "violations bad") },
  { title: "Unknown", class: "number", cell: (r) => counted(r, r.Unknown.Count) },
  { title: "Hosts", class: "wide", cell: hostShares },
];

function RuleList() {
  const [params, setParams] = useParams();
  const at = params.get("at") ?? "";
  const patches = params.has("patches");

  const may = useMay();
  const every = useSlowPoll();
  const query = useQuery("compliance.rules", { At: at, Patches: patches }, { every: at ? 0 : every });

  return (
    <Page
      title="Compliance"
      command={["compliance", patches && "--patches", flag("--at", at)]}
      actions={
        <>
          <label class="row include-patches">
            <input type="checkbox" checked={patches} onChange={() => setParams({ patches: patches ? "" : 1 })} />
            Include patches
          </label>
          <DayPicker />
        </>
      }
    >
      <Load query={query}>
        {(rules) => (
          <>
            {!may("ReadFleet") && <Notice>Your roles may hide associations that have failed on your hosts.</Notice>}
            <Notes notes={rules?.flatMap(notesOf)} />
            <Table label="Rules" rows={rules} columns={columns(at)} rowKey={(r) => r.Rule} empty={<NoRules />} />
          </>
        )}
      </Load>
    </Page>
  );
}
