import { useLayoutEffect, useRef } from "preact/hooks";
import { useQuery } from "../../api/hooks";
import { Field } from "../../ui/forms";
import { Card } from "../../ui/Page";
import type { Params } from "../../ui/url";
import type { Target } from "./tabs";

interface NewTerminalProps {
  target: Required<Omit<Target, "id" | "lease">>;
  onChange(change: Params): void;
  onConnect(): void;
}

export function NewTerminal(props: NewTerminalProps) {
  const { host, user, reason } = props.target;
  const hostWithoutUser = host.slice(host.lastIndexOf("@") + 1);
  const found = useQuery("hosts.search", { Text: hostWithoutUser }, { delay: 100, keep: true });
  const form = useRef<HTMLFormElement>(null);

  // A link can fill in the form, and then a stray Enter must not submit it.
  useLayoutEffect(() => {
    const input = form.current?.querySelector("input");
    if (!input?.value) input?.focus();
  }, []);

  const submit = (e: Event) => {
    e.preventDefault();
    props.onConnect();
  };

  return (
    <Card title="New terminal">
      <form class="stack" ref={form} onSubmit={submit}>
        <div class="fields">
          <Field
            label="Host"
            required
            value={host}
            suggestions={found.data?.Hosts?.map((n) => n.Name)}
            help="A name or an ID"
            onChange={(host) => props.onChange({ host })}
          />
          <Field
            label="Account"
            value={user}
            help="By default root, or the only one that you may use"
            onChange={(user) => props.onChange({ user })}
          />
          <Field
            label="Reason"
            value={reason}
            help="Shown in the session history"
            onChange={(reason) => props.onChange({ reason })}
          />
        </div>
        <div class="row">
          <button type="submit" class="primary">
            Connect
          </button>
          <span class="muted">Terminals stay open while you visit other pages.</span>
        </div>
      </form>
    </Card>
  );
}
