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

/** Edits a value without changing its line endings. */
export function ValueField(p: { value: string; secret: boolean; optional: boolean; onChange(value: string): void }) {
  const id = useId();
  const [shown, setShown] = useState(false);

  // A text area converts line endings to LF, so the original text is taken from the paste or drop event.
  const pasted = useRef("");
  const keepOriginal = (transfer: DataTransfer | null) => {
    pasted.current = transfer?.getData("text/plain") ?? "";
  };

  const input = ({ currentTarget: area }: { currentTarget: HTMLTextAreaElement }) => {
    p.onChange(applyEdit(p.value, area.value, area.selectionEnd, pasted.current));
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
        class={p.secret && !shown ? "parameter-masked" : undefined}
        required={!p.optional}
        placeholder={p.optional ? "Leave empty to keep the current value" : undefined}
        aria-describedby={`${id}-help`}
        value={withLF(p.value)}
        onPaste={(e) => keepOriginal(e.clipboardData)}
        onDrop={(e) => keepOriginal(e.dataTransfer)}
        onInput={input}
      />
      <small class="row">
        <span id={`${id}-help`}>{p.value ? describeValue(p.value) : "Stored exactly as you enter it"}</span>
        {p.value.includes("\r") && (
          <button type="button" class="link" onClick={() => p.onChange(withLF(p.value))}>
            Convert to LF
          </button>
        )}
        {p.secret && (
          <button type="button" class="link" onClick={() => setShown(!shown)}>
            {shown ? "Hide what I type" : "Show what I type"}
          </button>
        )}
      </small>
    </div>
  );
}
