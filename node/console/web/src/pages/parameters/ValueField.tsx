import { useId, useRef, useState } from "preact/hooks";
import { verbatim } from "../../ui/forms";
import { applyEdit, describeValue, withLF } from "./lines";

// A text area is not a password field, so browsers do not offer to save it. These opt out of extensions too.
const unassisted = {
  autocorrect: "off",
  writingsuggestions: "false",
  "data-1p-ignore": "",
  "data-bwignore": "",
  "data-lpignore": "true",
  "data-gramm": "false",
};

interface ValueFieldProps {
  value: string;
  secret: boolean;
  optional: boolean;
  onChange(value: string): void;
}

/** Edits a value without changing its line endings. */
export function ValueField(props: ValueFieldProps) {
  const id = useId();
  const [shown, setShown] = useState(false);

  // A text area converts line endings to LF, so the original text is taken from the paste or drop event.
  const pasted = useRef("");
  const keepOriginal = (transfer: DataTransfer | null) => {
    pasted.current = transfer?.getData("text/plain") ?? "";
  };

  const input = ({ currentTarget: area }: { currentTarget: HTMLTextAreaElement }) => {
    props.onChange(applyEdit(props.value, area.value, area.selectionEnd, pasted.current));
    pasted.current = "";
  };

  return (
    <div class="field">
      <label for={id}>Value</label>
      <textarea
        {...verbatim}
        {...unassisted}
        id={id}
        rows={5}
        class={props.secret && !shown ? "parameter-masked" : undefined}
        required={!props.optional}
        placeholder={props.optional ? "Leave empty to keep the current value" : undefined}
        aria-describedby={`${id}-help`}
        value={withLF(props.value)}
        onPaste={(e) => keepOriginal(e.clipboardData)}
        onDrop={(e) => keepOriginal(e.dataTransfer)}
        onInput={input}
      />
      <small class="row">
        <span id={`${id}-help`}>{props.value ? describeValue(props.value) : "Stored exactly as you enter it"}</span>
        {props.value.includes("\r") && (
          <button type="button" class="link" onClick={() => props.onChange(withLF(props.value))}>
            Convert to LF
          </button>
        )}
        {props.secret && (
          <button type="button" class="link" onClick={() => setShown(!shown)}>
            {shown ? "Hide what I type" : "Show what I type"}
          </button>
        )}
      </small>
    </div>
  );
}
