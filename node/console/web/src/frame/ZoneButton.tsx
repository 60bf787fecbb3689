import { Globe } from "lucide-preact";
import { useState } from "preact/hooks";
import { allZones, chooseZone, zone } from "../api/zone";
import { useStore } from "../store";
import { Confirm, Field } from "../ui/forms";

export function ZoneButton() {
  const current = useStore(zone);
  const [choice, setChoice] = useState<string>();

  const close = () => setChoice(undefined);
  const confirm = () => {
    chooseZone(choice ?? current);
    close();
  };

  return (
    <>
      <button type="button" class="icon" title={`Time zone: ${current}`} onClick={() => setChoice(current)}>
        <Globe />
      </button>
      {choice && (
        <Confirm title="Time zone" verb="Save" action={{ busy: false }} onConfirm={confirm} onClose={close}>
          <Field label="Show and type times in" value={choice} options={allZones()} onChange={setChoice} />
        </Confirm>
      )}
    </>
  );
}
