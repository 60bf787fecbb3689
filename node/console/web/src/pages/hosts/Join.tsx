import { useState } from "preact/hooks";
import type { FleetNodeView, JoinToken, SsmActivation } from "../../../api.gen";
import { useMay } from "../../api/access";
import { useAction, useQuery } from "../../api/hooks";
import { fleetStatus } from "../../api/status";
import { useStore } from "../../store";
import { Field } from "../../ui/forms";
import { splitLabels } from "../../ui/HostPicker";
import { Message } from "../../ui/Message";
import { Card, CommandLine, CopyButton, Page } from "../../ui/Page";
import { Cut, Empty, Failure, Load } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { count, date, flag } from "../../ui/text";
import { HostLink, Labels, Status, Time } from "../../ui/values";
import { ActionButton } from "../windows/ActionButton";

const lifetimes = Object.entries({ "1h": "1 hour", "24h": "1 day", "7d": "7 days", "30d": "30 days" });

/** Creates a join token, and shows the hosts that join with it. The token is only in memory. */
export function Join(_: { path: string[] }) {
  const [form, setForm] = useState({ labels: "", limit: "1", Name: "", Lifetime: "1h" });
  const field = (name: keyof typeof form) => ({
    value: form[name],
    onChange: (text: string) => setForm({ ...form, [name]: text }),
  });

  const choices = useQuery("selection.choices", {}).data;
  const tokens = useQuery("activations.list", {}, { every: 5 });
  const accessEnds = useStore(fleetStatus)?.Until;
  const create = useAction("activations.create");
  const [made, setMade] = useState<JoinToken & { limit: number }>();

  const Labels = splitLabels(form.labels);
  const Limit = Number(form.limit);
  const Name = Limit === 1 ? form.Name.trim() : "";

  const submit = async (e: Event) => {
    e.preventDefault();
    const wholeLimit = Number.isSafeInteger(Limit) ? Limit : 0;
    const token = await create.run({ Labels, Limit: wholeLimit, Name, Lifetime: form.Lifetime });
    if (token) setMade({ ...token, limit: Limit });
    tokens.reload();
  };

  const flags = [["--limit", form.limit], ["--expires", form.Lifetime], flag("--label", Labels), flag("--name", Name)];
  return (
    <Page title="Add a host" parent={{ title: "Hosts", href: "/hosts" }} command={["activation", "create", "--script", flags]}>
      {made ? (
        <Arrivals token={made} onAgain={() => setMade(undefined)} />
      ) : (
        <form class="card" onSubmit={submit}>
          <div class="fields">
            <Field
              label="Labels"
              {...field("labels")}
              placeholder="role=web env=prod"
              suggestions={choices?.Labels}
              help="They decide who can reach the host, and what runs on it"
            />
            <Field label="Number of hosts" {...field("limit")} required help="1 to 1000" />
            {Limit === 1 && <Field label="Name" {...field("Name")} placeholder="The system's host name" />}
            <Field
              label="Token is valid for"
              {...field("Lifetime")}
              options={lifetimes}
              help={accessEnds ? `It can end earlier with your access, which lasts until ${date(accessEnds)}` : undefined}
            />
          </div>
          <Failure problem={create.problem} />
          <div class="row">
            <button type="submit" class="primary" disabled={create.busy}>
              Create token
            </button>
          </div>
        </form>
      )}
      <Card title="Tokens that can still be used">
        <Load query={tokens}>
          {({ Activations, Total }) => (
            <>
              <Tokens all={Activations} onRevoked={tokens.reload} />
              <Cut shown={Activations} total={Total} noun="tokens" />
            </>
          )}
        </Load>
      </Card>
    </Page>
  );
}

const hostColumns: Column<FleetNodeView>[] = [
  { title: "Name", cell: (n) => <HostLink name={n.Name} id={n.InstanceId} /> },
  { title: "Status", cell: (n) => <Status value={n.PingStatus === "Unknown" ? "Starting" : (n.PingStatus ?? "")} /> },
  { title: "Labels", class: "wide wrap", cell: (n) => <Labels labels={n.Labels} /> },
  { title: "Address", class: "wide mono", cell: (n) => n.Address },
];

function JoinScript({ token }: { token: JoinToken }) {
  if (!token.Script)
    return (
      <p class="muted">
        No installation script is available: <Message text={token.ScriptProblem} />.
      </p>
    );

  const platforms = token.Platforms?.join(" and ");
  return (
    <>
      <p>This script installs fleet on {platforms}, and joins. It also works as cloud-init user data.</p>
      <p>
        Run <code>cat | sh</code>, paste the script and press Ctrl-D.
      </p>
      <figure class="command script" aria-label="Join script">
        <code tabIndex={0}>{token.Script}</code>
        <CopyButton text={token.Script} label="Copy the script" />
      </figure>
    </>
  );
}

function Arrivals({ token, onAgain }: { token: JoinToken & { limit: number }; onAgain(): void }) {
  const query = useQuery("activations.hosts", { ID: token.ID }, { every: 2 });
  return (
    <Card
      title="Run this as root on the new host"
      actions={
        <button type="button" onClick={onAgain}>
          Create another token
        </button>
      }
    >
      {token.EndsWith && (
        <p>
          <strong>
            This token is valid only until {date(token.Until)}, because it ends with {token.EndsWith}.
          </strong>
        </p>
      )}
      <JoinScript token={token} />
      <p>If the host already has fleet, this is enough:</p>
      <CommandLine label="Join command" line={`echo ${token.Token} | fleet join --token-file -`} />
      <p class="muted">
        The host needs a route to the voters. Anyone who has the script or the token can add a host with these labels. They are
        not shown again after you leave this page.
      </p>
      <Load query={query}>
        {(hosts) => (
          <>
            <p role="status">
              {hosts ? `${hosts.length} of ${count(token.limit, "host")} joined.` : "Waiting for the host to join…"}
            </p>
            <Table label="Joined hosts" rows={hosts} columns={hostColumns} rowKey={(n) => n.InstanceId} empty={null} />
          </>
        )}
      </Load>
    </Card>
  );
}

function Tokens({ all, onRevoked }: { all: SsmActivation[] | null; onRevoked(): void }) {
  const may = useMay();
  const revoke = (token: SsmActivation) => (
    <ActionButton
      verb="Revoke"
      title="Revoke this token?"
      danger
      route="activations.revoke"
      request={{ ID: token.ActivationId }}
      command={["activation", "rm", token.ActivationId]}
      onDone={onRevoked}
    >
      New hosts can no longer join with this token. Hosts that have already joined are not affected.
    </ActionButton>
  );

  const columns: Column<SsmActivation>[] = [
    { title: "Created by", cell: (token) => token.Operator },
    { title: "Used", cell: (token) => `${token.RegistrationsCount} of ${token.RegistrationLimit}` },
    { title: "Labels", class: "wide wrap", cell: (token) => token.Tags?.map((t) => `${t.Key}=${t.Value}`).join(" ") },
    { title: "Expires", class: "wide", cell: (token) => <Time at={Number(token.ExpirationDate)} /> },
    { title: "Actions", class: "actions", cell: (token) => may("DeleteActivation") && revoke(token) },
  ];

  return (
    <Table label="Tokens" rows={all} columns={columns} rowKey={(token) => token.ActivationId} empty={<Empty title="None" />} />
  );
}
