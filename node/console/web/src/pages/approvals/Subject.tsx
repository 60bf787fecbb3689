// Shows everything that an approval permits. Nothing is cut, folded or scrolled out of view.

import type { FleetAccessRule, FleetPlannedCommand, FleetPlannedDefinition, FleetSubject } from "../../../api.gen";
import { Exact, Values } from "../../ui/Exact";
import { Card, Facts } from "../../ui/Page";
import { Notice } from "../../ui/states";
import { count } from "../../ui/text";
import { capitalized, permissionWords } from "../../ui/words";
import { approvers } from "./parts";

const titleOf = (d: FleetPlannedDefinition) => `${d.Type} ${d.Name}`;

/** Returns the parts of a subject by the names that the page gives them. */
function partsOf({ Role, Lease, Values, Commands, Definitions, ...request }: FleetSubject): Map<string, string> {
  const parts: (readonly [string, unknown])[] = [
    ["the request", request],
    ["the role", Role],
    ["the lease", Lease],
    ["the values", Values],
    ...(Commands ?? []).map((c) => [`step ${c.Step}`, c] as const),
    ...(Definitions ?? []).map((d) => [`${d.Type.toLowerCase()} ${d.Name}`, d] as const),
  ];
  const all = new Map<string, string>();
  for (const [name, value] of parts) all.set(name, (all.get(name) ?? "") + JSON.stringify(value));
  return all;
}

/** Names the parts in which two subjects differ. */
export function differences(old: FleetSubject, next: FleetSubject): string[] {
  const [a, b] = [partsOf(old), partsOf(next)];
  const names = [...new Set([...b.keys(), ...a.keys()])].filter((name) => a.get(name) !== b.get(name));
  return names.length ? names : ["the digest"];
}

/** Formats seconds without rounding, such as "1h 30m". */
const exactDuration = (s: number) =>
  Object.entries({ h: Math.floor(s / 3600), m: Math.floor(s / 60) % 60, s: s % 60 })
    .flatMap(([unit, n]) => (n ? `${n}${unit}` : []))
    .join(" ");

export function SubjectCards({ subject: s, digest }: { subject: FleetSubject; digest: string }) {
  return (
    <>
      <Card title="Request">
        <Facts
          facts={{
            Requester: s.Requester,
            [s.Type === "Runbook" ? s.Type : "Requested as"]: s.Name,
            "Permissions of": s.RunsAs,
            "Approval at step": s.Step > 0 && s.Step,
          }}
        />
        <Values values={{ ...(s.Message && { Message: [s.Message] }), "SHA-256": [digest] }} />
      </Card>
      {s.Lease && (
        <Card title="Lease">
          <Facts facts={{ Name: s.Lease.Name, "Lasts after the approval": exactDuration(s.Lease.Seconds) }} />
          {s.EndsWithLogin && <p>The lease ends with the requester's login at the latest.</p>}
          <Values values={{ "Public key": [s.Lease.PublicKey ?? ""] }} />
        </Card>
      )}
      {s.Role && (
        <Card title={`Permissions of role ${s.Role.Name}`}>
          <Facts facts={{ Approvers: s.Role.Approvers && approvers(s.Role.Approvers) }} />
          {s.Role.Rules?.map((rule, i) => (
            <Rule key={i} rule={rule} />
          ))}
        </Card>
      )}
      {s.Commands && (
        <Card title="What will run">
          {s.Commands.map((c, i) => (
            <Planned key={i} command={c} />
          ))}
        </Card>
      )}
      {s.Values && (
        <Card title="Parameters, variables and outputs">
          <Values values={s.Values} />
        </Card>
      )}
      {s.Definitions && (
        <Card title="Definitions">
          {s.Definitions.map((d, i) => (
            <div key={i} class="stack subject-part">
              <h3>
                {titleOf(d)}
                {d.Version > 0 && `, version ${d.Version}`}
              </h3>
              {d.Content && <Exact text={d.Content} />}
            </div>
          ))}
        </Card>
      )}
    </>
  );
}

function Planned({ command: c }: { command: FleetPlannedCommand }) {
  return (
    <div class="stack subject-part">
      <h3>{c.Step}</h3>
      <Facts
        facts={{
          Runs: c.Document,
          Hosts: (c.Hosts || c.HostsDigest) && `${c.Hosts ?? ""} (${count(c.HostCount ?? 0, "host")})`,
          Account: c.RunAs,
          Canaries: c.Canaries,
          "At a time": c.MaxConcurrency,
          "Max errors": c.MaxErrors,
        }}
      />
      <Values values={c.Parameters} />
      {c.Unknown && <Notice>Not known yet: {c.Unknown}</Notice>}
    </div>
  );
}

function Rule({
  rule: { Operations, Labels, Voters, Accounts, Documents, Paths, Prefixes, Tunnels },
}: {
  rule: FleetAccessRule;
}) {
  const labels = Object.entries(Labels ?? {}).map(([key, value]) => `${key}=${value}`);
  const limited = labels.length > 0 || Accounts || Documents || Paths || Prefixes || Tunnels;
  return (
    <div class="stack subject-part">
      <Facts
        facts={{
          Permissions: Operations && capitalized(Operations.map(permissionWords).join(", ")),
          Hosts: labels.length ? `${labels.join(" and ")}, ${Voters ? "including" : "except"} voters` : "All, including voters",
          Accounts: Accounts?.join(", ") ?? "Any",
          "Only tunnels to": Tunnels?.join(", "),
          Documents: Documents?.map((d) => d.Name).join(", ") ?? "Any",
          "Parameter paths": Paths?.join(", ") ?? (!limited && "Any"),
          "Name prefixes": Prefixes?.join(", ") ?? (!limited && "Any"),
        }}
      />
      {Documents?.map(({ Name, ...limits }) => (
        <Values key={Name} values={{ [Name]: [JSON.stringify(limits, null, 2)] }} />
      ))}
    </div>
  );
}
