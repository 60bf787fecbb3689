import type { ComplianceRule } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Page } from "../../ui/Page";
import { Load, Notes } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { flag, number } from "../../ui/text";
import { href, useParams } from "../../ui/url";
import { Meter, Status } from "../../ui/values";
import { useSlowPoll } from "../overview/sources";
import { DayPicker, NoRules } from "./parts";
import { Rule } from "./Rule";

export const Compliance = ({ path: [rule] }: { path: string[] }) => (rule ? <Rule key={rule} name={rule} /> : <RuleList />);

const counted = (r: ComplianceRule, n: number, style?: string) =>
  r.Problem ? "?" : <span class={n ? style : "muted"}>{number(n)}</span>;

const columns = (at: string): Column<ComplianceRule>[] => [
  { title: "Rule", cell: (r) => <a href={href(["compliance", r.Rule], { at })}>{r.Rule}</a> },
  { title: "Title", class: "wide wrap", cell: (r) => r.Title },
  { title: "Severity", class: "wide", cell: (r) => <Status value={r.Severity} /> },
  { title: "Compliant", class: "number wide", cell: (r) => counted(r, r.Compliant) },
  { title: "Non-compliant", class: "number", cell: (r) => counted(r, r.NonCompliant.Count, "violations bad") },
  { title: "Unknown", class: "number", cell: (r) => counted(r, r.Unknown.Count) },
  {
    title: "Hosts",
    class: "wide",
    cell: (r) =>
      r.Problem ? (
        <Status value="Not evaluated" tone="warn" />
      ) : (
        <Meter
          shares={[
            ["good", r.Compliant],
            ["bad", r.NonCompliant.Count],
            ["none", r.Unknown.Count],
          ]}
        />
      ),
  },
];

function RuleList() {
  const [params, setParams] = useParams();
  const [at, patches] = [params.get("at") ?? "", params.has("patches")];
  const every = useSlowPoll();
  const query = useQuery("compliance.rules", { At: at, Patches: patches }, { every: at ? 0 : every });
  return (
    <Page
      title="Compliance"
      command={["compliance", patches && "--patches", flag("--at", at)]}
      actions={
        <>
          <label class="row include-patches">
            <input type="checkbox" checked={patches} onChange={() => setParams({ patches: !patches && 1 })} />
            Include patches
          </label>
          <DayPicker />
        </>
      }
    >
      <Load query={query}>
        {(rules) => (
          <>
            <Notes
              notes={rules?.flatMap((r) =>
                [r.Problem, ...(r.Warnings ?? [])].filter(Boolean).map((text) => `${r.Rule}: ${text}`),
              )}
            />
            <Table label="Rules" rows={rules} columns={columns(at)} rowKey={(r) => r.Rule} empty={<NoRules />} />
          </>
        )}
      </Load>
    </Page>
  );
}
