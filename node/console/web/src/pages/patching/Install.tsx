import { useState } from "preact/hooks";
import { useLocation } from "preact-iso";
import type { PatchOptions, PatchPlan, PatchStarted } from "../../../api.gen";
import { useAction } from "../../api/hooks";
import { Store } from "../../store";
import { Confirm, Field } from "../../ui/forms";
import { Targets } from "../../ui/HostPicker";
import { Command } from "../../ui/Page";
import { Notice } from "../../ui/states";
import { count, flag, type Word } from "../../ui/text";
import { href } from "../../ui/url";

/** The newest installation that this page started, for its notes. */
export const started = new Store<PatchStarted | undefined>(undefined);

export const optionFlags = (options: PatchOptions): Word => [
  flag("--only", options.Only),
  flag("--baseline", options.Baseline),
  flag("--allow-remove", options.AllowRemove),
  flag("--reboot", options.Reboot),
];

const watchTimes = [
  ["", "1 minute on canaries, 10 seconds on other hosts"],
  ["2", "2 seconds"],
  ["30", "30 seconds"],
  ["120", "2 minutes"],
  ["600", "10 minutes"],
] as const;

/** After these kinds of problem, the request may still have taken effect. */
const uncertainKinds = ["unknown outcome", "disconnected", "no quorum", "unavailable"];

/** A button that installs a plan, after a confirmation. */
export function Install({ plan, options }: { plan: PatchPlan; options: PatchOptions }) {
  const [open, setOpen] = useState(false);
  const [watch, setWatch] = useState("");
  const install = useAction("patch.install");
  const { route } = useLocation();

  const { Approval } = plan;
  const hosts = Approval.Hosts?.length ?? 0;
  const command = [
    ["patch", "install", "--node", plan.Hosts, optionFlags(options), "--canary", plan.Canaries || "0"],
    ["--concurrency", String(Approval.Concurrency), "--max-errors", String(Approval.MaxErrors)],
    flag("--watch", watch && `${watch}s`),
  ];

  const confirm = async () => {
    const run = await install.run({ Approval, Options: options, WatchSeconds: Number(watch) });
    if (!run) return;
    started.set(run);
    route(href(["patching", "rollouts", run.ID]));
  };

  const uncertain = uncertainKinds.includes(install.problem?.kind ?? "");
  const refused = !!install.problem && !uncertain;
  return (
    <>
      <button type="button" class="primary" onClick={() => setOpen(true)}>
        Install on {count(hosts, "host")}
      </button>
      {open && (
        <Confirm
          title="Install patches?"
          verb="Install"
          danger
          action={install}
          onConfirm={confirm}
          onClose={() => setOpen(false)}
        >
          <Targets preview={{ Count: hosts, Set: plan.Hosts, Notes: null }} />
          {plan.Reboots.Count > 0 && (
            <Notice>
              Expect a reboot of {count(plan.Reboots.Count, "host")}: {plan.Reboots.Set}
            </Notice>
          )}
          <p>
            Each host plans again before it installs, so it also gets updates that were approved after this plan. The voters run
            the rollout: you can close the browser and the console. No host starts after 24 hours, or after your credential
            expires.
          </p>
          <Field
            label="Watch services for"
            value={watch}
            onChange={setWatch}
            options={watchTimes}
            help="A host fails if a service that was running stops within this time"
          />
          <Command words={[command, !refused && "--detach"]} />
          {refused && (
            <p class="muted">
              With more than about 2,800 hosts, the console cannot install. Run this command in a terminal instead, and keep it
              open.
            </p>
          )}
          {uncertain && (
            <Notice>
              The rollout may have started. Check <a href="/patching/rollouts">Rollouts</a> before you try again.
            </Notice>
          )}
        </Confirm>
      )}
    </>
  );
}
