import { Lock } from "lucide-preact";
import { useEffect, useState } from "preact/hooks";
import type { ParameterVersion } from "../../../api.gen";
import { useMay } from "../../api/access";
import { useAction } from "../../api/hooks";
import { Card, Command, CopyButton, Output } from "../../ui/Page";
import { Failure } from "../../ui/states";
import { operand } from "../../ui/text";
import { describeValue } from "./lines";

const revealSeconds = 30;

export const Hidden = () => (
  <span class="parameter-hidden">
    <Lock />
    Hidden
  </span>
);

const Exact = ({ value }: { value: string }) => (
  <div class="stack" translate={false}>
    <Output text={value} />
    <small class="muted">{describeValue(value)}</small>
  </div>
);

/** Shows a version's value. The key makes sure that a revealed secret is dropped with its version. */
export function Value({ version }: { version: ParameterVersion }) {
  if (version.Secret) return <Secret key={`${version.Name}:${version.Version}`} version={version} />;
  return (
    <Card title="Value" actions={<CopyButton text={version.Value} label="Copy the value" />}>
      <Exact value={version.Value} />
    </Card>
  );
}

function Secret({ version: { Name, Version } }: { version: ParameterVersion }) {
  const read = useAction("parameters.reveal");
  const [value, setValue] = useState<string>();
  const [copied, setCopied] = useState("");
  const may = useMay();

  // A revealed value is hidden again after a while, and as soon as the user leaves the tab.
  const hide = () => setValue(undefined);
  useEffect(() => {
    if (value === undefined) return;
    if (document.hidden) return hide();

    const timer = setTimeout(hide, revealSeconds * 1000);
    document.addEventListener("visibilitychange", hide);
    return () => {
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", hide);
    };
  }, [value]);

  const reveal = async () => {
    const secret = await read.run({ Name, Version });
    setValue(secret?.Value);
  };

  const copy = async () => {
    setCopied("");
    const secret = await read.run({ Name, Version });
    if (!secret) return;

    try {
      await navigator.clipboard.writeText(secret.Value);
      setCopied("Copied");
    } catch {
      setCopied("The browser denied copying");
    }
  };

  return (
    <Card
      title="Value"
      actions={
        may("GetSecrets") && (
          <>
            <span class="muted" role="status">
              {copied}
            </span>
            <button type="button" onClick={value === undefined ? reveal : hide}>
              {value === undefined ? "Reveal" : "Hide"}
            </button>
            <button type="button" onClick={copy}>
              Copy
            </button>
          </>
        )
      }
    >
      <Failure problem={read.problem} />
      {value === undefined ? <Hidden /> : <Exact value={value} />}
      <p class="muted">The audit trail records each reveal and copy. A revealed value is hidden after {revealSeconds} seconds.</p>
      <Command words={["param", "get", operand(`${Name}:${Version}`), "--raw"]} />
    </Card>
  );
}
