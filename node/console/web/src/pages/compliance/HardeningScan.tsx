import type { HardeningFile } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Field } from "../../ui/forms";
import { HostPicker, selectionFlags, useSelection } from "../../ui/HostPicker";
import { Command, Page } from "../../ui/Page";
import { Empty, Failure, Load } from "../../ui/states";
import { flag } from "../../ui/text";
import { useParamField } from "../../ui/url";
import { Preview, useSend } from "../run/send";

/** As in "fleet hardening scan". A scan keeps a processor busy for minutes. */
const hostsAtATime = "20";

/** Scans hosts against a profile of the stored content, and then shows the command. */
export function HardeningScan() {
  const files = useQuery("hardening.files", {});
  const field = useParamField();
  const settings = ["content", "tailoring", "profile"].map((name) => flag(`--${name}`, field(name).value));

  return (
    <Page
      title="Scan"
      parent={{ title: "Hardening", href: "/hardening" }}
      command={["hardening", "scan", selectionFlags(useSelection()), settings]}
    >
      <Load query={files}>{(all) => (all?.length ? <Form files={all} /> : <NoContent />)}</Load>
    </Page>
  );
}

const NoContent = () => (
  <Empty title="No hardening content" limited>
    <p>A scan needs a stored SCAP data stream, such as one from the SCAP Security Guide.</p>
    <Command words={["hardening", "content", "put", "FILE"]} />
  </Empty>
);

function Form({ files }: { files: HardeningFile[] }) {
  const field = useParamField();
  const hosts = useSelection();
  const [content, tailoring, profile] = [field("content"), field("tailoring"), field("profile")];

  const names = files.map((file) => file.Name);
  const profiles = files.find((file) => file.Name === (tailoring.value || content.value))?.Profiles ?? [];
  const complete = hosts && names.includes(content.value) && profiles.includes(profile.value);

  const parameters = [`content=${content.value}`, `profile=${profile.value}`];
  if (tailoring.value) parameters.push(`tailoring=${tailoring.value}`);
  const form = {
    Hosts: hosts,
    Document: "Fleet-HardeningScan",
    Parameters: parameters,
    Concurrency: hostsAtATime,
    Comment: `hardening profile ${profile.value}`.slice(0, 100),
  };
  const { preview, ready, action, send } = useSend(complete ? form : null);

  return (
    <div class="card">
      <div class="fields">
        <Field label="Content" {...content} options={[["", "Choose a file"], ...names]} />
        <Field label="Tailoring" {...tailoring} options={[["", "None"], ...names.filter((name) => name !== content.value)]} />
        <Field label="Profile" {...profile} options={[["", "Choose a profile"], ...profiles]} />
      </div>
      <HostPicker />
      <Preview query={preview} />
      <Failure problem={action.problem} />
      <div class="row">
        <button type="button" class="primary" disabled={!ready || action.busy} onClick={send}>
          Scan
        </button>
        <span class="muted">Each host needs OpenSCAP. The scan changes no settings.</span>
      </div>
    </div>
  );
}
